//! Moves the advisories about messages that reached their delivery limit, which nodes turn into dead letters.
use serde_json::{Value, json};

use super::{
    Namespace,
    server::{headers_of_copy, original_of},
};
use crate::{CommandFailure, migrate::progress::Progress};

pub(super) const SUBJECT: &str = "$JS.EVENT.ADVISORY.CONSUMER";

/// Copies `_GIVEN_UP` to `_MAX_DELIVER`.
pub(super) async fn copy(namespace: &Namespace, progress: &mut Progress) -> Result<(), CommandFailure> {
    let (server, name) = (&namespace.server, namespace.stream_name("MAX_DELIVER"));
    let Some(old) = namespace.stream("GIVEN_UP").await? else { return Ok(()) };
    progress.step("NATS: copy max-deliver advisories");
    // Two streams cannot share subjects. The old one keeps its messages under a subject that nothing publishes.
    let unused = json!([format!("{}.migrating", namespace.name)]);
    server.edit(old.name(), |config| config["subjects"] = unused).await?;
    let mut config = old.config.clone();
    config["subjects"] = subjects(namespace);
    server.create(&name, config).await?;

    let mut copied_until = 0;
    if let Some(new) = server.stream(&name).await? {
        let mut pages = server.pages(&new, ">");
        while let Some(page) = pages.next().await? {
            copied_until = page.iter().map(original_of).fold(copied_until, u64::max);
        }
    }
    // Looked up again, because an advisory may have arrived before the subjects changed.
    let old = namespace.stream("GIVEN_UP").await?.unwrap_or(old);
    let mut pages = server.pages(&old, ">");
    while let Some(page) = pages.next().await? {
        for advisory in page.into_iter().filter(|advisory| advisory.sequence > copied_until) {
            server
                .publish(advisory.subject.to_string(), headers_of_copy(&advisory), advisory.payload)
                .await?;
            progress.advance(1);
        }
    }
    Ok(())
}

fn subjects(namespace: &Namespace) -> Value {
    let streams = ["EVENTS", "JOBS", "SCHEDULE", "REPLAY"].map(|suffix| namespace.stream_name(suffix));
    let of_stream =
        |stream| ["MAX_DELIVERIES", "MSG_TERMINATED"].map(|kind| format!("{SUBJECT}.{kind}.{stream}.>"));
    streams.iter().flat_map(of_stream).collect()
}
