//! A handler's own transaction, which commits with its outcome and its events.
mod batch;
mod commit;
mod session;

use std::{
    any::Any,
    fmt,
    ops::{Deref, DerefMut},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use convoke_core::{
    __private::OpenTransaction,
    BoxFuture, Context,
    backend::{
        outbox::{CompletionRecord, Writes},
        store::StoreError,
        sync::Mutex,
    },
};
use tokio::{
    task,
    time::{Instant, timeout_at},
};

use crate::{
    base::error::{
        CONFLICTS, code_of, describe, ends_connection, is_outage, is_stale_statement, store_error,
    },
    database::{SqlDatabase, SqlValue, row_security::SET_CALLER, within},
    pool::{Lanes, connection::LaneConnection, shared_transaction::SharedTransactions, turns::HandlerTurns},
    records::{claims::Claims, outbox::OutboxSlots},
};
use session::WatchedHandlers;

/// How long a handler's transaction may stay open after the handler's deadline.
const COMMIT_MARGIN: Duration = Duration::from_secs(5);
/// The SQLSTATEs with which Postgres refuses to begin a transaction that writes.
const READ_ONLY: [&str; 2] = ["25001", "0A000"];

/// A handler argument for a transaction that commits atomically with the handler's outcome and events.
///
/// You do not call `commit`. If the handler returns a rejection or a fault, the transaction is rolled back.
///
/// ```
/// # #[cfg(feature = "postgres")] mod example {
/// # use convoke_core::{Context, Handled};
/// use convoke_sql::Tx;
/// use sqlx::Postgres;
///
/// async fn insert(mut tx: Tx<Postgres>, cx: &Context) -> Handled {
///     let insert = sqlx::query("INSERT INTO orders (id) VALUES ($1)").bind(cx.id().to_string());
///     insert.execute(&mut *tx).await?;
///     Ok(())
/// }
/// # }
/// ```
///
/// In a projection, it is the transaction of a whole batch of events, and commits with the projection's position.
///
/// In a workflow, take it as the argument of a [`Context::transaction`] step instead. A wait or a retry would
/// roll the handler's transaction back.
///
/// Add the stores to the app both as stores and as state: `.stores(stores.clone()).state(stores)`.
#[doc(alias = "transaction", alias = "transactional outbox")]
pub struct Tx<D: SqlDatabase> {
    /// `None` only while it is dropped.
    transaction: Option<LaneConnection<D>>,
    handed_over: Arc<HandlerTransaction<D>>,
}

/// Begins and commits the transactions of one node's handlers.
pub(crate) struct Transactions<D: SqlDatabase> {
    lanes: Arc<Lanes<D>>,
    claims: Arc<Claims<D>>,
    slots: Arc<OutboxSlots<D>>,
    pub(crate) handler_turns: HandlerTurns,
    pub(crate) shared: SharedTransactions<D>,
    watched_handlers: WatchedHandlers,
    /// The newest transaction of a handler and its task, if the database has one writer.
    newest: Mutex<(Option<task::Id>, Weak<HandlerTransaction<D>>)>,
}

/// Carries a transaction from the handler to the commit.
pub(crate) struct HandlerTransaction<D: SqlDatabase> {
    stage: Mutex<TransactionStage<D>>,
    /// True once the handler has borrowed the connection.
    is_used: AtomicBool,
    /// The server's ID of the connection, if it was identified.
    session: Option<i64>,
    /// Identifies the stores that the transaction belongs to.
    owner: Arc<Transactions<D>>,
    /// True if another node can take the handler's message over.
    is_claimed: bool,
    /// True if it belongs to the batch of a projection, which lends it to one handler after the other.
    is_lent: bool,
}

pub(crate) enum TransactionStage<D: SqlDatabase> {
    /// The handler has it.
    InUse,
    /// The handler is done with it.
    Ready(LaneConnection<D>),
    /// A commit took it. Whether that succeeded may be unknown.
    Tried,
    /// The handler has undone it, and writes nothing with it.
    RolledBack,
}

impl<D: SqlDatabase> HandlerTransaction<D> {
    /// Finds the handler's transaction among its writes.
    pub(crate) fn find<'a>(
        writes: &'a [Writes],
        owner: &Transactions<D>,
    ) -> Result<Option<&'a Self>, StoreError> {
        let mut found = None;
        for one in writes {
            let Some(transaction) = one.get::<Arc<Self>>() else {
                return Err(StoreError::refused(format!(
                    "the stores on {} only support writes in a `convoke_sql::Tx`",
                    D::LABEL
                )));
            };
            if !std::ptr::eq(&*transaction.owner, owner) {
                return Err(StoreError::refused(
                    "this `convoke_sql::Tx` belongs to different stores than the node's: pass the same ones to \
                     `.stores(..)` and `.state(..)`",
                ));
            }
            if matches!(*transaction.stage.lock(), TransactionStage::RolledBack) {
                continue;
            }
            if found.replace(&**transaction).is_some() {
                return Err(StoreError::refused("a handler may take only one `convoke_sql::Tx`"));
            }
        }
        Ok(found)
    }

    /// Wraps the transaction of a projection's batch.
    pub(crate) fn lending(owner: &Arc<Transactions<D>>, transaction: LaneConnection<D>) -> Arc<Self> {
        let (stage, owner) = (Mutex::new(TransactionStage::Ready(transaction)), Arc::clone(owner));
        Arc::new(Self {
            stage,
            is_used: false.into(),
            owner,
            is_claimed: false,
            is_lent: true,
            session: None,
        })
    }

    /// Borrows the transaction that a batch lends, until the `Tx` is dropped.
    fn borrow(lent: &Arc<dyn Any + Send + Sync>, owner: &Arc<Transactions<D>>) -> Result<Tx<D>, StoreError> {
        let batch = Arc::clone(lent).downcast::<Self>().ok();
        let batch = batch.filter(|batch| Arc::ptr_eq(&batch.owner, owner)).ok_or_else(|| {
            StoreError::refused(
                "a projection can only write to the node's own stores: pass the same ones to `.stores(..)` and `.state(..)`",
            )
        })?;
        let mut stage = batch.stage.lock();
        match std::mem::replace(&mut *stage, TransactionStage::InUse) {
            TransactionStage::Ready(transaction) => {
                Ok(Tx { transaction: Some(transaction), handed_over: Arc::clone(&batch) })
            }
            TransactionStage::InUse => {
                Err(StoreError::refused("a handler may take only one `convoke_sql::Tx`"))
            }
            ended => {
                *stage = ended;
                Err(StoreError::refused("the projection's batch has ended"))
            }
        }
    }

    /// Takes the transaction for a commit.
    pub(crate) fn take(&self) -> TransactionStage<D> {
        let mut stage = self.stage.lock();
        match &*stage {
            TransactionStage::InUse => TransactionStage::InUse,
            _ => std::mem::replace(&mut *stage, TransactionStage::Tried),
        }
    }

    /// Keeps the transaction for another commit, after one that wrote nothing.
    pub(crate) fn put_back(&self, transaction: LaneConnection<D>) {
        *self.stage.lock() = TransactionStage::Ready(transaction);
    }
}

