//! Converts the records in key-value buckets: checkpoints, claims and the partitions of groups.
use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use convoke_nats::async_nats::{HeaderMap, jetstream::message::StreamMessage};
use futures_util::future::try_join_all;
use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use super::{
    ForeignIds, Namespace, NodePositions,
    server::{Stream, TTL, header},
};
use crate::{CommandFailure, migrate::progress::Progress};

/// The version, writer and replaced revision that precede a checkpoint.
const CHECKPOINT_HEAD_BYTES: usize = 1 + 16 + 8;
/// The beginning of a claim whose handler is running: an array of nine, version 1, state 0.
const RUNNING_CLAIM: [u8; 3] = [0x99, 1, 0];

/// Copies `_MARKS` to `_INBOX`.
pub(super) async fn copy_checkpoints(
    namespace: &Namespace,
    positions: &NodePositions,
    progress: &mut Progress,
) -> Result<(), CommandFailure> {
    let Some(marks) = namespace.bucket("MARKS").await? else { return Ok(()) };
    progress.step("NATS: copy checkpoints");
    let (server, mut config) = (&namespace.server, marks.config.clone());
    config["subjects"] = json!([namespace.record("INBOX", ">")]);
    config["allow_msg_ttl"] = true.into();
    server.create(&namespace.bucket_name("INBOX"), config).await?;
    let (prefix, mut pages) = (namespace.record("MARKS", ""), server.pages(&marks, ">"));
    while let Some(page) = pages.next().await? {
        let copies = page.iter().filter(|mark| !mark.payload.is_empty()).filter_map(|mark| {
            let name = mark.subject.strip_prefix(&prefix)?;
            let extended = mark.payload.split_at_checked(CHECKPOINT_HEAD_BYTES).and_then(|(head, record)| {
                Some([head, &positions.added_to(&name.replace('/', ":"), record)?[..]].concat())
            });
            let payload = extended.map_or_else(|| mark.payload.clone(), Bytes::from);
            Some(server.put_new(namespace.record("INBOX", name), HeaderMap::new(), payload))
        });
        progress.advance(try_join_all(copies).await?.len() as u64);
    }
    Ok(())
}

/// Copies the claims under UUID keys to their shorter names. Other claims keep their names.
pub(super) async fn copy_claims(
    namespace: &Namespace,
    foreign: &ForeignIds<'_>,
    progress: &mut Progress,
) -> Result<(), CommandFailure> {
    let Some(claims) = namespace.bucket("CLAIMS").await? else { return Ok(()) };
    progress.step("NATS: copy claims under UUID keys");
    let (mut pages, mut has_running) = (namespace.server.pages(&claims, ">"), false);
    while let Some(page) = pages.next().await? {
        has_running |= page.iter().any(|claim| claim.payload.starts_with(&RUNNING_CLAIM));
        let copies = page
            .iter()
            .filter_map(|claim| Some(copy_claim(namespace, &claims, claim, uuid_key(claim)?, foreign)));
        progress.advance(try_join_all(copies).await?.len() as u64);
    }
    if has_running {
        progress.warn(
            "handlers were running when their nodes stopped; they run again, and any messages that they had already \
             published are published again under new IDs",
        );
    }
    Ok(())
}

async fn copy_claim(
    namespace: &Namespace,
    claims: &Stream,
    claim: &StreamMessage,
    (scope, key): (&str, Uuid),
    foreign: &ForeignIds<'_>,
) -> Result<(), CommandFailure> {
    let mut headers = HeaderMap::new();
    if let Some(seconds) = header(claim, TTL).and_then(|seconds| seconds.parse().ok()) {
        let Some(left) = claims.seconds_left(claim, Duration::from_secs(seconds)) else { return Ok(()) };
        headers.insert(TTL, left.to_string());
    }
    // Dead letters and parked messages keep the old ID of a foreign message, so both IDs need the claim.
    for key in [key].into_iter().chain(foreign.current(key).await?) {
        let subject = format!("{scope}.={}", URL_SAFE_NO_PAD.encode(key));
        namespace.server.put_new(subject, headers.clone(), claim.payload.clone()).await?;
    }
    Ok(())
}

/// The scope and key of a claim whose name ends in the text of a UUID. Other spellings of a UUID are ordinary keys.
fn uuid_key(claim: &StreamMessage) -> Option<(&str, Uuid)> {
    let (scope, encoded) = claim.subject.rsplit_once('.').filter(|_| !claim.payload.is_empty())?;
    let text = URL_SAFE_NO_PAD.decode(encoded).ok()?;
    let key = Uuid::try_parse_ascii(&text).ok()?;
    (key.to_string().as_bytes() == text).then_some((scope, key))
}

/// Copies each `lanes.*` record to `partitions.*`, without its owners, which have all stopped.
pub(super) async fn copy_groups(
    namespace: &Namespace,
    progress: &mut Progress,
) -> Result<(), CommandFailure> {
    #[derive(Deserialize)]
    struct Lanes {
        names: Vec<String>,
        spans: Vec<Span>,
    }
    #[derive(Deserialize)]
    struct Span {
        epoch: u64,
    }
    let Some(nodes) = namespace.bucket("NODES").await? else { return Ok(()) };
    progress.step("NATS: copy the partition records of groups");
    let prefix = namespace.record("NODES", "lanes.");
    let mut pages = namespace.server.pages(&nodes, format!("{prefix}>"));
    while let Some(page) = pages.next().await? {
        for record in page.iter().filter(|record| !record.payload.is_empty()) {
            let group = record.subject.strip_prefix(&prefix).unwrap_or_default();
            let Ok(Lanes { names, spans }) = serde_json::from_slice(&record.payload) else {
                progress.warn(format!(
                    "failed to decode the record of the group {group}; its nodes write a new one, and keep their positions"
                ));
                continue;
            };
            let range = |span: &Span| json!({ "owner": null, "generation": span.epoch, "next": null });
            let content = json!({ "names": names, "ranges": spans.iter().map(range).collect::<Vec<_>>() });
            let subject = namespace.record("NODES", &format!("partitions.{group}"));
            namespace.server.put_new(subject, HeaderMap::new(), content.to_string().into()).await?;
            progress.advance(1);
        }
    }
    Ok(())
}

pub(super) async fn remove_old(namespace: &Namespace, progress: &mut Progress) -> Result<(), CommandFailure> {
    let server = &namespace.server;
    if let Some(claims) = namespace.bucket("CLAIMS").await? {
        // The bucket denies deletes, and a purge of one subject is slow. An empty record that expires replaces the claim.
        let mut expiring = HeaderMap::new();
        expiring.insert(TTL, "1");
        let mut pages = server.pages(&claims, ">");
        while let Some(page) = pages.next().await? {
            let old = page.iter().filter(|claim| uuid_key(claim).is_some());
            let removals =
                old.map(|claim| server.publish(claim.subject.to_string(), expiring.clone(), Bytes::new()));
            progress.advance(try_join_all(removals).await?.len() as u64);
        }
    }
    let lanes = json!({ "filter": namespace.record("NODES", "lanes.>") });
    server.remove(&format!("STREAM.PURGE.{}", namespace.bucket_name("NODES")), &lanes).await?;
    server.remove(&format!("STREAM.DELETE.{}", namespace.bucket_name("MARKS")), &json!({})).await
}
