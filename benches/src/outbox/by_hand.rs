//! The same steps without Convoke, with its scripts for the outbox: claim the key, commit the outcome with the event to one of the
//! slots, publish and settle under the slot's lease, record that the event was handled, acknowledge it.
//!
//! It does less than Convoke: it has no envelopes, deadlines, retries or sweeps, and its checkpoint is a plain `SET`.

use std::{sync::Arc, time::Duration};

use async_nats::{
    HeaderMap,
    jetstream::{self, Context, consumer::pull, stream},
};
use bytes::Bytes;
use convoke_bench_driver::Caller;
use futures_util::{TryStreamExt, future::try_join_all};
use redis::{AsyncCommands, Script, Value, aio::MultiplexedConnection, from_redis_value_ref};
use uuid::Uuid;

use super::{BEGUN, Latencies};
use crate::{
    BoxError,
    message::{decode, encode},
    redis_scripts,
};

const STREAM: &str = "by-hand";
/// Events that are handled at a time.
const CONCURRENCY: usize = 64;
// The defaults of Convoke.
const SLOTS: u128 = 64;
const LEASE_MS: u64 = 4_000;
const RETENTION_MS: u64 = 24 * 3_600_000;
const ROWS_MAX: u64 = 100_000;
const BATCH_MAX: u64 = 128;
const BATCH_BYTES_MAX: u64 = 1024 * 1024;
/// The name of the only relay.
const RELAY: &str = "by-hand";
/// The values that come before the rows in the answer of `outbox_settle.lua`.
const SLOT_STATE_VALUES: usize = 4;

/// An event in the outbox.
struct OutboxRow {
    place: String,
    id: String,
    event: Bytes,
}

impl OutboxRow {
    fn read([place, id, event]: &[Value; 3]) -> Result<Self, BoxError> {
        let event = from_redis_value_ref::<Vec<u8>>(event)?.into();
        Ok(Self { place: from_redis_value_ref(place)?, id: from_redis_value_ref(id)?, event })
    }
}

#[derive(Clone)]
pub(super) struct Commands {
    redis: MultiplexedConnection,
    context: Arc<Context>,
    commit: Arc<Script>,
    settle: Arc<Script>,
}

impl Commands {
    /// With a consumer in a task of its own.
    pub(super) async fn start(nats: String, redis: String, latencies: Latencies) -> Result<Self, BoxError> {
        let context = jetstream::new(async_nats::connect(&nats).await?);
        let subjects = vec![format!("{STREAM}.>")];
        context
            .create_stream(stream::Config { name: STREAM.to_owned(), subjects, ..Default::default() })
            .await?;
        let redis = redis::Client::open(redis)?;
        let consumer = async_nats::connect(nats).await?;
        tokio::spawn(consume(consumer, redis.get_multiplexed_async_connection().await?, latencies));
        let redis = redis.get_multiplexed_async_connection().await?;
        Ok(Self {
            redis,
            context: Arc::new(context),
            commit: Arc::new(redis_scripts::commit()),
            settle: Arc::new(redis_scripts::outbox_settle()),
        })
    }

    /// Publishes the first row of a slot, and then those that were committed behind it, until the slot is empty.
    async fn relay(mut self, slot_keys: [String; 3], fence: u64, first: OutboxRow) -> Result<(), BoxError> {
        let mut rows = vec![first];
        while !rows.is_empty() {
            try_join_all(rows.iter().map(|row| self.publish(row))).await?;
            let mut settle = self.settle.key(&slot_keys[..]);
            settle.arg((RELAY, fence, LEASE_MS, BATCH_MAX, BATCH_BYTES_MAX, rows.len()));
            for row in &rows {
                settle.arg((&row.place, ""));
            }
            let answer: Vec<Value> = settle.invoke_async(&mut self.redis).await?;
            let (next, _) = answer[SLOT_STATE_VALUES..].as_chunks();
            rows = next.iter().map(OutboxRow::read).collect::<Result<_, _>>()?;
        }
        Ok(())
    }

    async fn publish(&self, row: &OutboxRow) -> Result<(), BoxError> {
        let mut headers = HeaderMap::new();
        headers.insert("Nats-Msg-Id", &*row.id);
        self.context
            .publish_with_headers(format!("{STREAM}.committed"), headers, row.event.clone())
            .await?
            .await?;
        Ok(())
    }
}

impl Caller for Commands {
    async fn call(&self, number: u32, _text: String) -> Result<u32, BoxError> {
        let (mut redis, command_id) = (self.redis.clone(), Uuid::now_v7());
        let (record, holder) = (format!("by-hand:{command_id}"), format!("{command_id} 1"));
        let running = format!("running {holder} 1 {number:032x} {command_id} {RETENTION_MS} 0 ");
        redis::cmd("SET").arg((&record, running, "NX", "PX", RETENTION_MS)).exec_async(&mut redis).await?;

        let (id, event) = (Uuid::now_v7().to_string(), encode(&BEGUN.elapsed())?);
        let slot = command_id.as_u128() % SLOTS;
        let slot_keys = ["rows", "lease", "set-aside"].map(|name| format!("by-hand:{slot}:{name}"));
        let mut commit = self.commit.key(&record);
        commit.key(&slot_keys[..2]).arg(("claim", holder, "replied", number, RETENTION_MS, "", ""));
        let (slots, rows, writes) = (1, 1, 0);
        commit.arg((RELAY, LEASE_MS, ROWS_MAX, slots, rows, &id, &event[..], writes));
        let answer: Vec<Value> = commit.invoke_async(&mut redis).await?;
        // Only the commit that has to relay the slot is told the row's place.
        if let [_state, _version, _waiting, _relay, fence, place] = &answer[..] {
            let (fence, place) = (from_redis_value_ref(fence)?, from_redis_value_ref(place)?);
            tokio::spawn(self.clone().relay(slot_keys, fence, OutboxRow { place, id, event }));
        }
        Ok(number)
    }
}

async fn consume(
    client: async_nats::Client,
    redis: MultiplexedConnection,
    latencies: Latencies,
) -> Result<(), BoxError> {
    let config = pull::Config { durable_name: Some("stock".to_owned()), ..Default::default() };
    let consumer = jetstream::new(client).create_consumer_on_stream(config, STREAM).await?;
    let events = consumer.messages().await?;
    let handled = events.map_err(BoxError::from).try_for_each_concurrent(CONCURRENCY, |message| {
        let (latencies, mut redis) = (Arc::clone(&latencies), redis.clone());
        async move {
            super::count(&latencies, decode::<Duration>(&message.payload)?);
            let _: () = redis.set("by-hand:handled", message.info()?.stream_sequence).await?;
            message.ack().await
        }
    });
    handled.await
}
