//! The steps of a migration: shown while they run, and reported at the end.
use std::{
    fmt,
    io::{self, Write as _},
    time::{Duration, Instant},
};

use serde::Serialize;

use crate::print::safe;

/// The shortest time between two lines about one step.
const LINE_INTERVAL: Duration = Duration::from_secs(1);
/// The most warnings that the report keeps. All of them go to standard error.
const WARNINGS_MAX: usize = 100;

/// What a migration has done, or would do in a dry run. Progress goes to standard error.
#[derive(Debug, Serialize)]
pub(super) struct Progress {
    dry_run: bool,
    steps: Vec<Step>,
    warnings: Vec<String>,
    #[serde(skip)]
    shown_at: Instant,
}

#[derive(Debug, Serialize)]
struct Step {
    name: String,
    items: u64,
}

impl Progress {
    pub(super) fn new(dry_run: bool) -> Self {
        Self { dry_run, steps: Vec::new(), warnings: Vec::new(), shown_at: Instant::now() }
    }

    /// Returns `true` if nothing may be changed. Steps are still announced and counted.
    pub(super) fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    /// Announces a step, such as "NATS: copy checkpoints". A run without steps reports that there is nothing to do.
    pub(super) fn step(&mut self, name: impl Into<String>) {
        let name = name.into();
        self.show(&format!("step {}: {name}", self.steps.len() + 1));
        self.steps.push(Step { name, items: 0 });
    }

    /// Counts items that the current step has converted.
    pub(super) fn advance(&mut self, items: u64) {
        let Some(step) = self.steps.last_mut() else { return };
        step.items += items;
        if self.shown_at.elapsed() >= LINE_INTERVAL {
            let line = format!("  {} so far", step.items);
            self.show(&line);
        }
    }

    /// Reports something that the operator must know, and that does not stop the migration.
    pub(super) fn warn(&mut self, text: impl Into<String>) {
        let text = text.into();
        self.show(&format!("warning: {text}"));
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(text);
        }
    }

    fn show(&mut self, line: &str) {
        self.shown_at = Instant::now();
        let _ = writeln!(io::stderr(), "{}", safe(line)); // a reader that has gone must not stop the migration
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Step { name, items } in &self.steps {
            writeln!(f, "{items:>9}  {name}")?;
        }
        f.write_str(match (self.steps.is_empty(), self.dry_run) {
            (true, _) => "nothing to do: found no data in storage format 1",
            (false, true) => "dry run: nothing was changed",
            (false, false) => "the migration is complete",
        })?;
        self.warnings.iter().try_for_each(|warning| write!(f, "\nwarning: {}", safe(warning)))
    }
}
