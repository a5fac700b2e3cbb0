//! Raises the limits of existing streams to what a starting node declares.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::{
    api::ApiError,
    declare::{self, StreamInfo},
    diff::{Differences, Verdict},
};
use crate::{
    base::error::Error,
    connection::{ServerConnection, request::RequestInbox},
};

/// Every node answers this discovery request.
const PING: &str = "$SRV.PING";
/// How long running nodes have to answer it.
const ANSWERS_WAIT: Duration = Duration::from_millis(500);

/// Accepts existing streams, each with its declaration, and raises the limits that are lower than declared.
///
/// It changes nothing if any of them has a fatal difference, or while a node of an older release is running.
pub(crate) async fn adopt(
    inbox: &RequestInbox,
    namespace: &str,
    streams: &[(&Value, &StreamInfo)],
) -> Result<(), Error> {
    let mut too_low = Vec::new();
    for &(wanted, stream) in streams {
        let differences = declare::compare(wanted, stream)?;
        if let Some(differences) = differences.listed(Verdict::Tolerated) {
            tracing::warn!(
                stream = declare::name(wanted),
                differences,
                "the stream exceeds this node's settings and is left as it is; nodes never lower a limit"
            );
        }
        too_low.extend(differences.listed(Verdict::Raise).map(|fields| (wanted, fields)));
    }
    if let Some((wanted, fields)) = too_low.first()
        && let Some(node) = older_node(inbox.link(), namespace).await?
    {
        return Err(Error::refused(format!(
            "failed to update the stream {} ({fields}): the node {node} runs an older release, which would reject the \
             change. Finish the upgrade with the previous settings, then change them",
            declare::name(wanted)
        )));
    }
    for (wanted, _) in too_low {
        raise(inbox, wanted).await?;
    }
    Ok(())
}

/// An update replaces the whole configuration unconditionally, so that is read again right before it.
async fn raise(inbox: &RequestInbox, wanted: &Value) -> Result<(), Error> {
    let name = declare::name(wanted);
    let Some(stream) = declare::look_up(inbox, wanted).await? else {
        return Err(Error::unavailable(format!("the stream {name} was deleted while this node started")));
    };
    let differences = declare::compare(wanted, &stream)?;
    let Some(fields) = differences.listed(Verdict::Raise) else { return Ok(()) };
    let (verb, mut config) = (format!("STREAM.UPDATE.{name}"), stream.config);
    differences.raise(wanted, &mut config);
    let action = format!("update the stream {name} ({fields})");
    let failed = |error: ApiError| declare::failed(&action, &error);
    let Some(updated) = inbox.api_if_permitted::<StreamInfo>(&verb, &config).await.map_err(failed)? else {
        return Err(Error::refused(format!(
            "failed to {action}: the NATS user may not publish to {}. Make the change with `nats stream edit {name}`, \
             which running nodes tolerate, or correct the configuration",
            inbox.link().api_subject(&verb)
        )));
    };
    if let Some(fields) = Differences::of_stream(wanted, &updated.config).listed(Verdict::Raise) {
        return Err(Error::unavailable(format!("failed to {action}: afterwards, {fields}")));
    }
    tracing::warn!(stream = name, before = fields, "raised the stream's limits to this node's settings");
    Ok(())
}

/// Finds a running node of formats 2 to 4. Those fail if a setting differs from their own, and report no format.
pub(crate) async fn older_node(link: &ServerConnection, namespace: &str) -> Result<Option<String>, Error> {
    let deadline = Instant::now() + ANSWERS_WAIT;
    let search = async {
        let mut answers = link.ask_all(PING, Bytes::new(), deadline).await?;
        while Instant::now() < deadline
            && let Ok(Some(answer)) = timeout_at(deadline, answers.next()).await
            && answer.status.is_none()
        {
            let node: Value = serde_json::from_slice(&answer.payload).unwrap_or_default();
            if node["metadata"]["namespace"] == namespace && node["metadata"]["format"].is_null() {
                return Ok(Some(node["id"].to_string()));
            }
        }
        Ok(None)
    };
    link.optional_calls().run(PING.to_owned(), search).await.unwrap_or(Ok(None))
}
