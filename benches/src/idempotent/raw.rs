use std::path::PathBuf;

use async_nats::jetstream::{self, kv};
use convoke::sql::sqlx::{
    self, PgPool, SqlitePool,
    postgres::PgPoolOptions,
    raw_sql,
    sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions, SqliteSynchronous},
};
use convoke_bench_driver::{Caller, Echo};
use redis::{Script, aio::MultiplexedConnection};
use uuid::Uuid;

use crate::{BoxError, message::encode, redis_scripts};

pub(super) const LEASE_MS: u64 = 30_000;
pub(super) const RETENTION_MS: u64 = 24 * 3_600_000;
const OUTCOMES: &str = "CREATE TABLE outcomes (id TEXT PRIMARY KEY, answer BYTEA)";
const CLAIM: &str = "INSERT INTO outcomes (id) VALUES ($1) ON CONFLICT DO NOTHING";
const COMPLETE: &str = "UPDATE outcomes SET answer = $2 WHERE id = $1";
/// As many as Convoke has for its claims and outcomes.
const CONNECTIONS: u32 = 14;

/// The two scripts with which Convoke claims a key and stores an outcome, called by redis-rs. Under load Convoke claims most new
/// keys without the first one.
#[derive(Clone)]
pub(super) struct OnRedis {
    connection: MultiplexedConnection,
    claim: Script,
    complete: Script,
}

impl OnRedis {
    pub(super) async fn connect(url: String) -> Result<Self, BoxError> {
        let connection = redis::Client::open(url)?.get_multiplexed_async_connection().await?;
        Ok(Self { connection, claim: redis_scripts::claim(), complete: redis_scripts::complete() })
    }
}

impl Caller for OnRedis {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        let mut connection = self.connection.clone();
        let id = Uuid::now_v7().to_string();
        let (record, fence_of) = (format!("raw:{id}"), "raw:fence");
        let mut claim = self.claim.key(&record);
        claim.key(fence_of).arg(&id).arg(&id).arg("0").arg(LEASE_MS).arg(RETENTION_MS);
        let (_, fence, _, _): (String, u64, String, u64) = claim.invoke_async(&mut connection).await?;
        let answer = encode(&Echo { number, text })?;
        let mut complete = self.complete.key(&record);
        complete
            .arg(format!("{id} {fence}"))
            .arg("replied")
            .arg(&answer[..])
            .arg(RETENTION_MS)
            .arg("raw")
            .arg("");
        let _: u64 = complete.invoke_async(&mut connection).await?;
        Ok(number)
    }
}

/// A key-value bucket: a record is created, then replaced if it is still the same.
#[derive(Clone)]
pub(super) struct OnNats(kv::Store);

impl OnNats {
    pub(super) async fn connect(url: String) -> Result<Self, BoxError> {
        let context = jetstream::new(async_nats::connect(url).await?);
        Ok(Self(
            context.create_key_value(kv::Config { bucket: "raw".to_owned(), ..Default::default() }).await?,
        ))
    }
}

impl Caller for OnNats {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        let id = Uuid::now_v7().to_string();
        let revision = self.0.create(&id, "running".into()).await?;
        self.0.update(&id, encode(&Echo { number, text })?, revision).await?;
        Ok(number)
    }
}

/// A row that is inserted, and updated with the outcome.
#[derive(Clone)]
pub(super) struct OnPostgres(PgPool);

impl OnPostgres {
    pub(super) async fn connect(url: String) -> Result<Self, BoxError> {
        let pool = PgPoolOptions::new().max_connections(CONNECTIONS).connect(&url).await?;
        raw_sql(OUTCOMES).execute(&pool).await?;
        Ok(Self(pool))
    }
}

impl Caller for OnPostgres {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        let id = Uuid::now_v7().to_string();
        sqlx::query(CLAIM).bind(&id).execute(&self.0).await?;
        let answer = encode(&Echo { number, text })?;
        sqlx::query(COMPLETE).bind(&id).bind(&answer[..]).execute(&self.0).await?;
        Ok(number)
    }
}

/// The same on SQLite, with each transaction on the disk.
#[derive(Clone)]
pub(super) struct OnSqlite(SqlitePool);

impl OnSqlite {
    pub(super) async fn open(file: PathBuf) -> Result<Self, BoxError> {
        let options = SqliteConnectOptions::new().filename(file).create_if_missing(true);
        let options = options.journal_mode(SqliteJournalMode::Wal).synchronous(SqliteSynchronous::Full);
        // More of them would wait for each other: SQLite has one writer.
        let pool = SqlitePoolOptions::new().max_connections(1).connect_with(options).await?;
        raw_sql(OUTCOMES).execute(&pool).await?;
        Ok(Self(pool))
    }
}

impl Caller for OnSqlite {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        let id = Uuid::now_v7().to_string();
        sqlx::query(CLAIM).bind(&id).execute(&self.0).await?;
        let answer = encode(&Echo { number, text })?;
        sqlx::query(COMPLETE).bind(&id).bind(&answer[..]).execute(&self.0).await?;
        Ok(number)
    }
}
