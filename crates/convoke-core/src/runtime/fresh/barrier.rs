//! Finds the position that a read model must reach. Queries that arrive together share one round of calls.
use tokio::{sync::watch, time::Instant};

use crate::{
    BoxError,
    backend::{outbox::AwaitedRows, projection::Place},
    base::sync::requeue,
    runtime::node::NodeInner,
};

/// Runs one round at a time, and gives each caller the result of a round that began after its call.
///
/// The end of a round wakes all callers together. A lock would wake them one by one, and their replies could not be batched.
pub(crate) struct Barrier {
    rounds: watch::Sender<Rounds>,
    awaited: AwaitedRows,
}

#[derive(Default, Clone, Copy)]
struct Rounds {
    begun: u64,
    is_running: bool,
    /// The number and result of the last round that succeeded.
    last: (u64, Horizon),
}

/// The right to run a round. Dropping it ends the round, with or without a result.
struct Round<'a> {
    barrier: &'a Barrier,
    result: Option<Horizon>,
}

/// The end of the stream at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Horizon {
    /// The newest event of any name.
    pub(crate) end: Place,
    /// A read model at this position lacks nothing up to `end`.
    pub(crate) needed: Place,
    /// The newest sequence number that the stream has dropped.
    pub(crate) dropped: u64,
}

impl Barrier {
    /// Creates the barrier of a read model that handles these events.
    pub(crate) fn new(names: &[&str]) -> Self {
        Self { rounds: watch::Sender::default(), awaited: AwaitedRows::named(names) }
    }

    /// Waits for the read model's events in the outbox, and then calls `look` with the previous horizon. If the caller
    /// fails or is cancelled, the next one runs the round again.
    pub(crate) async fn pass<F: Future<Output = Result<Horizon, BoxError>>>(
        &self,
        node: &NodeInner,
        deadline: Instant,
        look: impl FnOnce(Horizon) -> F,
    ) -> Result<Horizon, BoxError> {
        let too_early = self.rounds.borrow().begun;
        requeue().await; // lets the queries that were read with this one join its round
        let mut round = loop {
            let mut changes = self.rounds.subscribe();
            let Rounds { last, .. } =
                *changes.wait_for(|now| now.last.0 > too_early || !now.is_running).await?;
            if last.0 > too_early {
                return Ok(last.1);
            }
            if let Some(round) = self.begin(too_early) {
                break round;
            }
        };
        if let Some(relay) = &node.relay {
            relay.drained(&self.awaited, deadline).await?;
        }
        let previous = self.rounds.borrow().last.1;
        Ok(*round.result.insert(look(previous).await?))
    }

    /// Returns `None` if another caller was first.
    fn begin(&self, too_early: u64) -> Option<Round<'_>> {
        let mut round = None;
        self.rounds.send_if_modified(|rounds| {
            if !rounds.is_running && rounds.last.0 <= too_early {
                (rounds.begun, rounds.is_running) = (rounds.begun + 1, true);
                round = Some(Round { barrier: self, result: None });
            }
            false
        });
        round
    }
}

impl Drop for Round<'_> {
    fn drop(&mut self) {
        self.barrier.rounds.send_modify(|rounds| {
            rounds.is_running = false;
            if let Some(horizon) = self.result {
                rounds.last = (rounds.begun, horizon);
            }
        });
    }
}

impl Horizon {
    /// Asks the broker. `reached` is the read model's position before the call.
    pub(crate) async fn of_stream(
        node: &NodeInner,
        names: &[&'static str],
        (reached, previous): (Place, Self),
        deadline: Instant,
    ) -> Result<Self, BoxError> {
        let range = node.transport.event_range(deadline).await?;
        let end = Place { epoch: range.epoch, sequence: range.last };
        if reached > end {
            return Err("the stream ends before events that were already read".into());
        }
        let dropped = range.first - 1;
        let sequence = if reached == end {
            end.sequence
        } else if previous.end == end && previous.dropped == dropped && reached >= previous.needed {
            // An event that was not reached may have been erased since.
            previous.needed.sequence
        } else {
            node.transport.last_event(names, deadline).await?
        };
        Ok(Self { end, needed: Place { sequence, ..end }, dropped })
    }
}
