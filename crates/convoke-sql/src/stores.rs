use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use convoke_core::{
    backend::store::StoreError,
    health::{Finding, Severity},
};
use sqlx::Pool;
use tracing::warn;

use crate::{
    Config, Error, ErrorKind,
    batch_queue::BatchQueue,
    check::{Server, examine},
    claim_batch::{AskedClaim, CLAIM_WAIT_MAX},
    cleanup::remove_expired,
    connection::LaneConnection,
    database::{Durability, IDLE_MAX, SqlDatabase, SqlValue, StoredRow},
    error::store_error,
    group_commit::{ClaimUpdate, OUTCOME_WAIT_MAX},
    lane::{Access, Lane, queue_deadline},
    outbox_settle::{PublishedRows, SETTLE_WAIT_MAX},
    probe::Probe,
    projection::ProjectionState,
    session::WatchedHandlers,
    shared_transaction::SharedTransactions,
    statement::Statement,
    turns::{HandlerTurns, NamedTurns},
};

/// The claims of one scope that may share a batch on Postgres, or a transaction on SQLite. There, a handler's transaction runs between
/// two such rounds, so with few, a burst of claims would wait for longer than their lease.
const CLAIMS_PER_ROUND: u32 = 64;

/// Idempotency, inbox and outbox stores in your service's database. Cloning is cheap and shares the
/// connections.
pub struct Stores<D: SqlDatabase> {
    pub(crate) inner: Arc<SqlStoresInner<D>>,
}

pub(crate) struct SqlStoresInner<D: SqlDatabase> {
    pub(crate) pool: Pool<D>,
    pub(crate) config: Config,
    /// Set once the database has passed its checks.
    pub(crate) server: Arc<OnceLock<Server>>,
    pub(crate) lanes: Lanes<D>,
    pub(crate) claim_turns: NamedTurns,
    pub(crate) handler_turns: HandlerTurns,
    pub(crate) batched_claim_turns: NamedTurns,
    pub(crate) claim_queue: BatchQueue<AskedClaim>,
    pub(crate) outcome_queue: BatchQueue<ClaimUpdate>,
    pub(crate) lease_queue: BatchQueue<ClaimUpdate>,
    pub(crate) settle_queue: BatchQueue<PublishedRows>,
    pub(crate) shared_transactions: SharedTransactions<D>,
    pub(crate) watched_handlers: WatchedHandlers,
    pub(crate) probe: Probe,
    pub(crate) projections: ProjectionState,
}

/// The connections of the stores, by kind of work. On Postgres, no kind can use up the connections of another.
pub(crate) struct Lanes<D: SqlDatabase> {
    /// The transactions of handlers.
    pub(crate) handlers: Lane<D>,
    /// The batches of projections. A handler that holds a connection may wait for one of them in a fresh query.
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
    pub(crate) health: Lane<D>,
}

impl<D: SqlDatabase> Lanes<D> {
    fn new(pool: &Pool<D>, config: &Config, server: &Arc<OnceLock<Server>>) -> Self {
        let own = |connections| Lane::beside(pool, connections, server);
        let Some(shares) = D::shares(config) else {
            let writer = own(1);
            return Self {
                handlers: writer.clone(),
                batches: writer.clone(),
                reads: Lane::on(pool, server),
                statements: writer.clone(),
                transactions: writer.clone(),
                outcomes: writer.clone(),
                renewals: writer.clone(),
                health: writer,
            };
        };
        let (statements, transactions) = (own(shares.statements), own(shares.transactions));
        Self {
            handlers: Lane::on(pool, server),
            reads: statements.clone(),
            statements,
            batches: own(shares.batches),
            outcomes: if shares.outcomes == 0 { transactions.clone() } else { own(shares.outcomes) },
            transactions,
            renewals: own(shares.renewals),
            health: own(shares.health),
        }
    }
}

impl<D: SqlDatabase> Stores<D> {
    /// Creates stores in this pool's database. This succeeds even if the database is unreachable, and the
    /// node's health then reports the outage.
    ///
    /// On Postgres, the stores open up to [`Config::connections_max`] additional connections, so that they keep working if
    /// handlers exhaust your pool. New connections use your pool's current connect options, so rotate credentials with
    /// [`Pool::set_connect_options`].
    ///
    /// # Errors
    /// Returns an error if the tables are missing or belong to a different version, if the server does not meet the
    /// requirements, or if it permanently rejects the connection.
    pub async fn connect(pool: &Pool<D>) -> Result<Self, Error> {
        Self::connect_with(pool, Config::default()).await
    }

