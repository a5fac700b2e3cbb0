//! Moving time, running schedules and inspecting workflows in a test.
use std::{fmt::Display, time::Duration};

use convoke_core::{Command, Event, Mediator, job::JobState, report::JobAdminErrorKind};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{SETTLE_TIMEOUT, TestApp};

/// The time that passes in addition to what a test asks for.
const TIMER_MARGIN: Duration = Duration::from_millis(5);
/// The pause between looks at a job that is still claimed.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

impl TestApp {
    /// Lets this much time pass, and then waits until the app has [settled](Self::settled).
    ///
    /// Delayed jobs, schedules, retries and timeouts of waits that fall due in that time run in order. It takes no real time
    /// with a database, or else with `#[tokio::test(start_paused = true)]`.
    ///
    /// If a handler keeps failing, this returns while the handler is still being retried. The time that
    /// [`settled`](Self::settled) would wait then passes in addition, before and after.
    ///
    /// # Panics
    /// The same as [`settled`](Self::settled), except for a handler that keeps failing.
    #[doc(alias = "sleep", alias = "time travel")]
    pub async fn advance(&self, time: Duration) {
        // So that work which was just enqueued starts its timers before the time passes.
        self.settle_or_retry(Duration::ZERO).await;
        // Timers have a resolution of a millisecond, and are rounded up. One that is due at the very end is included.
        let time = time.saturating_add(TIMER_MARGIN);
        if !self.stores.has_database() {
            sleep(time).await;
            return self.settle_or_retry(Duration::ZERO).await;
        }
        let clock = self.bus().clock();
        let end = clock.skipped().saturating_add(time);
        let left = || end.saturating_sub(clock.skipped());
        while !left().is_zero() {
            clock.skip(left());
            self.settle_or_retry(left()).await;
        }
    }

    async fn settle_or_retry(&self, extra: Duration) {
        if let Err(unsettled) = self.settle(Duration::ZERO, extra).await {
            assert!(unsettled.is_retrying, "{}", unsettled.text);
        }
    }

    /// Runs a scheduled handler once, now, and waits until the app has [settled](Self::settled).
    ///
    /// Name a function as `nightly`, and a method as `Reports::nightly`. The handler's regular runs do not change.
    ///
    /// # Panics
    /// Panics if the app has no such schedule. The message lists the schedules that it has.
    #[doc(alias = "trigger", alias = "tick")]
    pub async fn run_schedule(&self, handler: &str) {
        let id = Uuid::now_v7(); // the same in each attempt, so that the handler runs once
        let run = async |mediator: Mediator| mediator.jobs().run_schedule(handler, id).await;
        let result = match &self.faulty {
            None => run(self.mediator.clone()).await,
            Some(faulty) => faulty.call(run, |error| error.kind() == JobAdminErrorKind::Unavailable).await,
        };
        if let Err(error) = result {
            panic!("{error}");
        }
        self.settled().await;
    }

    /// Waits until the app has [settled](Self::settled), and asserts that the workflow `C` with the key `job` is
    /// waiting for the event `E` with the key `event_key`.
    ///
    /// `job` is the idempotency key of the enqueued command, or else its ID. In an app with tenants, write it as `TENANT/KEY`.
    ///
    /// # Panics
    /// Panics if the workflow is not waiting for that event. The message says what it is doing instead.
    pub async fn assert_waiting<C: Command, E: Event>(&self, job: impl Display, event_key: impl Display) {
        let (job, event_key) = (job.to_string(), event_key.to_string());
        self.settled().await;
        let handle = self.jobs().job(C::NAME, &job).unwrap_or_else(|_| self.job_by_name(C::NAME, &job));
        // If the release of a suspended job's claim is lost, the job counts as running until its lease expires.
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while matches!(handle.state().await, Ok(JobState::Running)) && Instant::now() < deadline {
            sleep(LOOK_AGAIN).await;
        }
        let instead = match handle.state().await {
            Ok(JobState::Waiting { waits, .. }) => {
                if waits.iter().any(|wait| wait.event == E::NAME && wait.key == event_key) {
                    return;
                }
                let waits: Vec<_> =
                    waits.iter().map(|wait| format!("`{}` of `{}`", wait.event, wait.key)).collect();
                format!("it is waiting for {}", waits.join(" or "))
            }
            Ok(JobState::Unknown) => "no such job has started".to_owned(),
            Ok(JobState::Done(_) | JobState::DoneWithoutReply) => "it is done".to_owned(),
            Ok(JobState::GaveUp { error, .. }) => format!("it was dead-lettered: {error}"),
            Ok(_) => "it is running or being retried".to_owned(),
            Err(error) => error.to_string(),
        };
        panic!(
            "expected `{}` with the key `{job}` to wait for `{}` of `{event_key}`, but {instead}",
            C::NAME,
            E::NAME
        );
    }
}

#[cfg(any(feature = "_sql", all(feature = "redis", unix)))]
pub(super) fn assert_real_time() {
    let before = Instant::now();
    std::thread::sleep(Duration::from_millis(1));
    assert!(
        !before.elapsed().is_zero(),
        "a test app with a database needs real time: remove `start_paused = true`, or every query times out; \
         `advance` skips time without it"
    );
}
