//! How many ranges a group has. Its first node chooses, and the group then keeps that number.
//!
//! Each range has its own position, so another number would mean reading the stream again.

use convoke_core::backend::transport::GroupPlan;
use tokio::sync::mpsc;

use super::{PartitionRebalancer, RangeReader};
use crate::base::{
    error::Error,
    subjects::{KeyRange, RANGES, StreamSource},
};

/// The ranges of a new group if `group_ranges` is not set.
pub(crate) fn default_ranges(plan: &GroupPlan) -> usize {
    match plan.groups().count() {
        2 if plan.is_2027() => 8,
        3.. if plan.is_2027() => 4,
        _ => RANGES,
    }
}

impl PartitionRebalancer {
    /// A record can expire or be damaged, and then only the consumers tell. A group without any is new.
    pub(super) async fn ranges_without_record(&self) -> Result<usize, Error> {
        let consumers = self.shared.consumer_names(&self.shared.names.stream(StreamSource::Events)).await?;
        let exists = |range: KeyRange| {
            let prefix = format!("{}={range}=", self.shared.name);
            consumers.iter().any(|name| name.starts_with(&prefix))
        };
        let is_used =
            |&of: &usize| KeyRange::is_count(of) && (0..of).any(|index| exists(KeyRange { index, of }));
        Ok((1..=RANGES).rfind(is_used).unwrap_or(self.ranges.len()))
    }

    /// Adopts the group's number of ranges. Readers are running only if another node has replaced a lost record.
    pub(super) fn use_ranges(&mut self, ranges: usize) {
        if ranges == self.ranges.len() {
            return;
        }
        if let Some(setting) = self.shared.config.group_ranges.filter(|setting| *setting != ranges) {
            tracing::info!(
                group = self.group,
                ranges,
                setting,
                "the group keeps its ranges; `nats.group_ranges` applies to new groups"
            );
        }
        let labels: Vec<_> = (0..self.ranges.len()).map(|index| self.label(index)).collect();
        self.ranges = (0..ranges).map(|_| RangeReader::default()).collect();
        self.ended = mpsc::channel(RANGES); // drops the reports of the former readers
        self.rollout.generations = None;
        labels.iter().for_each(|label| self.shared.server.health.consumer_runs(label));
    }
}
