//! The connections of the stores, and the queues before them.
pub(crate) mod batch_queue;
mod common_pool;
pub(crate) mod connection;
pub(crate) mod lane;
mod probe;
pub(crate) mod shared_transaction;
mod shared_writes;
pub(crate) mod turns;

use std::sync::{Arc, OnceLock};

use convoke_core::backend::store::StoreError;
use sqlx::Pool;

use crate::{
    base::{config::Config, error::store_error, statement::Statement},
    database::{
        Durability, IDLE_MAX, SqlDatabase, SqlValue, StoredRow, check::Server, sqlite_file::SqliteFile,
    },
};
use connection::LaneConnection;
use lane::{Access, Lane, queue_deadline};
use probe::Probe;

/// The connections of the stores, by kind of work. On Postgres, no kind can use up the connections of another.
pub(crate) struct Lanes<D: SqlDatabase> {
    /// The application's pool.
    pub(crate) pool: Pool<D>,
    pub(crate) config: Config,
    /// Set once the database has passed its checks.
    pub(crate) server: Arc<OnceLock<Server>>,
    probe: Probe,
    /// The transactions of handlers.
    pub(crate) handlers: Lane<D>,
    /// The first choice for batches of projections. A handler that holds a connection may wait for one in a fresh query.
    pub(crate) batches: Lane<D>,
    /// Statements that change nothing.
    reads: Lane<D>,
    /// Claims, and the statements of the relay.
    pub(crate) statements: Lane<D>,
    /// The transactions of the stores.
    pub(crate) transactions: Lane<D>,
    /// Outcomes that are stored without messages.
    pub(crate) outcomes: Lane<D>,
    /// Renewals and releases of leases.
    pub(crate) renewals: Lane<D>,
    /// The health probe.
    health: Lane<D>,
}

impl<D: SqlDatabase> Lanes<D> {
    pub(crate) fn new(pool: &Pool<D>, config: Config) -> Self {
        let (server, shares) = (Arc::default(), D::shares(&config));
        // Without shares, one connection does all the writing, and the application's pool serves the reads.
        let writer = shares.is_none().then(|| Lane::beside(pool, 1, &server));
        let own = |connections| writer.clone().unwrap_or_else(|| Lane::beside(pool, connections, &server));
        let shares = shares.unwrap_or_default();
        // Batches keep their own connections, because handlers run on them.
        let sizes = [shares.statements, shares.transactions, shares.outcomes, shares.renewals];
        let [statements, transactions, outcomes, renewals] =
            if writer.is_some() { sizes.map(own) } else { own(sizes.iter().sum()).divide(sizes) };
        Self {
            handlers: writer.clone().unwrap_or_else(|| Lane::on(pool, &server)),
            reads: if writer.is_some() { Lane::on(pool, &server) } else { statements.clone() },
            statements,
            batches: own(shares.batches),
            outcomes: if shares.outcomes == 0 { transactions.clone() } else { outcomes },
            transactions,
            renewals,
            health: own(shares.health),
            pool: pool.clone(),
            config,
            server,
            probe: Probe::new(),
        }
    }

    /// Returns `true` if handlers' transactions run under `REPEATABLE READ` or `SERIALIZABLE` by default.
    pub(crate) fn has_snapshots(&self) -> bool {
        self.server.get().is_some_and(|server| server.has_snapshots)
    }

    pub(crate) fn checks_clients(&self) -> bool {
        self.server.get().is_some_and(|server| server.checks_clients)
    }

    pub(crate) fn file(&self) -> Option<&SqliteFile> {
        self.server.get()?.file.as_ref()
    }

    /// Returns an error if SQLite's file was removed or replaced. No statement of the stores runs until it is back.
    pub(crate) fn look_at_file(&self) -> Result<(), sqlx::Error> {
        self.file().inspect(|file| file.look()).map_or(Ok(()), SqliteFile::check)
    }

    /// Runs a statement that changes nothing.
    pub(crate) async fn read(
        self: &Arc<Self>,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, StoreError> {
        self.checked().await?;
        self.reads.run(Access::Read, None, statement, values).await.map_err(store_error)
    }

    /// Runs one statement about claims and leases, which does not wait for the disk.
    pub(crate) async fn write(
        self: &Arc<Self>,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, StoreError> {
        self.write_in(&self.statements, Durability::Async, statement, values).await
    }

    /// Runs one statement in a transaction of its own.
    pub(crate) async fn write_in(
        self: &Arc<Self>,
        lane: &Lane<D>,
        durability: Durability,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, StoreError> {
        self.checked().await?;
        lane.run(Access::Write(durability), None, statement, values).await.map_err(store_error)
    }

    /// Begins a transaction of the stores.
    pub(crate) async fn begin_writing(
        self: &Arc<Self>,
        durability: Durability,
    ) -> Result<LaneConnection<D>, StoreError> {
        self.checked().await?;
        let mut connection = self.transactions.acquire(queue_deadline::<D>()).await.map_err(store_error)?;
        connection.begin(D::begin(durability, IDLE_MAX)).await.map_err(store_error)?;
        Ok(connection)
    }
}
