//! The storage format of a namespace's streams, buckets and consumers, which is kept in their metadata.
//!
//! `<NS>_NODES` speaks for the whole namespace, or `<NS>_CLAIMS` if stores are used without a transport. A release that
//! renames or reinterprets anything first raises the oldest permitted format there, and on each stream whose consumers it
//! changes. Formats 1 to 4 wrote no metadata.

use convoke_core::backend::format::STORAGE_FORMAT;
use serde_json::{Value, json};

use super::{api, declare::StreamInfo};
use crate::{base::error::Error, connection::request::RequestInbox};

/// The oldest format whose nodes can use what this release creates.
const FORMAT_MIN: u32 = 2;

/// Metadata: the format that created or last changed it.
const WRITTEN_BY: &str = "convoke-format";
/// Metadata: the oldest format that may use it.
const USABLE_FROM: &str = "convoke-format-min";
/// Metadata: present from the first write of `convoke migrate` to its last.
const MIGRATION: &str = "convoke-migration";

/// The metadata of a stream that this release creates.
pub(super) fn metadata() -> Value {
    json!({ WRITTEN_BY: STORAGE_FORMAT.to_string(), USABLE_FROM: FORMAT_MIN.to_string() })
}

/// Returns `true` if a newer release wrote this stream or consumer.
pub(crate) fn is_newer(config: &Value) -> bool {
    exceeds_ours(config, WRITTEN_BY)
}

/// A value that is no number comes from a release that counts differently.
fn exceeds_ours(config: &Value, key: &str) -> bool {
    let found = config["metadata"][key].as_str();
    found.is_some_and(|found| !found.parse::<u32>().is_ok_and(|found| found <= STORAGE_FORMAT))
}

/// Checks that this release may use a stream or consumer with this configuration. `kind` says which it is.
pub(crate) fn check(kind: &str, config: &Value) -> Result<(), Error> {
    let (name, metadata) = (config["name"].as_str().unwrap_or_default(), &config["metadata"]);
    if exceeds_ours(config, USABLE_FROM) {
        let needed = metadata[USABLE_FROM].as_str().unwrap_or_default().escape_debug();
        return Err(Error::refused(format!(
            "a newer release of Convoke wrote the {kind} {name}: it needs storage format {needed} or later, and this \
             release has format {STORAGE_FORMAT}; upgrade this program"
        )));
    }
    if metadata[MIGRATION].is_string() {
        return Err(Error::refused(format!(
            "the {kind} {name} is being migrated: wait for `convoke migrate` to finish, or run it again if it was \
             interrupted"
        )));
    }
    Ok(())
}

/// Checks that this release may use a namespace. It only reads, and skips streams that the NATS user may not ask about.
pub(crate) async fn check_namespace(inbox: &RequestInbox, namespace: &str) -> Result<(), Error> {
    let prefix = namespace.to_ascii_uppercase();
    let stream = async |name: &str| visible(inbox, &format!("{prefix}_{name}")).await;
    let bucket = async |name: &str| visible(inbox, &format!("KV_{prefix}_{name}")).await;
    let nodes = bucket("NODES").await?;
    let claims = if nodes.is_none() { bucket("CLAIMS").await? } else { None };
    if let Some(config) = nodes.as_ref().or(claims.as_ref()) {
        check("stream", config)?;
        if config["metadata"][WRITTEN_BY].is_string() {
            return Ok(());
        }
    }
    // Format 2 added `republish`, replaced GIVEN_UP by MAX_DELIVER, and MARKS by INBOX.
    let is_format_1 = nodes.is_some_and(|nodes| nodes["republish"].is_null())
        || stream("MAX_DELIVER").await?.is_none()
            && (stream("GIVEN_UP").await?.is_some()
                || bucket("MARKS").await?.is_some() && bucket("INBOX").await?.is_none());
    if is_format_1 {
        return Err(Error::refused(format!(
            "NATS holds the namespace {namespace:?} in storage format 1, which this release cannot use: stop its old \
             nodes and run `convoke migrate`. Its data is intact; do not delete or edit its streams"
        )));
    }
    Ok(())
}

/// A stream's configuration, if the stream exists and the NATS user may ask about it.
async fn visible(inbox: &RequestInbox, name: &str) -> Result<Option<Value>, Error> {
    match inbox.api_if_permitted::<StreamInfo>(&format!("STREAM.INFO.{name}"), &Value::Null).await {
        Ok(stream) => Ok(stream.map(|stream| stream.config)),
        Err(error) if error.err_code() == api::STREAM_NOT_FOUND => Ok(None),
        Err(error) => Err(Error::unavailable(format!(
            "failed to read the storage format from the stream {name}: JetStream is not responding ({error})"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_permitted_format_decides() {
        let usable = |metadata| check("stream", &json!({"name": "S", "metadata": metadata})).is_ok();
        assert!(usable(Value::Null) && usable(metadata()));
        assert!(usable(json!({WRITTEN_BY: "99", USABLE_FROM: STORAGE_FORMAT.to_string()})));
        assert!(!usable(json!({USABLE_FROM: (STORAGE_FORMAT + 1).to_string()})));
        assert!(!usable(json!({USABLE_FROM: "2.1"})));
        assert!(!usable(json!({MIGRATION: ""})));
    }
}
