//! How the buckets are declared.

use std::time::Duration;

use serde_json::{Value, json};

use super::StoresConfig;
use crate::{base::config::Config, jetstream::declare::nanos};

/// The time for which a checkpoint outlives its last write.
const INBOX_AGE: Duration = Duration::from_secs(60 * 24 * 60 * 60);
/// The time for which an awaited event, and who waits for it, outlives its last write. Longer than a handler may wait.
const AWAITED_AGE: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// The time for which an expired record's marker is left for those who watch the bucket. The shortest the server takes.
const MARKER_AGE: Duration = Duration::from_secs(1);

/// For claims: each record says how long it is kept.
pub(super) fn claims(config: &StoresConfig, nats: &Config) -> Value {
    let mut wanted = declaration(config, "CLAIMS", |config| config.claims_bytes_max, nats);
    wanted["subject_delete_marker_ttl"] = nanos(MARKER_AGE).into();
    wanted
}

/// For checkpoints: all are kept equally long, unless they are removed.
pub(super) fn inbox(config: &StoresConfig, nats: &Config) -> Value {
    let mut wanted = declaration(config, "INBOX", |config| config.inbox_bytes_max, nats);
    wanted["max_age"] = nanos(INBOX_AGE).into();
    wanted
}

/// For awaited events.
pub(super) fn awaited(config: &StoresConfig, nats: &Config) -> Value {
    let mut wanted = declaration(config, "AWAITED", |config| config.awaited_bytes_max, nats);
    wanted["max_age"] = nanos(AWAITED_AGE).into();
    wanted
}

/// Records have no message IDs, so the duplicate window is left to the server, which may limit it.
fn declaration(config: &StoresConfig, what: &str, size: fn(&StoresConfig) -> u64, nats: &Config) -> Value {
    let bucket = format!("{}_{what}", config.namespace.to_ascii_uppercase());
    let bytes_max = nats.size(size(config), size(&StoresConfig::default()));
    json!({
        "name": format!("KV_{bucket}"), "subjects": [format!("$KV.{bucket}.>")],
        "retention": "limits", "storage": "file", "discard": "new", "num_replicas": nats.copies(),
        "max_bytes": bytes_max, "max_msgs_per_subject": 1, "max_msgs": -1, "max_consumers": -1, "max_age": 0,
        "allow_rollup_hdrs": true, "deny_delete": true, "allow_direct": true, "allow_msg_ttl": true,
    })
}