impl<D: SqlDatabase> OpenTransaction for HandlerTransaction<D> {
    fn is_open(&self) -> bool {
        matches!(*self.stage.lock(), TransactionStage::InUse | TransactionStage::Ready(_))
    }

    fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    fn last_statement<'a>(&'a self, cx: &'a Context) -> BoxFuture<'a, Result<Option<i64>, StoreError>> {
        Box::pin(self.owner.last_statement(self.session, cx))
    }

    /// The idle connections have the same statements, so they are closed too. A pooler keeps prepared statements in its own
    /// session, which it closes because this client leaves in a transaction.
    fn discard_if_stale(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        let is_stale = is_stale_statement(error);
        if is_stale && let TransactionStage::Ready(connection) = &mut *self.stage.lock() {
            connection.discard(error.to_string());
        }
        is_stale
    }

    fn is_conflict(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        CONFLICTS.contains(&&*code_of(error))
    }

    fn complete_claims<'a>(
        &'a self,
        claims: &'a [CompletionRecord<'a>],
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.complete_all(claims))
    }
}

impl<D: SqlDatabase> Transactions<D> {
    pub(crate) fn new(lanes: &Arc<Lanes<D>>, claims: &Arc<Claims<D>>, slots: &Arc<OutboxSlots<D>>) -> Self {
        Self {
            lanes: Arc::clone(lanes),
            claims: Arc::clone(claims),
            slots: Arc::clone(slots),
            handler_turns: HandlerTurns::new(lanes.handlers.size()),
            shared: SharedTransactions::new(lanes.config.share_commits),
            watched_handlers: WatchedHandlers::default(),
            newest: Mutex::default(),
        }
    }

