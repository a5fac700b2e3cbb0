use std::{
    fmt, io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use convoke_core::{backend::store::StoreError, health::Severity};
use sqlx::{Pool, Transaction, pool::PoolConnection};
use tokio::time::timeout;
use tracing::warn;

use crate::{
    Error, ErrorKind,
    check::{SCHEMA_VERSION, examine, stored_version},
    cleanup::remove_expired,
    database::{Durability, SqlDatabase, SqlValue, StorePools, StoredRow, fetch},
    error::{ErrorCause, cause, store_error},
    group_commit::OutcomeQueue,
    statement::Statement,
};

/// The longest time that a transaction of the stores stands idle between two statements.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(5);

static SCHEMA: Statement = Statement::new(include_str!("schema.sql"));

/// Idempotency, inbox and outbox stores in your service's database. Cloning is cheap and shares the
/// connections.
pub struct Stores<D: SqlDatabase> {
    pub(crate) inner: Arc<SqlStoresInner<D>>,
}

pub(crate) struct SqlStoresInner<D: SqlDatabase> {
    pub(crate) pools: StorePools<D>,
    pub(crate) outcome_queue: OutcomeQueue,
    /// True if the database was found to be one that nodes can work with.
    checked: AtomicBool,
}

impl<D: SqlDatabase> Stores<D> {
    /// Creates Convoke's tables if they are missing. Several nodes can call it concurrently.
    ///
    /// If you manage migrations yourself, apply [`schema`](Self::schema) instead.
    ///
    /// # Errors
    /// Returns an error if the database is unreachable or denies permission to create tables.
    pub async fn migrate(pool: &Pool<D>) -> Result<(), Error> {
        let failed = |error| Error::of("failed to create Convoke's tables", error);
        let mut connection = pool.acquire().await.map_err(failed)?;
        // Making them again would lock them for a moment, and wait for each transaction that has written to them.
        match stored_version::<D>(&mut connection).await.map_err(failed)? {
            Some(SCHEMA_VERSION) => Ok(()),
            _ => D::execute(&mut connection, Self::schema()).await.map_err(failed),
        }
    }

    /// Returns the SQL statements that create the tables.
    #[must_use]
    pub fn schema() -> &'static str {
        SCHEMA.text(&D::DIALECT).trim_start()
    }

    /// Creates stores in this pool's database. This succeeds even if the database is unreachable, and the
    /// node's health then reports the outage.
    ///
    /// On Postgres, the stores open up to 22 additional connections, so that they keep working if handlers
    /// exhaust your pool.
    ///
    /// # Errors
    /// Returns an error if the tables are missing or belong to a different version, or if the database
    /// permanently rejects the connection.
    pub async fn connect(pool: &Pool<D>) -> Result<Self, Error> {
        let pools = D::pools(pool);
        let outcome_queue = OutcomeQueue::start(pools.outcomes.clone());
        let stores = Self {
            inner: Arc::new(SqlStoresInner { pools, outcome_queue, checked: AtomicBool::new(false) }),
        };
        match stores.vet().await {
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                warn!(%error, "failed to reach the database; retrying");
            }
            vetted => vetted?,
        }
        tokio::spawn(remove_expired(Arc::downgrade(&stores.inner)));
        Ok(stores)
    }

    /// Checks the database until it was found good once.
    pub(crate) async fn vet(&self) -> Result<(), Error> {
        if self.inner.checked.load(Ordering::Acquire) {
            return Ok(());
        }
        let findings = examine(&self.inner.pools.statements).await?;
        if let Some(error) = findings.iter().find(|finding| finding.is_error()) {
            return Err(Error::unprepared(error.to_string()));
        }
        for warning in findings.iter().filter(|finding| finding.severity == Severity::Warning) {
            warn!("{warning}");
        }
        self.inner.checked.store(true, Ordering::Release);
        Ok(())
    }

    /// Runs a statement that changes nothing.
    pub(crate) async fn read(
        &self,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, sqlx::Error> {
        answer(&self.inner.pools.statements, statement.text(&D::DIALECT), values).await
    }

    /// Runs one statement about claims and leases, which waits for no disk.
    pub(crate) async fn write(
        &self,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, StoreError> {
        self.write_with(Durability::Async, statement, values).await
    }

    /// Stores an outcome that no batch has stored. Outcomes have their own connections: they wait for the disk, and must
    /// neither hold up the renewal of leases nor queue behind new claims.
    pub(crate) async fn write_outcome(
        &self,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, StoreError> {
        if D::DIALECT.unsynced.is_none() {
            // SQLite sets durability per transaction, so the statement needs one.
            return self.write_with(Durability::Synced, statement, values).await;
        }
        answer(&self.inner.pools.outcomes, statement.text(&D::DIALECT), values).await.map_err(store_error)
    }

    /// Runs one statement in a transaction of its own.
    pub(crate) async fn write_with(
        &self,
        durability: Durability,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, StoreError> {
        if let Some(unsynced) = statement.unsynced_text(&D::DIALECT) {
            let text = match durability {
                Durability::Synced => statement.text(&D::DIALECT),
                Durability::Async => unsynced,
            };
            return answer(&self.inner.pools.statements, text, values).await.map_err(store_error);
        }
        let written = within::<D, _>(async {
            let mut transaction = self.begin_writing(durability).await?;
            let rows = fetch::<D>(&mut transaction, statement, values).await?;
            transaction.commit().await?;
            Ok(rows)
        });
        written.await.map_err(store_error)
    }

    /// Begins a transaction of the stores' own.
    pub(crate) async fn begin_writing(
        &self,
        durability: Durability,
    ) -> Result<Transaction<'static, D>, sqlx::Error> {
        within::<D, _>(D::begin(&self.inner.pools.transactions, durability, IDLE_MAX)).await
    }
}

/// Runs one statement.
async fn answer<D: SqlDatabase>(
    pool: &Pool<D>,
    sql: &'static str,
    values: &[SqlValue<'_>],
) -> Result<Vec<StoredRow>, sqlx::Error> {
    within::<D, _>(async {
        let mut call = DatabaseCall::acquire(pool).await?;
        let answered = D::fetch(&mut call.connection, sql, values).await;
        call.release(answered)
    })
    .await
}

/// A connection that is closed when its call gets no answer: it may carry nothing any more, or lead to a replica. The pool would
/// wait for it for as long as the system believes in it.
pub(crate) struct DatabaseCall<D: SqlDatabase> {
    pub(crate) connection: PoolConnection<D>,
    pub(crate) has_answered: bool,
}

impl<D: SqlDatabase> DatabaseCall<D> {
    pub(crate) async fn acquire(pool: &Pool<D>) -> Result<Self, sqlx::Error> {
        // The future of `acquire` has many kilobytes, which each future around it would hold and copy.
        Ok(Self { connection: Box::pin(pool.acquire()).await?, has_answered: false })
    }

    /// Passes on the result of the call, and keeps the connection unless the database was unavailable.
    pub(crate) fn release<T>(mut self, result: Result<T, sqlx::Error>) -> Result<T, sqlx::Error> {
        self.has_answered = !result.as_ref().is_err_and(|error| cause(error) == ErrorCause::Unavailable);
        result
    }
}

impl<D: SqlDatabase> Drop for DatabaseCall<D> {
    fn drop(&mut self) {
        if !self.has_answered {
            self.connection.close_on_drop();
        }
    }
}

/// Waits for the database no longer than it may take.
pub(crate) async fn within<D: SqlDatabase, T>(
    answer: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, sqlx::Error> {
    timeout(D::ANSWER_TIMEOUT, answer).await.unwrap_or_else(|_| {
        Err(sqlx::Error::Io(io::Error::new(io::ErrorKind::TimedOut, "the database is not responding")))
    })
}

impl<D: SqlDatabase> Clone for Stores<D> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner) }
    }
}

impl<D: SqlDatabase> From<Stores<D>> for convoke_core::Stores {
    fn from(stores: Stores<D>) -> Self {
        Self::with_outbox(stores)
    }
}

impl<D: SqlDatabase> fmt::Debug for Stores<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stores").field("database", &D::LABEL).finish_non_exhaustive()
    }
}
