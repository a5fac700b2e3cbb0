//! Asks a consumer for messages, within the limits of its handlers and of the connection's budget.

use std::{sync::Arc, time::Duration};

use async_nats::{Message, PublishError, Subject};
use serde_json::json;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    base::task::spawn_owned,
    connection::{
        fire::post_asking,
        pull_budget::{PullBudget, REQUESTS_PER_SHARE},
        request::RequestInbox,
    },
    jetstream::declare::nanos,
    server::ServerAccess,
    wire,
};

/// The time for which the server keeps a request for events.
const EXPIRES: Duration = Duration::from_secs(30);
/// The interval at which it says that it is there while it has nothing.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(2);
/// Most events asked for at once: what lies in our buffers is lost time for others when we leave.
const BATCH_MAX: usize = 256;
/// The least that is borrowed for messages that are too large for a consumer's share.
const LOAN_BYTES_MIN: usize = 2 * 1024 * 1024;
/// The time for which the server keeps such a request. If another node took the messages, the loan lies idle for this long.
const LOAN_EXPIRES: Duration = Duration::from_millis(20);
/// The time in which the server has sent those messages. A request that is seen to end returns its loan earlier.
const LOAN_SENT_WITHIN: Duration = Duration::from_millis(500);
/// The longest time that its messages may then take to arrive before the loan is returned anyway.
const LOAN_TRANSFER_MAX: Duration = Duration::from_secs(30);

/// The requests of one consumer.
pub(super) struct Puller {
    requests: Arc<RequestInbox>,
    next: Subject,
    inbox: Subject,
    planner: PullPlanner,
    budget: PullBudget,
    /// The bytes that open requests may still bring.
    open_bytes: usize,
    /// The limit of the last request.
    last_bytes: usize,
    /// The limit that the next request needs, if a message was too large for the last one.
    needed_bytes: Option<usize>,
    /// The messages that waited behind the last delivery.
    waiting: u64,
    /// The task that borrows for a request, and sends it.
    loan: Option<AbortOnDropHandle<()>>,
}

impl Puller {
    /// `name` is `<stream>.<consumer>`.
    pub(super) fn new(server: &ServerAccess, name: &str, inbox: Subject, batch_max: Option<usize>) -> Self {
        Self {
            next: server.link.api_subject(&format!("CONSUMER.MSG.NEXT.{name}")).into(),
            budget: PullBudget::clone(&server.pulls),
            requests: Arc::clone(&server.requests),
            planner: PullPlanner { outstanding: 0, server_batch_max: batch_max },
            inbox,
            open_bytes: 0,
            last_bytes: 0,
            needed_bytes: None,
            waiting: 0,
            loan: None,
        }
    }

    /// Asks for more, if `in_flight_max` and the budget allow it. Returns `true` if it did.
    pub(super) fn ask(&mut self, in_flight: usize, in_flight_max: usize) -> Result<bool, PublishError> {
        let is_spent = self.open_bytes > (REQUESTS_PER_SHARE - 1) * self.last_bytes;
        if self.outstanding() == 0 {
            self.loan = None;
        } else if is_spent || self.loan.is_some() || self.needed_bytes.is_some() {
            return Ok(false);
        }
        // A loan covers only messages that are there, so that it is returned as soon as they have arrived.
        let known = self.needed_bytes.and_then(|_| usize::try_from(self.waiting.max(1)).ok());
        let limit = known.map_or(in_flight_max, |known| in_flight_max.min(in_flight.saturating_add(known)));
        let Some(batch) = self.planner.wanted(in_flight, limit) else { return Ok(false) };
        let needed = self.needed_bytes.take();
        let bytes = needed.unwrap_or_else(|| self.budget.request_bytes());
        (self.open_bytes, self.last_bytes) = (self.open_bytes + bytes, bytes);
        if needed.is_some() {
            self.borrow_and_ask(batch, bytes);
        } else {
            let (expires, beat) = (nanos(EXPIRES), nanos(HEARTBEAT));
            let body =
                json!({"batch": batch, "max_bytes": bytes, "expires": expires, "idle_heartbeat": beat});
            post_asking(self.requests.link().client(), &self.next, &self.inbox, body.to_string().into())?;
        }
        Ok(true)
    }

