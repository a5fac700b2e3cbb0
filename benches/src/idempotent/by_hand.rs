//! All steps of an idempotent command of Convoke, written by hand. Unlike [`raw`](super::raw), it hashes the request, and runs in a task
//! of its own, which a caller that goes away does not cancel. On NATS its records also name their owner and expire.

use std::{sync::Arc, time::Duration};

use async_nats::jetstream::{self, kv, message::PublishMessage};
use bytes::Bytes;
use convoke_bench_driver::{Caller, Echo};
use tokio::time::timeout;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use super::raw::{LEASE_MS, OnRedis, RETENTION_MS};
use crate::{BoxError, message::encode};

const TIMEOUT: Duration = Duration::from_secs(5);
const COMMAND: &str = "bench.echo-once.v1";
/// The hash tags over which the records in Redis are spread.
const SLOTS: u128 = 64;

/// A store, and commands that run once by it.
#[derive(Clone)]
pub(super) enum ByHand {
    Redis(Arc<OnRedis>),
    Nats(Arc<jetstream::Context>),
}

/// The claim of one run.
struct RunClaim {
    message_id: Uuid,
    owner: Uuid,
    fingerprint: u128,
}

impl ByHand {
    pub(super) async fn on_redis(url: String) -> Result<Self, BoxError> {
        Ok(Self::Redis(Arc::new(OnRedis::connect(url).await?)))
    }

    pub(super) async fn on_nats(url: String) -> Result<Self, BoxError> {
        let context = jetstream::new(async_nats::connect(url).await?);
        let (bucket, limit_markers) = ("BY_HAND_CLAIMS".to_owned(), Some(Duration::from_secs(1)));
        context.create_key_value(kv::Config { bucket, limit_markers, ..Default::default() }).await?;
        Ok(Self::Nats(Arc::new(context)))
    }

    async fn run(self, echo: Echo) -> Result<u32, BoxError> {
        let fingerprint = xxh3_128(&encode(&echo)?);
        let claim = RunClaim { message_id: Uuid::now_v7(), owner: Uuid::now_v7(), fingerprint };
        match self {
            Self::Redis(redis) => claim.run_on_redis(&redis, &echo).await?,
            Self::Nats(nats) => {
                let revision = claim.write_to_nats(&nats, 0, Bytes::new()).await?;
                claim.write_to_nats(&nats, revision, encode(&echo)?).await?;
            }
        }
        Ok(echo.number)
    }
}

impl Caller for ByHand {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        timeout(TIMEOUT, tokio::spawn(self.clone().run(Echo { number, text }))).await??
    }
}

impl RunClaim {
    /// The connection of redis-rs gives each call a deadline.
    async fn run_on_redis(&self, redis: &OnRedis, echo: &Echo) -> Result<(), BoxError> {
        let Self { message_id, owner, fingerprint } = self;
        let (mut connection, slot) = (redis.connection.clone(), message_id.as_u128() % SLOTS);
        let record = format!("by-hand:{{{slot}}}:claim:by-hand:{COMMAND}:{message_id}");
        let mut claim = redis.claim.key(&record);
        claim.key(format!("by-hand:{{{slot}}}:fence")).arg(owner.to_string()).arg(message_id.to_string());
        claim.arg(format!("{fingerprint:032x}")).arg(LEASE_MS).arg(RETENTION_MS);
        let (_, fence, _, _): (String, u64, String, u64) = claim.invoke_async(&mut connection).await?;
        let mut complete = redis.complete.key(&record);
        complete.arg(format!("{owner} {fence}")).arg("replied").arg(&encode(echo)?[..]).arg(RETENTION_MS);
        complete.arg("by-hand:changed").arg(message_id.as_u64_pair().1);
        let is_stored: bool = complete.invoke_async(&mut connection).await?;
        if is_stored { Ok(()) } else { Err("the claim was lost".into()) }
    }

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
