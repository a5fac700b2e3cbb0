//! What you would write without Convoke: an idempotency table, an outbox table and a relay to JetStream.
//!
//! Unlike Convoke, it does not keep the order of a key's events across transactions, and counts no attempts.

use std::{sync::Arc, time::Duration};

use async_nats::{
    HeaderMap,
    header::NATS_MESSAGE_ID,
    jetstream::{Context, stream},
};
use convoke::sql::sqlx::{self, PgPool, raw_sql};
use convoke_bench_driver::{Caller, Echo};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use uuid::Uuid;

use super::{INSERT_ORDER, relayed::pool};
use crate::{
    BoxError,
    message::{Placed, decode, encode},
};

const TABLES: &str = "
    CREATE TABLE requests (key TEXT PRIMARY KEY, reply BYTEA, expires TIMESTAMPTZ NOT NULL);
    CREATE INDEX requests_by_expiry ON requests (expires);
    CREATE TABLE outbox (place BIGSERIAL PRIMARY KEY, id TEXT NOT NULL, subject TEXT NOT NULL, payload BYTEA NOT NULL)";
const CLAIM: &str =
    "INSERT INTO requests (key, expires) VALUES ($1, now() + interval '1 day') ON CONFLICT DO NOTHING";
const STAGE: &str = "INSERT INTO outbox (id, subject, payload) VALUES ($1, $2, $3)";
const TAKE: &str =
    "SELECT place, id, subject, payload FROM outbox ORDER BY place LIMIT 256 FOR UPDATE SKIP LOCKED";
/// The relay's pause when the outbox is empty.
const POLL: Duration = Duration::from_millis(10);
const EXPIRE_EVERY: Duration = Duration::from_secs(1);

/// A service that takes orders. Its relay stops when the last clone is dropped.
#[derive(Clone)]
pub(super) struct ByHand {
    pool: PgPool,
    _relay: Arc<JoinSet<()>>,
}

/// Creates the tables and the stream, and starts the relay, which has one connection.
pub(super) async fn start(url: &str, connections: u32, jetstream: Context) -> Result<ByHand, BoxError> {
    let (pool, own) = (pool(url, connections - 1).await?, pool(url, 1).await?);
    raw_sql(TABLES).execute(&pool).await?;
    let (name, subjects) = (ByHand::STREAM.to_owned(), vec!["orders.>".to_owned()]);
    jetstream.create_stream(stream::Config { name, subjects, ..Default::default() }).await?;
    let mut task = JoinSet::new();
    task.spawn(async move {
        if let Err(error) = relay(own, jetstream).await {
            eprintln!("the hand-written relay failed: {error}");
        }
    });
    Ok(ByHand { pool, _relay: Arc::new(task) })
}

impl ByHand {
    pub(super) const STREAM: &str = "ORDERS";

    /// The same service with another pool for its commands.
    pub(super) fn with_pool(&self, pool: PgPool) -> Self {
        Self { pool, ..self.clone() }
    }
}

impl Caller for ByHand {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        let (key, id) = (Uuid::now_v7().to_string(), Uuid::now_v7().to_string());
        let mut tx = self.pool.begin().await?;
        if sqlx::query(CLAIM).bind(&key).execute(&mut *tx).await?.rows_affected() == 0 {
            let stored = sqlx::query_scalar("SELECT reply FROM requests WHERE key = $1").bind(&key);
            let reply: Vec<u8> = stored.fetch_one(&mut *tx).await?;
            return Ok(decode::<Echo>(&reply)?.number);
        }
        sqlx::query(INSERT_ORDER).bind(&id).bind(i64::from(number)).execute(&mut *tx).await?;
        let event = encode(&Placed { number, text: text.clone() })?;
        let stage = sqlx::query(STAGE).bind(&id).bind(format!("orders.{}.placed", number % 64));
        stage.bind(&event[..]).execute(&mut *tx).await?;
        let reply = encode(&Echo { number, text })?;
        let complete = sqlx::query("UPDATE requests SET reply = $2 WHERE key = $1");
        complete.bind(&key).bind(&reply[..]).execute(&mut *tx).await?;
        tx.commit().await?;
        Ok(number)
    }
}

/// Publishes each batch without waiting between its events, and deletes it when all are acknowledged.
async fn relay(pool: PgPool, jetstream: Context) -> Result<(), BoxError> {
    let mut expired = Instant::now();
    loop {
        let mut tx = pool.begin().await?;
        let rows: Vec<(i64, String, String, Vec<u8>)> = sqlx::query_as(TAKE).fetch_all(&mut *tx).await?;
        let (mut places, mut acknowledgements) = (Vec::new(), Vec::new());
        for (place, id, subject, payload) in rows {
            let mut headers = HeaderMap::new();
            headers.insert(NATS_MESSAGE_ID, id);
            acknowledgements.push(jetstream.publish_with_headers(subject, headers, payload.into()).await?);
            places.push(place);
        }
        for acknowledgement in acknowledgements {
            acknowledgement.await?;
        }
        if !places.is_empty() {
            sqlx::query("DELETE FROM outbox WHERE place = ANY($1)").bind(&places).execute(&mut *tx).await?;
        }
        tx.commit().await?;
        if expired.elapsed() >= EXPIRE_EVERY {
            sqlx::query("DELETE FROM requests WHERE expires < now()").execute(&pool).await?;
            expired = Instant::now();
        }
        if places.is_empty() {
            sleep(POLL).await;
        }
    }
}