    /// Like [`connect`](Self::connect), with a configuration.
    ///
    /// # Errors
    /// Returns the same errors as [`connect`](Self::connect).
    pub async fn connect_with(pool: &Pool<D>, config: Config) -> Result<Self, Error> {
        let stores = Self::unchecked(pool, config);
        match stores.vet().await {
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                warn!(%error, "failed to reach the database; retrying");
            }
            vetted => vetted?,
        }
        tokio::spawn(remove_expired(Arc::downgrade(&stores.inner)));
        Ok(stores)
    }

    /// Creates the stores without any I/O. They check the database before their first statement.
    pub(crate) fn unchecked(pool: &Pool<D>, config: Config) -> Self {
        let server = Arc::default();
        let lanes = Lanes::new(pool, &config, &server);
        let inner = SqlStoresInner {
            claim_turns: NamedTurns::new(if D::ONE_WRITER {
                CLAIMS_PER_ROUND
            } else {
                lanes.statements.size()
            }),
            handler_turns: HandlerTurns::new(lanes.handlers.size()),
            batched_claim_turns: NamedTurns::new(CLAIMS_PER_ROUND),
            claim_queue: BatchQueue::start(&lanes.statements, CLAIM_WAIT_MAX),
            outcome_queue: BatchQueue::start(&lanes.outcomes, OUTCOME_WAIT_MAX),
            lease_queue: BatchQueue::start(&lanes.renewals, D::ANSWER_TIMEOUT),
            settle_queue: BatchQueue::start(&lanes.statements, SETTLE_WAIT_MAX),
            shared_transactions: SharedTransactions::new(config.share_commits),
            watched_handlers: WatchedHandlers::default(),
            probe: Probe::new(),
            projections: ProjectionState::default(),
            pool: pool.clone(),
            config,
            server,
            lanes,
        };
        Self { inner: Arc::new(inner) }
    }

    /// Checks the database, unless it has already passed.
    pub(crate) async fn vet(&self) -> Result<(), Error> {
        let SqlStoresInner { pool, config, server, .. } = &*self.inner;
        if server.get().is_some() {
            return Ok(());
        }
        let examined = examine(pool, config).await?;
        if let Some(refusal) = Finding::refusal(&examined.findings) {
            return Err(Error::unprepared(refusal));
        }
        for warning in examined.findings.iter().filter(|finding| finding.severity == Severity::Warning) {
            warn!("{warning}");
        }
        server.get_or_init(|| examined.server);
        Ok(())
    }

    /// Returns `true` if handlers' transactions run under `REPEATABLE READ` or `SERIALIZABLE` by default.
    pub(crate) fn has_snapshots(&self) -> bool {
        self.inner.server.get().is_some_and(|server| server.has_snapshots)
    }

    /// Runs a statement that changes nothing.
    pub(crate) async fn read(
        &self,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, sqlx::Error> {
        self.checked().await?;
        self.inner.lanes.reads.run(Access::Read, None, statement, values).await
    }

    /// Runs one statement about claims and leases, which does not wait for the disk.
    pub(crate) async fn write(
        &self,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, StoreError> {
        self.write_in(&self.inner.lanes.statements, Durability::Async, statement, values).await
    }

    /// Runs one statement in a transaction of its own.
    pub(crate) async fn write_in(
        &self,
        lane: &Lane<D>,
        durability: Durability,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, StoreError> {
        self.checked().await.map_err(store_error)?;
        lane.run(Access::Write(durability), None, statement, values).await.map_err(store_error)
    }

    /// Begins a transaction of the stores.
    pub(crate) async fn begin_writing(
        &self,
        durability: Durability,
    ) -> Result<LaneConnection<D>, sqlx::Error> {
        self.checked().await?;
        let mut connection = self.inner.lanes.transactions.acquire(queue_deadline::<D>()).await?;
        connection.begin(D::begin(durability, IDLE_MAX)).await?;
        Ok(connection)
    }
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
