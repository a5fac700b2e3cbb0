//! The limits that the streams really have. They can exceed a node's settings, and the node must then go by them.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use serde_json::Value;

use crate::base::{
    config::Config,
    subjects::{NodeSubjects, StreamSource},
};

/// The limits as they were last seen. All are zero before that.
#[derive(Debug, Default)]
pub(crate) struct StreamLimits {
    event_age_nanos: AtomicU64,
    dead_letter_age_nanos: AtomicU64,
    is_replicated: AtomicBool,
    takes_batches: AtomicBool,
}

impl StreamLimits {
    /// Notes the configuration of one of the namespace's streams.
    pub(crate) fn note(&self, names: &NodeSubjects, stream: &Value) {
        let number = |setting: &str| stream[setting].as_u64().unwrap_or(0);
        if stream["name"] == names.stream(StreamSource::Events) {
            self.event_age_nanos.store(number("max_age"), Relaxed);
            let is_replicated = number("num_replicas") > 1;
            self.is_replicated.store(is_replicated, Relaxed);
            // The version is that of the stream's leader, which need not be the connected server.
            let version = stream["metadata"]["_nats.ver"].as_str();
            let is_safe = version.is_some_and(|version| has_safe_batches(version, is_replicated));
            self.takes_batches.store(is_safe && stream["allow_atomic"] == true, Relaxed);
        } else if stream["name"] == names.dead_stream() {
            self.dead_letter_age_nanos.store(number("max_age"), Relaxed);
        }
    }

    /// How long an event can still be delivered again. Its claim must last as long.
    pub(crate) fn event_age(&self, config: &Config) -> Duration {
        config.events.max_age.max(Duration::from_nanos(self.event_age_nanos.load(Relaxed)))
    }

    /// How long a dead letter can still be replayed.
    pub(crate) fn dead_letter_age(&self, config: &Config) -> Duration {
        config.dead.max_age.max(Duration::from_nanos(self.dead_letter_age_nanos.load(Relaxed)))
    }

    /// Returns `true` if the event stream has several replicas.
    pub(crate) fn is_replicated(&self) -> bool {
        self.is_replicated.load(Relaxed)
    }

    /// Returns `true` if the event stream allows atomic batches, and its server handles them safely.
    pub(crate) fn takes_batches(&self) -> bool {
        self.takes_batches.load(Relaxed)
    }
}

/// In earlier versions, an atomic batch can deadlock the stream, or crash a replica that is catching up. Before 2.15, a
/// stream with one replica acknowledges a batch although it has dropped some of its messages, as at an account's storage limit.
fn has_safe_batches(version: &str, is_replicated: bool) -> bool {
    let numbers: Vec<u64> = version.split('.').map_while(|part| part.parse().ok()).collect();
    match numbers[..] {
        [major, minor, _] if !is_replicated => [major, minor] >= [2, 15],
        [2, 12, patch] => patch >= 12,
        [major, minor, patch] => [major, minor, patch] >= [2, 14, 3],
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_with_the_fixes_get_batches() {
        let safe = |version| [false, true].map(|is_replicated| has_safe_batches(version, is_replicated));
        assert_eq!(["2.15.0", "3.0.0"].map(safe), [[true; 2]; 2]);
        assert_eq!(["2.12.12", "2.14.3", "2.14.5"].map(safe), [[false, true]; 3]);
        assert_eq!(["2.12.3", "2.12.11", "2.14.2", "2.14.3-RC.1", ""].map(safe), [[false; 2]; 5]);
    }
}
