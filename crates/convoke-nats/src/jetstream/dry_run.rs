//! Finds the server limits that JetStream does not report, without changing anything.
//!
//! The API has no dry run. Instead, these requests ask for a stream that cannot be created, and the error shows whether
//! a limit was hit first. A standalone server rejects the stream's malformed source after it has checked its limits. A
//! cluster has no server with the stream's placement tag, and so does not reveal the storage of its servers.

use std::time::Duration;

use serde_json::{Value, json};

use super::api::{self, ApiError};
use crate::{base::size::MIB, connection::request::RequestInbox, jetstream::declare::nanos};

const NAME: &str = "convoke-dry-run";
/// The precision of [`storage_left`].
const STORAGE_STEP: u64 = MIB;

/// Returns the server's limit, as it words it, if it does not allow a duplicate window this long.
pub(crate) async fn duplicate_window_limit(inbox: &RequestInbox, window: Duration) -> Option<String> {
    rejection(inbox, 1, nanos(window)).await?.duplicate_window_limit().map(str::to_owned)
}

/// Returns the storage that the server can still reserve, if that is less than `needed`.
pub(crate) async fn storage_left(inbox: &RequestInbox, needed: u64) -> Option<u64> {
    let lacks = async |bytes| {
        rejection(inbox, bytes, 0).await.is_some_and(|error| error.err_code() == api::NO_STORAGE)
    };
    if needed == 0 || !lacks(needed).await {
        return None;
    }
    let (mut fits, mut too_much) = (0, needed.div_ceil(STORAGE_STEP));
    while too_much - fits > 1 {
        let middle = fits.midpoint(too_much);
        *(if lacks(middle * STORAGE_STEP).await { &mut too_much } else { &mut fits }) = middle;
    }
    Some(fits * STORAGE_STEP)
}

async fn rejection(inbox: &RequestInbox, bytes: u64, window_nanos: u64) -> Option<ApiError> {
    let stream = json!({
        "name": NAME, "storage": "file", "max_bytes": bytes, "duplicate_window": window_nanos,
        "sources": [{"name": "none", "filter_subject": "malformed..subject"}],
        "placement": {"tags": [NAME]},
    });
    let rejection = inbox.api::<Value>(&format!("STREAM.CREATE.{NAME}"), &stream).await.err();
    if rejection.is_none() {
        let deleted = inbox.api::<Value>(&format!("STREAM.DELETE.{NAME}"), &Value::Null).await.is_ok();
        tracing::warn!(stream = NAME, deleted, "the server created a stream that was meant to be rejected");
    }
    rejection
}