    /// Returns `true` if a handler in the current task holds the database's only writer.
    pub(crate) fn is_held_by_current_task(&self) -> bool {
        let newest = D::ONE_WRITER.then(|| self.newest.lock().clone());
        newest.is_some_and(|(owner, newest)| {
            owner == task::try_id() && newest.upgrade().is_some_and(|one| one.is_open())
        })
    }

    /// Returns `true` if a handler in any task holds the only writer.
    pub(crate) fn is_held(&self) -> bool {
        let newest = self.newest.lock().1.upgrade();
        newest.is_some_and(|one| one.is_open())
    }

    /// Begins the running handler's transaction, or borrows that of its projection's batch.
    pub(crate) async fn begin(self: &Arc<Self>, cx: &Context) -> Result<Tx<D>, StoreError> {
        if !cx.has_row_security() {
            return self.begin_or_borrow(cx).await;
        }
        if D::ONE_WRITER {
            return Err(StoreError::refused(
                "SQLite has no row-level security: use Postgres, or remove `.row_security()`",
            ));
        }
        let (mut tx, caller) = (self.begin_or_borrow(cx).await?, cx.caller());
        let values = [cx.tenant().unwrap_or_default(), caller.as_ref().map_or("", convoke_core::Caller::id)];
        if let Some(transaction) = &mut tx.transaction {
            let set = within::<D, _>(transaction.fetch(&SET_CALLER, &values.map(SqlValue::Text))).await;
            transaction.noted(set).map_err(store_error)?;
        }
        Ok(tx)
    }

    async fn begin_or_borrow(self: &Arc<Self>, cx: &Context) -> Result<Tx<D>, StoreError> {
        if let Some(lent) = cx.lent_transaction() {
            cx.recognize_outages(is_outage);
            let tx = HandlerTransaction::borrow(lent, self)?;
            cx.recognize_stale_statements(Arc::downgrade(&tx.handed_over) as _);
            return Ok(tx);
        }
        let (mut transaction, session) = self.begin_for(cx).await?;
        transaction.stopwatch = self.shared.stopwatch(cx);
        let handed_over = Arc::new(HandlerTransaction {
            stage: Mutex::new(TransactionStage::InUse),
            is_used: false.into(),
            session,
            owner: Arc::clone(self),
            is_claimed: cx.fence().is_some(),
            is_lent: false,
        });
        cx.commit_with(Arc::clone(&handed_over))?;
        if D::ONE_WRITER {
            *self.newest.lock() = (task::try_id(), Arc::downgrade(&handed_over));
        }
        cx.watch_transaction(Arc::downgrade(&handed_over) as _);
        cx.recognize_outages(is_outage);
        cx.recognize_stale_statements(Arc::downgrade(&handed_over) as _);
        Ok(Tx { transaction: Some(transaction), handed_over })
    }

