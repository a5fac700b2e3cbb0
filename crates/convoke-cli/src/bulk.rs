//! Operations on many messages.

use std::{fmt, num::NonZeroU32, pin::Pin, time::Duration};

use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::{CommandFailure, Exit};

#[doc(hidden)]
pub use crate::old_names::bulk::*;

/// Errors that are kept to be told; the others are counted.
const ERRORS_TOLD_MAX: usize = 10;

/// The result of a bulk command.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct BulkResult {
    /// The past participle of the operation, such as `replayed`.
    pub what: &'static str,
    /// Whether this was a dry run, which only counts.
    pub dry_run: bool,
    /// The number of selected messages.
    pub wanted: u64,
    /// The number of messages for which the operation succeeded.
    pub done: u64,
    /// How many of those are replays that wait for a node that is not running. Their dead letters stay.
    pub waiting: u64,
    /// The number of messages that did not exist, or that another client removed first.
    pub gone: u64,
    /// The number of messages for which the operation failed.
    pub failed: u64,
    /// The errors of the first few failures.
    pub errors: Vec<String>,
    /// True if Ctrl-C stopped it before the end.
    pub interrupted: bool,
}

/// Why it was not done.
pub(crate) enum BulkTrouble {
    /// To this one, and it may be to others.
    This(String),
    /// To nobody from here on.
    All(CommandFailure),
}

/// A long run: at its pace, with its bar, stopped between two.
pub(crate) struct BulkRun {
    pub(crate) done: BulkResult,
    pace: Option<Interval>,
    bar: ProgressBar,
}

impl BulkRun {
    pub(crate) fn new(what: &'static str, dry_run: bool, rate: Option<NonZeroU32>) -> Self {
        let pace = rate.map(|rate| {
            let mut pace = interval(Duration::from_secs(1) / rate.get());
            pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
            pace
        });
        Self { done: BulkResult { what, dry_run, ..BulkResult::default() }, pace, bar: ProgressBar::hidden() }
    }

    /// So many are there. Shows the bar, on a terminal alone.
    pub(crate) fn wants(&mut self, count: u64) {
        self.done.wanted = count;
        if !self.done.dry_run {
            self.bar = bar(count);
        }
    }

    /// Waits for the next one's turn. `false` when `stopped` came first.
    pub(crate) async fn turn(&mut self, stopped: Pin<&mut impl Future>) -> bool {
        let pace = async {
            if let Some(pace) = &mut self.pace {
                pace.tick().await;
            }
        };
        tokio::select! {
            biased;
            _ = stopped => false,
            () = pace => true,
        }
    }

    /// Counts what became of one.
    pub(crate) fn count(
        &mut self,
        one: &dyn fmt::Display,
        did: Result<bool, BulkTrouble>,
    ) -> Result<(), CommandFailure> {
        match did {
            Ok(true) => self.done.done += 1,
            Ok(false) => self.done.gone += 1,
            Err(BulkTrouble::This(why)) => {
                self.done.failed += 1;
                if self.done.errors.len() < ERRORS_TOLD_MAX {
                    self.done.errors.push(format!("{one}: {why}"));
                }
            }
            Err(BulkTrouble::All(failure)) => {
                self.bar.finish_and_clear();
                let BulkResult { what, done, wanted, .. } = &self.done;
                return Err(CommandFailure::failed(format!(
                    "{failure} ({done} of {wanted} were {what} before)"
                )));
            }
        }
        self.bar.inc(1);
        Ok(())
    }

    pub(crate) fn interrupted(mut self) -> BulkResult {
        self.done.interrupted = true;
        self.end()
    }

    pub(crate) fn end(self) -> BulkResult {
        self.bar.finish_and_clear();
        self.done
    }
}

impl BulkResult {
    /// The exit code of the program.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match (self.interrupted, self.failed) {
            (true, _) => Exit::Interrupted,
            (false, 0) => Exit::Fine,
            _ => Exit::Failed,
        }
    }
}

fn bar(length: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{wide_bar} {pos}/{len} {per_sec} {eta}");
    ProgressBar::new(length).with_style(style.expect("a template that a test shows"))
}

impl fmt::Display for BulkResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { what, wanted, done, gone, failed, .. } = self;
        if self.dry_run {
            return write!(f, "{wanted} would be {what}");
        }
        write!(f, "{} of {wanted} {what}", done.saturating_sub(self.waiting))?;
        if *gone > 0 {
            write!(f, ", {gone} were gone")?;
        }
        if *failed > 0 {
            write!(f, ", {failed} failed")?;
        }
        if self.interrupted {
            f.write_str("; interrupted, the rest is untouched")?;
        }
        if self.waiting > 0 {
            let hint = "If a node is gone for good, add `--on NODE`";
            write!(
                f,
                "\nwaiting for a node that is not running: {}. These dead letters stay.\n{hint}.",
                self.waiting
            )?;
        }
        self.errors.iter().try_for_each(|error| write!(f, "\n  {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_has_a_template_that_can_be_read() {
        assert_eq!(bar(7).length(), Some(7));
    }

    #[test]
    fn errors_beyond_the_first_few_are_counted_alone() {
        let mut bulk = BulkRun::new("dropped", false, None);
        for number in 0..100 {
            bulk.count(&number, Err(BulkTrouble::This("no".to_owned()))).expect("it goes on");
        }
        let done = bulk.end();
        assert_eq!((done.failed, done.errors.len(), done.exit()), (100, ERRORS_TOLD_MAX, Exit::Failed));
    }

    #[test]
    fn what_was_done_is_told_in_one_line() {
        let done =
            BulkResult { what: "replayed", wanted: 9, done: 6, gone: 1, failed: 2, ..BulkResult::default() };
        assert_eq!(done.to_string(), "6 of 9 replayed, 1 were gone, 2 failed");
        let dry = BulkResult { what: "dropped", dry_run: true, wanted: 3, ..BulkResult::default() };
        assert_eq!(dry.to_string(), "3 would be dropped");
    }
}
