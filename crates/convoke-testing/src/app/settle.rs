//! Waiting until an app is idle, and skipping the backoff of a handler that keeps failing.
use std::{fmt::Write as _, time::Duration};

use convoke_core::Mediator;
use tokio::time::{Instant, sleep, timeout};

use super::{SETTLE_TIMEOUT, TestApp};

/// [`SETTLE_TIMEOUT`] under faults: leases run out, calls time out, pauses grow.
const SETTLE_TIMEOUT_UNDER_FAULTS: Duration = Duration::from_secs(600);
/// How long one look waits for projections. After it, the reason for the delay is known.
const PROJECTIONS_WAIT: Duration = Duration::from_secs(1);
/// The pause between looks at a database's outbox, and at a projection that has stopped.
const LOOK_AGAIN: Duration = Duration::from_millis(5);
/// With a database, `settled` skips no backoff for this long, because a handler may be waiting for something in real time.
const REAL_RETRIES: Duration = Duration::from_secs(5);
/// If the number of messages in flight stays the same for this long, they count as queued behind those that wait for a retry.
const QUEUED_AFTER: Duration = Duration::from_millis(500);

/// The reason why an app did not become idle.
pub(super) struct Unsettled {
    pub(super) text: String,
    /// True if the only reason is a handler that keeps failing.
    pub(super) is_retrying: bool,
}

impl TestApp {
    /// Waits until every request has a response and every consumer has settled every event. With a database, it also
    /// waits until the outbox is empty and this node's projections have applied every event.
    ///
    /// It tracks in-flight messages instead of sleeping.
    ///
    /// # Panics
    /// Panics after 60 s of test time, or 600 s with fault injection. This usually means that a handler hangs or keeps
    /// failing, that events form a cycle, or that a projection has stopped.
    pub async fn settled(&self) {
        if let Err(unsettled) = self.settle(REAL_RETRIES, Duration::ZERO).await {
            panic!("{}", unsettled.text);
        }
    }

    /// With a database, backoff is skipped after `real_retries`, for the usual limit and `extra` more.
    pub(super) async fn settle(&self, real_retries: Duration, extra: Duration) -> Result<(), Unsettled> {
        let limit = if self.faulty.is_some() { SETTLE_TIMEOUT_UNDER_FAULTS } else { SETTLE_TIMEOUT };
        let (clock, mut obstacle) = (self.bus().clock(), String::new());
        let began = clock.now();
        let is_idle = async {
            tokio::select! {
                biased;
                () = self.idle(&mut obstacle) => true,
                () = self.skip_retries(real_retries, limit.saturating_add(extra)), if self.stores.has_database() => false,
            }
        };
        let ended = timeout(limit, is_idle).await;
        if ended == Ok(true) {
            return Ok(());
        }
        let mut text = format!("the app did not become idle within {limit:?}{obstacle}");
        let retried = clock.retried_since(began.saturating_add(limit / 2));
        if let Some(handler) = &retried {
            let _ = write!(
                text,
                ": the handler `{handler}` keeps failing, or is paused. To test its dead letter, give it \
                 `attempts = 3` or return `Failure::poison`. To test an outage, call `advance` instead of `settled`"
            );
            for problem in self.node.health().await.dependencies.into_iter().filter_map(|one| one.problem) {
                let _ = write!(text, "\n  {problem}");
            }
        }
        // With a database, the timeout is in real time, so more than backoff has delayed the app.
        Err(Unsettled {
            text,
            is_retrying: retried.is_some() && (ended.is_ok() || !self.stores.has_database()),
        })
    }

    async fn idle(&self, obstacle: &mut String) {
        let clock = self.bus().clock();
        loop {
            // A timer's work is on the bus before the timer ends, so this is read first.
            let is_busy = self.stores.has_database() && clock.is_busy();
            let relayed = self.stores.relayed().await;
            self.bus_settled().await;
            // Otherwise a handler may have ended while its messages were still in the outbox.
            if !is_busy && relayed.is_some() && self.stores.relayed().await == relayed {
                match self.projections_settled(Instant::now() + PROJECTIONS_WAIT).await {
                    Ok(()) => return,
                    Err(problem) => *obstacle = format!(": {problem}"),
                }
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Moves the clock whenever only retries are left, as paused time does. Returns once it has skipped `most`.
    async fn skip_retries(&self, after: Duration, most: Duration) {
        let (bus, clock) = (self.bus(), self.bus().clock());
        let end = clock.skipped().saturating_add(most);
        sleep(after).await;
        let (mut queued, mut seen, mut since) = (0, 0, Instant::now());
        loop {
            sleep(LOOK_AGAIN).await;
            let (is_busy, retries) = (clock.is_busy(), clock.retries());
            if is_busy || retries == 0 || self.stores.relayed().await.is_none() {
                continue;
            }
            let others = bus.in_flight().saturating_sub(clock.retries());
            if others != seen {
                (seen, since) = (others, Instant::now());
            }
            if others <= queued || since.elapsed() >= QUEUED_AFTER {
                queued = others;
                if clock.skipped() >= end {
                    return;
                }
                clock.skip(end - clock.skipped());
            }
        }
    }

    async fn bus_settled(&self) {
        let bus = self.place.bus();
        match &self.faulty {
            None => bus.settled().await,
            Some(faulty) => faulty.settled(async || bus.settled().await).await,
        }
    }

    async fn projections_settled(&self, deadline: Instant) -> Result<(), String> {
        let settled = async |mediator: Mediator| mediator.projections_settled(deadline).await;
        match &self.faulty {
            None => settled(self.mediator.clone()).await,
            Some(faulty) => faulty.call(settled, |_| false).await,
        }
    }
}