    /// Waits for a connection and begins the transaction. The wait does not count against the handler's timeout.
    async fn begin_for(&self, cx: &Context) -> Result<(LaneConnection<D>, Option<i64>), StoreError> {
        // The wait ends before the deadline, so that the error names its cause.
        let (mut since, lanes, shared) = (Instant::now(), &self.lanes, &self.shared);
        let by = since + cx.remaining() / 10 * 9;
        lanes.checked().await?;
        let waiting = shared.line_up(cx);
        let turns = lanes.handlers.wait(by, self.handler_turns.take(cx)).await.map_err(store_error)?;
        let may_share = waiting.map(drop).is_some();
        if may_share && shared.has_parked() {
            end_wait(cx, &mut since, by).await?;
            if let Some(mut connection) = shared.join(cx).await {
                connection.handler_turns = turns;
                return Ok((connection, None));
            }
        }
        shared.end_parked();
        let mut is_retry = false;
        loop {
            let mut connection = lanes.handlers.acquire(by).await.map_err(store_error)?;
            end_wait(cx, &mut since, by).await?;
            let open_max = cx.remaining() + COMMIT_MARGIN;
            if let Some((key, fence)) = cx.claim_key().zip(cx.fence()).filter(|_| lanes.has_snapshots()) {
                self.claims.extend_lease(key, fence, open_max).await?;
            }
            let begin = D::begin_for_handler(open_max, lanes.checks_clients());
            let problem = match connection.begin(begin).await {
                Ok(()) => {
                    (connection.handler_turns, connection.is_for_handler) = (turns, true);
                    connection.schema = lanes.server.get().and_then(|server| server.schema.clone());
                    if may_share {
                        shared.open(&mut connection).await.map_err(store_error)?;
                    }
                    let session = self.identify_session(&mut connection, cx, open_max).await;
                    return Ok((connection, session.map_err(store_error)?));
                }
                Err(error) if READ_ONLY.contains(&&*code_of(&error)) => {
                    "the database is read-only".to_owned()
                }
                Err(error) if ends_connection(&error) => describe(&error),
                Err(error) => return Err(store_error(error)),
            };
            // The idle connections are closed too, so the retry gets a new one, which may lead to a new primary.
            connection.discard(problem.clone());
            if std::mem::replace(&mut is_retry, true) {
                return Err(StoreError::unavailable(problem));
            }
        }
    }
}

/// Waits for the handler's rate if the wait for a connection was long, and extends the handler's timeout by both waits.
async fn end_wait(cx: &Context, since: &mut Instant, by: Instant) -> Result<(), StoreError> {
    if !matches!(timeout_at(by, cx.keep_rate_after(since.elapsed())).await, Ok(Ok(()))) {
        return Err(StoreError::unavailable("the handler's connection came too late for its rate"));
    }
    cx.discount_wait(std::mem::replace(since, Instant::now()).elapsed());
    Ok(())
}

impl<D: SqlDatabase> Tx<D> {
    /// Rolls the transaction back immediately. The handler can continue and start another transaction.
    ///
    /// # Errors
    /// Returns an error if the database does not respond. The writes are discarded in that case too.
    /// In a projection, it returns `Refused` and discards nothing, because other events share the transaction.
    pub async fn rollback(mut self) -> Result<(), StoreError> {
        if self.handed_over.is_lent {
            return Err(StoreError::refused(
                "a projection's handler cannot roll back its batch: return a fault, or use a savepoint",
            ));
        }
        *self.handed_over.stage.lock() = TransactionStage::RolledBack;
        match self.transaction.take() {
            Some(transaction) => transaction.rollback().await.map_err(store_error),
            None => Ok(()),
        }
    }
}

impl<D: SqlDatabase> Deref for Tx<D> {
    type Target = D::Connection;

    fn deref(&self) -> &D::Connection {
        self.transaction.as_deref().expect("it is there until the drop")
    }
}

impl<D: SqlDatabase> DerefMut for Tx<D> {
    fn deref_mut(&mut self) -> &mut D::Connection {
        self.handed_over.is_used.store(true, Ordering::Relaxed);
        self.transaction.as_deref_mut().expect("it is there until the drop")
    }
}

impl<D: SqlDatabase> Drop for Tx<D> {
    /// Hands the transaction to the run, which commits it with the outcome, or rolls it back after a refusal or a fault.
    fn drop(&mut self) {
        if let Some(transaction) = self.transaction.take() {
            *self.handed_over.stage.lock() = TransactionStage::Ready(transaction);
        }
    }
}

impl<D: SqlDatabase> fmt::Debug for Tx<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tx")
    }
}
