//! Remembers which keys a file or a variable has set, so that the other settings keep the values from the code.
use std::time::Duration;

use serde::{Deserialize, Deserializer};

use super::Config;
use crate::{base::duration, message::codec::Limits};

/// Declares the keys of a `Config` and of its `Limits`, with the type that each is read as.
macro_rules! keys {
    ({ $($key:ident: $type:ty,)* } { $($limit:ident,)* }) => {
        /// A `Config` as it is written.
        #[derive(Default, Deserialize)]
        #[serde(default, deny_unknown_fields, rename = "Config", expecting = "a table")]
        pub(super) struct ConfigTable {
            $($key: Option<$type>,)*
            limits: LimitsTable,
        }

        #[derive(Default, Deserialize)]
        #[serde(default, deny_unknown_fields, rename = "Limits", expecting = "a table")]
        struct LimitsTable {
            $($limit: Option<usize>,)*
        }

        impl From<ConfigTable> for Config {
            fn from(table: ConfigTable) -> Self {
                let (default, mut keys) = (Self::default(), Vec::new());
                $(keys.extend(table.$key.is_some().then_some(stringify!($key)));)*
                $(keys.extend(table.limits.$limit.is_some().then_some(stringify!($limit)));)*
                // Every field is listed, so that a new setting cannot be forgotten here.
                Self {
                    $($key: table.$key.map_or(default.$key, Into::into),)*
                    limits: Limits { $($limit: table.limits.$limit.unwrap_or(default.limits.$limit),)* },
                    edition: default.edition,
                    keys_set: Some(keys),
                }
            }
        }

        impl Config {
            /// Takes the settings that the sources of `other` have set, or that a program has changed in it since. If `other`
            /// was built in code, it replaces everything.
            #[doc(hidden)]
            pub fn override_with(&mut self, other: &Self) {
                if other.keys_set.is_none() {
                    return self.clone_from(other);
                }
                let (default, keys) = (Self::default(), self.keys_set.get_or_insert_default());
                $(if other.is_set(stringify!($key)) || other.$key != default.$key {
                    self.$key.clone_from(&other.$key);
                    keys.push(stringify!($key));
                })*
                $(if other.is_set(stringify!($limit)) || other.limits.$limit != default.limits.$limit {
                    self.limits.$limit = other.limits.$limit;
                    keys.push(stringify!($limit));
                })*
            }
        }
    };
}

keys!({
    namespace: String,
    request_timeout: WrittenDuration,
    handler_timeout: WrittenDuration,
    concurrency: usize,
    queue_max: usize,
    in_flight_max: usize,
    waiting_bytes_max: usize,
    lease: WrittenDuration,
    retention: WrittenDuration,
    attempts_max: u32,
    backoff: WrittenDuration,
    backoff_max: WrittenDuration,
    patience: WrittenDuration,
    attempt_timeout: WrittenDuration,
    leader_wait: WrittenDuration,
    forward_timeout: WrittenDuration,
    leave_timeout: WrittenDuration,
    outbox_max: usize,
    outbox_sweep: WrittenDuration,
} {
    payload_bytes_max,
    depth_max,
    items_max,
});

impl Config {
    /// Returns `true` if a file or a variable has set this key, even to its default.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.keys_set.as_ref().is_some_and(|keys| keys.contains(&key))
    }
}

/// A duration such as `1.5s`.
struct WrittenDuration(Duration);

impl<'de> Deserialize<'de> for WrittenDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        duration::deserialize(deserializer).map(Self)
    }
}

impl From<WrittenDuration> for Duration {
    fn from(written: WrittenDuration) -> Self {
        written.0
    }
}
