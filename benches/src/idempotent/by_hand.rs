//! All steps of an idempotent command of Convoke on NATS, written by hand. Unlike [`raw`](super::raw), it hashes the request, and runs in a task
//! of its own, which a caller that goes away does not cancel. Its records also name their owner and expire.

use std::{sync::Arc, time::Duration};

use async_nats::jetstream::{self, kv, message::PublishMessage};
use bytes::Bytes;
use convoke_bench_driver::{Caller, Echo};
use tokio::time::timeout;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use super::raw::{LEASE_MS, RETENTION_MS};
use crate::{BoxError, message::encode};

const TIMEOUT: Duration = Duration::from_secs(5);
const COMMAND: &str = "bench.echo-once.v1";

/// A store, and commands that run once by it.
#[derive(Clone)]
pub(super) struct ByHand(Arc<jetstream::Context>);

/// The claim of one run.
struct RunClaim {
    message_id: Uuid,
    owner: Uuid,
    fingerprint: u128,
}

impl ByHand {
    pub(super) async fn on_nats(url: String) -> Result<Self, BoxError> {
        let context = jetstream::new(async_nats::connect(url).await?);
        let (bucket, limit_markers) = ("BY_HAND_CLAIMS".to_owned(), Some(Duration::from_secs(1)));
        context.create_key_value(kv::Config { bucket, limit_markers, ..Default::default() }).await?;
        Ok(Self(Arc::new(context)))
    }

    async fn run(self, echo: Echo) -> Result<u32, BoxError> {
        let fingerprint = xxh3_128(&encode(&echo)?);
        let claim = RunClaim { message_id: Uuid::now_v7(), owner: Uuid::now_v7(), fingerprint };
        let revision = claim.write_to_nats(&self.0, 0, Bytes::new()).await?;
        claim.write_to_nats(&self.0, revision, encode(&echo)?).await?;
        Ok(echo.number)
    }
}

impl Caller for ByHand {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        timeout(TIMEOUT, tokio::spawn(self.clone().run(Echo { number, text }))).await??
    }
}

impl RunClaim {
    /// Writes the record if it has this revision, and returns the new one. The context gives each call a deadline.
    async fn write_to_nats(
        &self,
        nats: &jetstream::Context,
        revision: u64,
        answer: Bytes,
    ) -> Result<u64, BoxError> {
        let Self { message_id, owner, fingerprint } = self;
        let record = PublishMessage::build()
            .payload(encode(&(owner, revision, message_id, fingerprint, LEASE_MS, answer))?)
            .expected_last_subject_sequence(revision)
            .ttl(Duration::from_millis(RETENTION_MS));
        let subject = format!("$KV.BY_HAND_CLAIMS.by-hand/{COMMAND}.{message_id}");
        Ok(nats.send_publish(subject, record).await?.await?.sequence)
    }
}
