//! When a handler runs again after its writes conflicted with another writer's.
//!
//! A conflict means that someone else made progress, so it uses no attempt. The backoff is measured in runs of the handler,
//! because competing writers must be spread over as many runs as there are writers, however long a run takes.
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::warn;

use super::Waiter;
use crate::{
    base::backoff::{Backoff, shortened},
    message::{error::DeliveryError, outcome::Fault},
    runtime::{dispatch::EndpointServer, outbox::Conflict},
};

/// The runs in a row that may fail on identical conditions. A handler that reads its data again stages other conditions.
const IDENTICAL_MAX: u32 = 16;
/// The least that a run is assumed to take. A first run is not measured.
const RUN_MIN: Duration = Duration::from_millis(1);
/// The longest pause, in runs.
const PAUSE_RUNS_MAX: u32 = 512;
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A caller's pauses leave time for about this many runs.
const CALLER_RUNS_MIN: u32 = 8;
/// The log reports a message from this conflict on.
const REPORTED_AT: u32 = 16;

/// The conflicts of one message. Most have none, so the state is boxed.
#[derive(Default)]
pub(crate) struct Conflicts(Option<Box<Streak>>);

struct Streak {
    count: u32,
    latest: Conflict,
    /// The conflicts in a row that were equal to the latest.
    identical: u32,
    since: Instant,
    rerun_at: Instant,
}

/// The reason why a handler does not run again.
pub(crate) enum NoRerun {
    /// The caller's deadline is too near.
    OutOfTime,
    Failed(Fault),
}

impl Conflicts {
    /// Counts a conflict, and returns the pause before the next run.
    #[cold]
    pub(crate) fn next_pause(
        &mut self,
        conflict: Conflict,
        server: &EndpointServer,
        waiter: Waiter,
    ) -> Result<Duration, NoRerun> {
        let (now, node) = (Instant::now(), &server.node);
        let first =
            || Box::new(Streak { count: 0, latest: conflict, identical: 0, since: now, rerun_at: now });
        let streak = self.0.get_or_insert_with(first);
        streak.count = streak.count.saturating_add(1);
        streak.identical =
            if conflict != Conflict::Race && conflict == streak.latest { streak.identical + 1 } else { 1 };
        streak.latest = conflict;
        if streak.identical >= IDENTICAL_MAX {
            return Err(NoRerun::Failed(Fault::new(format!(
                "failed to commit {IDENTICAL_MAX} times in a row: {conflict}"
            ))));
        }
        let run = (now - streak.rerun_at).max(RUN_MIN);
        // A condition that never holds should fail soon, so identical conflicts do not lengthen the pause.
        let doublings = streak.count - streak.identical + 1;
        let longest = Backoff::new(run * 2, (run * PAUSE_RUNS_MAX).min(PAUSE_MAX)).after(doublings);
        let (reply_by, patience) = (waiter.reply_by(), node.config.patience);
        let pause =
            shortened(reply_by.map_or(longest, |by| longest.min((by - streak.since) / CALLER_RUNS_MIN)));
        let is_late = reply_by.is_some_and(|by| now + pause + run > by);
        if (is_late || streak.count >= REPORTED_AT)
            && let Some(conflicts) = node.outage_lines.conflicts.count()
        {
            let handler = &server.endpoint.info.title;
            warn!(
                handler,
                conflicts, "a handler's writes keep conflicting with other writers; consider `exclusive`"
            );
        }
        if is_late {
            return Err(NoRerun::OutOfTime);
        }
        if reply_by.is_none() && now - streak.since > patience {
            let error = format!("failed to commit for longer than `patience` ({patience:?}): {conflict}");
            return Err(NoRerun::Failed(Fault::new(error)));
        }
        streak.rerun_at = now + pause;
        Ok(pause)
    }

    /// Counts a conflict, and waits until the handler may run again.
    pub(crate) async fn back_off(
        &mut self,
        conflict: Conflict,
        server: &EndpointServer,
        waiter: Waiter,
    ) -> Result<(), NoRerun> {
        let pause = self.next_pause(conflict, server, waiter)?;
        match waiter {
            Waiter::Caller(_) => sleep(pause).await,
            Waiter::Stream => server.node.backoff_pause(&server.endpoint.info.title, pause).await,
        }
        Ok(())
    }

    pub(crate) fn count(&self) -> u32 {
        self.0.as_ref().map_or(0, |streak| streak.count)
    }
}

impl From<NoRerun> for DeliveryError {
    fn from(end: NoRerun) -> Self {
        match end {
            NoRerun::OutOfTime => Self::Interrupted(
                "its writes conflicted with other writers until the deadline; send the request again"
                    .to_owned(),
            ),
            NoRerun::Failed(fault) => Self::Faulted(fault),
        }
    }
}

impl From<NoRerun> for Fault {
    fn from(end: NoRerun) -> Self {
        match end {
            NoRerun::OutOfTime => Self::new(DeliveryError::from(end)),
            NoRerun::Failed(fault) => fault,
        }
    }
}