    /// A task returns the loan, because a reader may be left unread for any time.
    fn borrow_and_ask(&mut self, batch: usize, bytes: usize) {
        let body = json!({"batch": batch, "max_bytes": bytes, "expires": nanos(LOAN_EXPIRES)}).to_string();
        let (requests, budget) = (Arc::clone(&self.requests), self.budget.clone());
        let (next, inbox) = (self.next.clone(), self.inbox.clone());
        self.loan = Some(spawn_owned(async move {
            let _loan = budget.borrow(bytes).await;
            drop(post_asking(requests.link().client(), &next, &inbox, body.into())); // else the server stays silent
            sleep(LOAN_SENT_WITHIN).await;
            drop(requests.barrier(Instant::now() + LOAN_TRANSFER_MAX).await); // it returns behind the messages
        }));
    }

    /// Returns `true` while a request waits for a loan or uses one. The server's silence means nothing then.
    pub(super) fn is_borrowing(&self) -> bool {
        self.loan.as_ref().is_some_and(|task| !task.is_finished())
    }

    /// Notes a delivery of this length, with `waiting` messages behind it.
    pub(super) fn arrived(&mut self, bytes: usize, waiting: u64) {
        self.planner.arrived();
        self.waiting = waiting;
        self.close(bytes);
    }

    /// Notes the status that ends a request.
    pub(super) fn ended(&mut self, status: &Message) {
        let left = |header| wire::number(status, header).and_then(|left| usize::try_from(left).ok());
        self.planner.ended(left("Nats-Pending-Messages"));
        let bytes = left("Nats-Pending-Bytes").unwrap_or(self.open_bytes);
        // The next message is larger than what was left. If that was little, the same limit will do again.
        if is_too_small(status) && bytes >= self.last_bytes / 2 {
            self.needed_bytes = Some(bytes.saturating_mul(2).max(LOAN_BYTES_MIN));
        }
        self.close(bytes);
    }

    fn close(&mut self, bytes: usize) {
        self.open_bytes = self.open_bytes.saturating_sub(bytes);
        if self.open_bytes == 0 {
            self.planner.ended(None); // a request that has brought exactly its bytes ends without a status
        }
    }

    pub(super) fn outstanding(&self) -> usize {
        self.planner.outstanding
    }
}

/// Decides when to ask for more events, and for how many.
#[derive(Debug, Default)]
struct PullPlanner {
    outstanding: usize,
    server_batch_max: Option<usize>,
}

impl PullPlanner {
    /// The number of events to ask for now, when at most `in_flight_max` may be in flight or on their way.
    fn wanted(&mut self, in_flight: usize, in_flight_max: usize) -> Option<usize> {
        let batch_max = self.server_batch_max.map_or(BATCH_MAX, |max| max.min(BATCH_MAX));
        let free = in_flight_max.saturating_sub(in_flight + self.outstanding).min(batch_max);
        // few large requests cost the server less than many small ones
        let low = self.outstanding <= in_flight_max.min(batch_max) / 2;
        let worth_it = self.outstanding == 0 || free >= in_flight_max.min(batch_max) / 4;
        (free > 0 && low && worth_it).then(|| {
            self.outstanding += free;
            free
        })
    }
    fn arrived(&mut self) {
        self.outstanding = self.outstanding.saturating_sub(1);
    }
    /// A request ended with so many events unsent; without a number, all of them.
    fn ended(&mut self, unsent: Option<usize>) {
        self.outstanding = self.outstanding.saturating_sub(unsent.unwrap_or(usize::MAX));
    }
}

/// A request that ended because it brought as many bytes or events as it may.
pub(super) fn is_complete(status: &Message) -> bool {
    is_too_small(status) || status.description.as_deref() == Some("Batch Completed")
}

fn is_too_small(status: &Message) -> bool {
    status.description.as_deref() == Some("Message Size Exceeds MaxBytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn never_more_are_asked_for_than_may_be_in_flight() {
        let mut pull = PullPlanner::default();
        assert_eq!(pull.wanted(0, 64), Some(64));
        assert_eq!(pull.wanted(0, 64), None);
        (0..40).for_each(|_| pull.arrived());
        assert_eq!(pull.wanted(40, 64), None, "40 in flight and 24 on their way");
        assert_eq!(pull.wanted(20, 64), Some(20));
        assert_eq!(pull.outstanding, 44);
    }

    #[test]
    fn a_single_slot_is_used_and_an_ended_request_is_made_again() {
        let mut pull = PullPlanner::default();
        assert_eq!(pull.wanted(0, 1), Some(1));
        pull.ended(None);
        assert_eq!(pull.wanted(0, 1), Some(1));
        assert_eq!(pull.wanted(1, 1), None);
    }

    #[test]
    fn a_large_bound_is_asked_for_in_batches() {
        let mut pull = PullPlanner::default();
        assert_eq!(pull.wanted(0, 10_000), Some(BATCH_MAX));
        assert_eq!(pull.wanted(0, 10_000), None);
    }
}
