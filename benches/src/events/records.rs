//! Ways in which a group can record its events in a NATS bucket, written by hand.
//!
//! Each does only the writes of a run in which nothing fails, so it shows what its design costs at least.

use std::time::Duration;

use async_nats::{
    HeaderMap,
    header::{
        NATS_BATCH_COMMIT, NATS_BATCH_COMMIT_FINAL, NATS_BATCH_ID, NATS_BATCH_SEQUENCE,
        NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, NATS_MESSAGE_TTL,
    },
    jetstream::{Context, stream},
};
use bytes::Bytes;
use uuid::Uuid;

use crate::{BoxError, message::encode};

const LEASE_MS: u64 = 4000;
const TTL_SECONDS: &str = "604800";

/// The records that a group writes for the events that arrive together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Design {
    /// A claim and an outcome per event, as Convoke writes them.
    Claims,
    /// The same records, in one atomic batch of claims and one of outcomes.
    BatchedClaims,
    /// A claim per event, and one checkpoint for their outcomes.
    ClaimsAndCheckpoint,
    /// One checkpoint, and no record per event.
    Checkpoint,
}

impl Design {
    pub(super) const ALL: [Self; 4] =
        [Self::Claims, Self::BatchedClaims, Self::ClaimsAndCheckpoint, Self::Checkpoint];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Claims => "a claim and an outcome per event, by hand",
            Self::BatchedClaims => "claims and outcomes in atomic batches, by hand",
            Self::ClaimsAndCheckpoint => "a claim per event and a checkpoint, by hand",
            Self::Checkpoint => "only a checkpoint, by hand",
        }
    }

    /// The name of its event stream.
    pub(super) fn stream(self) -> &'static str {
        match self {
            Self::Claims => "claims",
            Self::BatchedClaims => "batched-claims",
            Self::ClaimsAndCheckpoint => "claims-and-checkpoint",
            Self::Checkpoint => "checkpoint",
        }
    }

    /// A bucket with the settings of Convoke's claims.
    pub(super) fn bucket(self) -> stream::Config {
        stream::Config {
            name: format!("records-{}", self.stream()),
            subjects: vec![format!("records.{}.>", self.stream())],
            max_messages_per_subject: 1,
            discard: stream::DiscardPolicy::New,
            allow_rollup: true,
            allow_direct: true,
            allow_message_ttl: true,
            subject_delete_marker_ttl: Some(Duration::from_secs(1)),
            allow_atomic_publish: self == Self::BatchedClaims,
            ..Default::default()
        }
    }
}

/// The records of one node.
pub(super) struct NodeRecords {
    context: Context,
    design: Design,
    node: usize,
    checkpoint_revision: u64,
}

/// A record, with the revision that it replaces in its headers.
struct Write {
    subject: String,
    headers: HeaderMap,
    payload: Bytes,
}

impl NodeRecords {
    pub(super) fn new(context: Context, design: Design, node: usize) -> Self {
        Self { context, design, node, checkpoint_revision: 0 }
    }

    /// Runs `handle` between the writes for these events, which are given by ID and sequence number.
    pub(super) async fn around(
        &mut self,
        events: &[(Uuid, u64)],
        handle: impl FnOnce(),
    ) -> Result<(), BoxError> {
        let mut revisions = vec![0; events.len()];
        if self.design != Design::Checkpoint {
            revisions = self.write_each(events, &revisions).await?;
        }
        handle();
        match self.design {
            Design::Claims | Design::BatchedClaims => self.write_each(events, &revisions).await.map(drop),
            Design::ClaimsAndCheckpoint | Design::Checkpoint => self.write_checkpoint(events).await,
        }
    }

    /// Replaces the record of each event, and returns the new revisions.
    async fn write_each(&self, events: &[(Uuid, u64)], revisions: &[u64]) -> Result<Vec<u64>, BoxError> {
        let mut writes = Vec::with_capacity(events.len());
        for ((id, _), revision) in events.iter().zip(revisions) {
            let claim = encode(&(Uuid::now_v7(), revision, id, LEASE_MS))?;
            writes.push(self.write_of(&id.simple().to_string(), *revision, claim));
        }
        match self.design {
            Design::BatchedClaims => self.send_atomically(writes).await,
            _ => self.send(writes).await,
        }
    }

    async fn write_checkpoint(&mut self, events: &[(Uuid, u64)]) -> Result<(), BoxError> {
        let sequences: Vec<_> = events.iter().map(|(_, sequence)| sequence).collect();
        let write = self.write_of(&format!("n{}", self.node), self.checkpoint_revision, encode(&sequences)?);
        self.checkpoint_revision = self.send(vec![write]).await?[0];
        Ok(())
    }

    fn write_of(&self, key: &str, revision: u64, payload: Bytes) -> Write {
        let mut headers = HeaderMap::new();
        headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, revision.to_string());
        headers.insert(NATS_MESSAGE_TTL, TTL_SECONDS);
        Write { subject: format!("records.{}.{key}", self.design.stream()), headers, payload }
    }

    /// Sends all writes before it waits for the first reply.
    async fn send(&self, writes: Vec<Write>) -> Result<Vec<u64>, BoxError> {
        let mut replies = Vec::with_capacity(writes.len());
        for Write { subject, headers, payload } in writes {
            replies.push(self.context.publish_with_headers(subject, headers, payload).await?);
        }
        let mut revisions = Vec::with_capacity(replies.len());
        for reply in replies {
            revisions.push(reply.await?.sequence);
        }
        Ok(revisions)
    }

    /// Sends the writes as one batch. Only the last one gets a reply, and their revisions are consecutive.
    async fn send_atomically(&self, mut writes: Vec<Write>) -> Result<Vec<u64>, BoxError> {
        let (batch, count) = (Uuid::now_v7().to_string(), writes.len() as u64);
        for (write, number) in writes.iter_mut().zip(1_u64..) {
            write.headers.insert(NATS_BATCH_ID, batch.as_str());
            write.headers.insert(NATS_BATCH_SEQUENCE, number.to_string());
        }
        let Some(mut commit) = writes.pop() else { return Ok(Vec::new()) };
        commit.headers.insert(NATS_BATCH_COMMIT, NATS_BATCH_COMMIT_FINAL);
        let client = self.context.client();
        for Write { subject, headers, payload } in writes {
            client.publish_with_headers(subject, headers, payload).await?;
        }
        let last = self.send(vec![commit]).await?[0];
        Ok((last + 1 - count..=last).collect())
    }
}
