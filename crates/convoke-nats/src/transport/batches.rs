//! Publishes events as one of JetStream's atomic batches.
//!
//! Plain pipelining would let an event overtake an earlier one that is rejected or lost.

use async_nats::header::{NATS_BATCH_COMMIT, NATS_BATCH_COMMIT_FINAL, NATS_BATCH_ID, NATS_BATCH_SEQUENCE};
use convoke_core::{
    BoxFuture,
    backend::transport::{EventBatches, Outgoing, TransportError},
};
use tokio::time::Instant;
use uuid::Uuid;

use super::{Transport, encode, no_name};
use crate::{base::subjects::StreamSource, publisher::batch::BatchEntry, wire};

/// The fewest events of a batch for a replicated stream, which stages it in memory.
const REPLICATED_BATCH_MIN: usize = 16;
/// The fewest for a single replica, which creates files for each batch. The stream's other publishers wait for that.
const BATCH_MIN: usize = 64;

impl Transport {
    pub(super) fn takes_batch_of(&self, count: usize) -> bool {
        let limits = &self.server.limits;
        let least = if limits.is_replicated() { REPLICATED_BATCH_MIN } else { BATCH_MIN };
        count >= least && limits.takes_batches() && self.server.publisher.takes_batches()
    }
}

impl EventBatches for Transport {
    fn publish_batch(
        &self,
        events: Vec<Outgoing>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move {
            // Each event is stored with this ID, so it is only the UUID's random half.
            let batch = format!("{:x}", Uuid::now_v7().as_u64_pair().1);
            let mut entries = Vec::with_capacity(events.len());
            for (event, number) in events.iter().zip(1..) {
                let (codec, payload) = encode(event)?;
                let subject = self.names()?.stored(StreamSource::Events, event.partition, event.name);
                let subject = subject.ok_or_else(|| no_name(event.name))?.into();
                let mut headers = wire::event_headers(&event.envelope, codec);
                headers.insert(NATS_BATCH_ID, batch.as_str());
                headers.insert(NATS_BATCH_SEQUENCE, number.to_string());
                if number == events.len() {
                    headers.insert(NATS_BATCH_COMMIT, NATS_BATCH_COMMIT_FINAL);
                }
                entries.push(BatchEntry { subject, headers, payload });
            }
            self.server.publisher.publish_batch(entries, deadline).await
        })
    }
}
