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
}

impl StreamLimits {
    /// Notes the configuration of one of the namespace's streams.
    pub(crate) fn note(&self, names: &NodeSubjects, stream: &Value) {
        let number = |setting: &str| stream[setting].as_u64().unwrap_or(0);
        if stream["name"] == names.stream(StreamSource::Events) {
            self.event_age_nanos.store(number("max_age"), Relaxed);
            self.is_replicated.store(number("num_replicas") > 1, Relaxed);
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
}
