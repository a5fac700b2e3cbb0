//! What the server knows about a consumer, including the metadata that Convoke keeps there.

use serde::Deserialize;
use serde_json::Value;

/// Metadata: no event up to this sequence number is still to be delivered. Consumers of format 2 lack it.
pub(super) const READ_UNTIL: &str = "convoke-read-until";

/// Metadata: events up to this sequence number were delivered before a rewind or a restore of the store.
pub(super) const REPEATS_UNTIL: &str = "convoke-repeats-until";

/// Metadata: the consumer has gone back, because the store lost the group's record of progress with this serial number.
pub(super) const RESTORED: &str = "convoke-restored";

/// Metadata: the wire names that a node reads only for live streams.
pub(super) const LIVE: &str = "convoke-live";

/// A consumer's configuration and progress.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct ConsumerInfo {
    #[serde(default)]
    pub(crate) name: String,
    pub(crate) config: Value,
    pub(crate) ack_floor: ReadingPlace,
    pub(crate) delivered: ReadingPlace,
    #[serde(default)]
    pub(crate) num_pending: u64,
    #[serde(default)]
    pub(crate) num_ack_pending: u64,
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct ReadingPlace {
    pub(crate) consumer_seq: u64,
    pub(crate) stream_seq: u64,
}

impl ConsumerInfo {
    /// The first message that was not acknowledged. Servers in a cluster say 0 until the first acknowledgement.
    pub(crate) fn next_unacknowledged(&self) -> u64 {
        (self.ack_floor.stream_seq + 1).max(self.config["opt_start_seq"].as_u64().unwrap_or(1))
    }

    /// The number of messages that are not acknowledged.
    pub(crate) fn waiting(&self) -> u64 {
        self.num_pending + self.num_ack_pending
    }

    /// Reads a metadata entry, which is JSON in a string.
    pub(super) fn metadata<T: serde::de::DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_str(self.config["metadata"][key].as_str()?).ok()
    }

    pub(crate) fn read_until(&self) -> Option<u64> {
        self.metadata(READ_UNTIL)
    }

    /// The last event that a successor delivers for a second time, depending on whether that one goes back.
    pub(super) fn repeats_until(&self, goes_back: bool) -> u64 {
        let delivered = self.delivered.stream_seq.max(self.next_unacknowledged() - 1);
        self.metadata(REPEATS_UNTIL).unwrap_or(0).max(if goes_back { delivered } else { 0 })
    }

    /// The subjects that it reads, sorted.
    pub(super) fn filters(&self) -> Vec<&str> {
        let listed = self.config["filter_subjects"].as_array().into_iter().flatten();
        let all = listed.chain([&self.config["filter_subject"]]).filter_map(Value::as_str);
        let mut filters: Vec<_> = all.filter(|filter| !filter.is_empty()).collect();
        filters.sort_unstable();
        filters
    }
}
