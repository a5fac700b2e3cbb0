//! The dialect, connections and checks of SQLite.
use sqlx::{
    Sqlite, SqliteConnection, query_scalar,
    sqlite::{SqliteJournalMode, SqlitePoolOptions},
};

use super::*;
use crate::{claims::complete, commit::StoredRecord, stores::IDLE_MAX};

impl SqlDatabase for Sqlite {
    const DIALECT: Dialect = Dialect {
        index: 1,
        now: "CAST(unixepoch('subsec') * 1000 AS INTEGER)",
        bytes: "BLOB",
        numbers: "SELECT value FROM json_each($3)",
        schema_lock: "",
        skip_locked: "",
        unsynced: None,
    };
    const LABEL: &'static str = "sqlite";
    /// The timeout is long because calls queue for the only writer.
    const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
    const ONE_WRITER: bool = true;
    const SHARED: bool = false;
    const WRITES_IN_WITH: bool = false;

    /// One connection writes: SQLite has one writer at a time, and a queue here is fairer than its own waiting.
    fn pools(pool: &Pool<Self>) -> StorePools<Self> {
        let options = (*pool.connect_options()).clone();
        let options = options.journal_mode(SqliteJournalMode::Wal);
        let writing = SqlitePoolOptions::new()
            .max_connections(1)
            .acquire_timeout(ACQUIRE_TIMEOUT)
            .connect_lazy_with(options);
        StorePools {
            handlers: writing.clone(),
            transactions: writing.clone(),
            outcomes: writing,
            statements: pool.clone(),
        }
    }

    fn examine(connection: &mut SqliteConnection) -> BoxFuture<'_, Result<Vec<Finding>, sqlx::Error>> {
        Box::pin(async {
            let version: String = query_scalar("SELECT sqlite_version()").fetch_one(connection).await?;
            Ok(vec![Finding::fine(Self::LABEL, format!("version {version}"))])
        })
    }

    fn begin(
        pool: &Pool<Self>,
        durability: Durability,
        _idle_max: Duration, // SQLite knows when a process has gone
    ) -> BoxFuture<'_, Result<Transaction<'static, Self>, sqlx::Error>> {
        Box::pin(pool.begin_with(match durability {
            Durability::Synced => "PRAGMA synchronous = FULL; BEGIN IMMEDIATE",
            Durability::Async => "PRAGMA synchronous = NORMAL; BEGIN IMMEDIATE",
        }))
    }

    fn store_outcomes<'a>(
        pool: &'a Pool<Self>,
        outcomes: &'a [BatchedOutcome],
    ) -> BoxFuture<'a, Result<Vec<usize>, sqlx::Error>> {
        Box::pin(async move {
            let mut transaction = Self::begin(pool, Durability::Synced, IDLE_MAX).await?;
            let mut stored = Vec::new();
            for (index, BatchedOutcome { key, holder, outcome, retention }) in outcomes.iter().enumerate() {
                let record = complete::<Self>(&mut transaction, key, *holder, outcome, *retention).await?;
                if matches!(record, StoredRecord::Now(_)) {
                    stored.push(index);
                }
            }
            transaction.commit().await?;
            Ok(stored)
        })
    }

    fetching!();
}
