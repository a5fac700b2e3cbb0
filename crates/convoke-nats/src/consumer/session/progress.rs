//! Keeps the server from redelivering unsettled events.

use tokio::time::{Instant, timeout};

use crate::consumer::{
    EventConsumer, UnsettledEvents,
    ack::{PROGRESS, nak_after},
};

/// A consumer with more unsettled events than this extends their deadlines, if no other node reads it.
const EXTENDS_ABOVE: usize = 1024;
/// The length of an extended deadline, in ack waits. It is renewed after a third of that time.
const EXTENSION_ACK_WAITS: u32 = 15;

/// Tells the server that the unsettled events are still being handled.
pub(super) fn tell(consumer: &EventConsumer, flight: &UnsettledEvents) {
    if !consumer.settling.acks() {
        return;
    }
    // The next reader replaces such a consumer, so it does not wait for these deadlines after a crash.
    let extends = consumer.is_exclusive() && flight.len() > EXTENDS_ABOVE;
    let (now, ack_wait) = (Instant::now(), consumer.config.ack_wait);
    let extension = ack_wait.saturating_mul(EXTENSION_ACK_WAITS);
    let renew_at = now.checked_add(extension / 3).filter(|_| extends);
    // A nack with a delay only moves the deadline. The server counts no delivery unless that passes.
    let heartbeat = if renew_at.is_some() { nak_after(extension) } else { PROGRESS };
    let acks = flight.due_for_heartbeat(now, renew_at);
    if acks.is_empty() {
        return;
    }
    let client = consumer.server.link.client().clone();
    // One task, because there can be more of them than the client's queue holds.
    tokio::spawn(timeout(ack_wait, async move {
        for ack in acks {
            drop(client.publish(ack, heartbeat.clone()).await); // a lost heartbeat costs one redelivery
        }
    }));
}
