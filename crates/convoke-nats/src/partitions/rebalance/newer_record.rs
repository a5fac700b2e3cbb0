//! A member reads none of a group's events while a newer release has written the group's record.
//!
//! It cannot know who owns a range, or how that release keeps an event from running twice.

use convoke_core::backend::format::NewerFormat;
use tokio::time::sleep;

use super::{BACKOFF, PartitionAssignment, PartitionRebalancer, RangeReaderState};

impl PartitionRebalancer {
    /// Waits until the group has no record of a newer release, before any consumer is attached. Returns the number of its
    /// ranges, or `None` if the node leaves first.
    pub(super) async fn wait_for_readable_record(&self) -> Option<usize> {
        let (server, subject) = (&self.shared.server, self.shared.names.assignment_record(&self.group));
        let readable = async {
            let mut backoff = BACKOFF;
            while self.shared.streams_ready().await {
                let found = self.records.latest(&subject).await.map(|found| {
                    found.map_or(Ok(None), |found| PartitionAssignment::decode(&self.group, &found.content))
                });
                let ranges = match found {
                    Ok(Ok(Some(record))) => Ok(Ok(record.ranges.len())),
                    Ok(Ok(None)) => self.ranges_without_record().await.map(Ok),
                    Ok(Err(newer)) => Ok(Err(newer)),
                    Err(error) => Err(error),
                };
                match ranges {
                    Ok(Ok(ranges)) => {
                        self.clear_record_problem();
                        return Some(ranges);
                    }
                    Ok(Err(newer)) => self.report_newer(&newer),
                    Err(error) => server.health.consumer_waits(&self.shared.name, error.to_string()),
                }
                sleep(backoff.next_pause()).await;
            }
            None
        };
        server.work.leaving.run_until_cancelled(readable).await.flatten()
    }

    /// Ends the reading of ranges, of events without a key and of replays. A range that is read again gets a new generation.
    pub(super) fn stop_reading(&self) {
        for range in &self.ranges {
            if let RangeReaderState::Runs { over, .. } = &range.state {
                over.cancel();
            }
        }
        self.unkeyed.set(false);
        self.replays.set(false);
    }

    /// Health shows one consumer that waits, and the group's own name sorts before the labels of its consumers.
    pub(super) fn report_newer(&self, error: &NewerFormat) {
        tracing::error!(group = self.group, %error, "failed to read the group's partition record; leaving its events to newer nodes");
        self.shared.server.health.consumer_waits(&self.shared.name, error.to_string());
    }

    pub(super) fn clear_record_problem(&self) {
        self.shared.server.health.consumer_runs(&self.shared.name);
    }
}
