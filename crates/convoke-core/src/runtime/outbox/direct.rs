//! Publishes staged messages without an outbox.
use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;
use tracing::warn;

use super::BATCH_MAX;
use crate::{
    backend::{trace::MessageSpan, transport::PARTITION_UNKEYED},
    message::error::DeliveryError,
    runtime::{
        shared::NodeShared,
        staging::{StagedDue, StagedItem},
    },
};

/// The longest time that the broker may take to store one staged message. The caller's deadline does not shorten it: the handler
/// has run, and its events must not be lost to a caller's impatience.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);

impl NodeShared {
    /// Stores the messages in the broker, and stops at the first failure.
    ///
    /// Up to [`BATCH_MAX`] messages leave in the order in which they were staged. More leave concurrently, in order for each key.
    pub(crate) async fn publish_directly(&self, messages: Vec<StagedItem>) -> Result<(), DeliveryError> {
        if messages.len() <= BATCH_MAX {
            return self.publish_in_order(messages).await;
        }
        let mut sequences: BTreeMap<(u8, usize), Vec<StagedItem>> = BTreeMap::new();
        for (index, staged) in messages.into_iter().enumerate() {
            let partition = staged.message.partition;
            let sequence = (partition, if partition == PARTITION_UNKEYED { index % BATCH_MAX } else { 0 });
            sequences.entry(sequence).or_default().push(staged);
        }
        let sequences = stream::iter(sequences.into_values()).map(Ok);
        sequences.try_for_each_concurrent(None, |sequence| self.publish_in_order(sequence)).await
    }

    async fn publish_in_order(&self, messages: Vec<StagedItem>) -> Result<(), DeliveryError> {
        for StagedItem { mut message, due } in messages {
            let (name, deadline) = (message.name, Instant::now() + PUBLISH_TIMEOUT);
            let span = MessageSpan::publish(&*self.transport, name, &mut message.envelope);
            let stored = match due {
                StagedDue::Published => self.transport.publish(message, deadline).await,
                StagedDue::Enqueued(due) => self.store_job(message, due, deadline).await,
            };
            if let Err(error) = stored {
                if let Some(span) = span {
                    span.fail(|| error.to_string());
                }
                if let Some(requests) = self.outage_lines.unstored.count() {
                    warn!(name, requests, %error, "failed to store a staged message");
                }
                return Err(DeliveryError::fault(format!("failed to store a staged `{name}`: {error}")));
            }
        }
        Ok(())
    }
}
