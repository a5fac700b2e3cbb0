//! The transaction in which a projection applies some events and moves its position.
use std::{any::Any, fmt::Write as _, sync::Arc, time::Duration};

use convoke_core::{
    BoxFuture,
    backend::{
        backoff::Backoff,
        projection::{KeptEvent, ProjectionBatch, ProjectionKey},
        store::StoreError,
    },
};
use sqlx::{AssertSqlSafe, SqlSafeStr as _};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::info;
use uuid::Uuid;

use super::{REPLACE, history::insert_events, key_values, number, session::SessionState};
use crate::{
    base::{
        error::{ErrorCause, cause, store_error},
        statement::Statement,
    },
    database::{SqlDatabase, SqlValue, StoredRow, millis, within},
    pool::{connection::LaneConnection, lane::queue_deadline},
    stores::Stores,
    transaction::{HandlerTransaction, TransactionStage},
};

/// The pauses while another transaction has the record. It is usually this node's last batch, which is being rolled back.
const LOCK_BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));
/// After a longer batch, SQLite's writer is left to other work for half of that batch's time.
const LONG_BATCH: Duration = Duration::from_millis(10);
/// The longest such rest.
const REST_MAX: Duration = Duration::from_millis(250);
/// After this wait for a connection of the batches, a batch also asks for one of the handlers.
const BORROW_AFTER: Duration = Duration::from_millis(20);

/// Returns the record's version, whether it could be locked, and its tag. It does not wait, because a lock timeout would apply to
/// the handlers' statements too.
static LOCK: Statement = Statement::new(
    "SELECT version, (SELECT count(*) FROM (
        SELECT 1 FROM convoke_projections WHERE scope = $1 AND name = $2 AND version = $3 {skip_locked}
    ) AS locked), tag FROM convoke_projections WHERE scope = $1 AND name = $2",
);
/// This statement is not prepared. A plan from when the table was small would read all of it, and a rebuild fills it faster than
/// Postgres plans again. The subquery keeps the planner from joining by a scan.
static FIND_APPLIED: Statement = Statement::new(
    "SELECT place FROM {entries} WHERE (SELECT 1 FROM convoke_applied a WHERE a.entry = entries.entry) = 1",
);
static ADD_APPLIED: Statement = Statement::new(
    "INSERT INTO convoke_applied (entry, keep_until) SELECT entry, (SELECT {now} + {retention}) FROM {entries} WHERE true
    ON CONFLICT (entry) DO UPDATE SET keep_until = excluded.keep_until",
);

pub(super) struct SqlBatch<D: SqlDatabase> {
    stores: Stores<D>,
    transaction: Arc<HandlerTransaction<D>>,
    key: ProjectionKey,
    version: u64,
    /// The hexadecimal prefix of this projection's entries in `convoke_applied`.
    tag: String,
    began: Instant,
    /// The session before the first event, if several events share it.
    session: Option<SessionState>,
}

impl<D: SqlDatabase> SqlBatch<D> {
    pub(super) async fn begin(
        stores: &Stores<D>,
        key: &ProjectionKey,
        version: u64,
        idle_max: Duration,
    ) -> Result<Self, StoreError> {
        stores.require_projection_tables().await?;
        let mut connection = acquire(stores).await.map_err(store_error)?;
        let began = Instant::now();
        let begin = D::begin_batch(idle_max, stores.inner.lanes.checks_clients());
        connection.begin(begin).await.map_err(store_error)?;
        let tag = lock(&mut connection, key, version).await?;
        let transaction = HandlerTransaction::lending(&stores.inner.transactions, connection);
        Ok(Self { stores: stores.clone(), transaction, key: key.clone(), version, tag, began, session: None })
    }

    fn take_connection(&self) -> Result<LaneConnection<D>, StoreError> {
        match self.transaction.take() {
            TransactionStage::Ready(connection) => Ok(connection),
            TransactionStage::InUse => Err(StoreError::refused(
                "a handler's `convoke_sql::Tx` is still in use: drop it before the handler returns",
            )),
            _ => Err(StoreError::unavailable("an earlier statement of the batch failed")),
        }
    }

    /// Keeps the connection after a success. After an error, the transaction is rolled back.
    fn give_back<T>(
        &self,
        mut connection: LaneConnection<D>,
        result: Result<T, sqlx::Error>,
    ) -> Result<T, StoreError> {
        let value = connection.noted(result).map_err(store_error)?;
        self.transaction.put_back(connection);
        Ok(value)
    }

    /// Returns a statement whose `{entries}` are these IDs. They are hexadecimal digits, so they need no escaping.
    fn with_entries(
        &self,
        connection: &LaneConnection<D>,
        statement: &'static Statement,
        ids: &[Uuid],
    ) -> String {
        let mut list = String::with_capacity(ids.len() * 52);
        for id in ids {
            let _ = write!(list, ",\"{}{}\"", self.tag, id.simple()); // a string cannot fail
        }
        statement
            .text_in(&D::DIALECT, connection.schema.as_ref())
            .replace("{list}", list.trim_start_matches(','))
    }

    /// Stores the IDs. Returns `false` if an event may have seen what an earlier one left in the session.
    async fn end_events(
        &self,
        connection: &mut LaneConnection<D>,
        applied: &[Uuid],
        retention: Duration,
    ) -> Result<bool, sqlx::Error> {
        let add = self.with_entries(connection, &ADD_APPLIED, applied);
        let add = add.replace("{retention}", &millis(retention).to_string());
        let check = self.session.as_ref().map_or("", |session| &session.check);
        let rows = execute(connection, format!("{check} {}; {add}", D::DIALECT.end_batch)).await?;
        Ok(self.session.as_ref().is_none_or(|session| session.is_unchanged(rows)))
    }

    async fn write_and_commit(
        &self,
        connection: &mut LaneConnection<D>,
        record: &str,
    ) -> Result<Option<u64>, sqlx::Error> {
        let [scope, name] = key_values(&self.key);
        let values = [scope, name, SqlValue::Text(record), number(self.version)];
        let Some(replaced) = within::<D, _>(connection.fetch(&REPLACE, &values)).await?.pop() else {
            return Ok(None);
        };
        within::<D, _>(connection.commit()).await.map(|()| Some(replaced.count(0)))
    }
}

impl<D: SqlDatabase> ProjectionBatch for SqlBatch<D> {
    fn applied<'a>(&'a mut self, ids: &'a [Uuid]) -> BoxFuture<'a, Result<Vec<Uuid>, StoreError>> {
        Box::pin(async move {
            let mut connection = self.take_connection()?;
            let find = self.with_entries(&connection, &FIND_APPLIED, ids);
            let found = execute(&mut connection, find).await;
            let places = self.give_back(connection, found)?;
            Ok(places
                .iter()
                .filter_map(|row| ids.get(usize::try_from(row.number(0)).ok()?))
                .copied()
                .collect())
        })
    }

    fn lend(&self) -> Arc<dyn Any + Send + Sync> {
        Arc::clone(&self.transaction) as _
    }

    fn share(&mut self) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(async move {
            let state = &self.stores.inner.projections;
            // SQLite has no settings that end with a transaction.
            if D::ONE_WRITER || state.changing_sessions.lock().contains(&self.key) {
                return Ok(D::ONE_WRITER);
            }
            let mut connection = self.take_connection()?;
            let session = SessionState::read(&mut connection, &state.session_check).await;
            self.session = self.give_back(connection, session)?;
            Ok(self.session.is_some())
        })
    }

    fn keep<'a>(&'a mut self, events: &'a [KeptEvent]) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let mut connection = self.take_connection()?;
            let inserted = insert_events(&mut connection, &self.key.scope, events, None).await;
            self.give_back(connection, inserted)
        })
    }

    fn commit<'a>(
        self: Box<Self>,
        record: &'a str,
        applied: &'a [Uuid],
        retention: Duration,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(async move {
            let mut connection = self.take_connection()?;
            let written = match self.end_events(&mut connection, applied, retention).await {
                Ok(true) => self.write_and_commit(&mut connection, record).await,
                Ok(false) => {
                    info!(
                        projection = self.key.name,
                        "a projection's handlers change their session; applying each event in its own transaction"
                    );
                    self.stores.inner.projections.changing_sessions.lock().insert(self.key.clone());
                    return Err(StoreError::refused(
                        "a handler has changed the session of the events behind it",
                    ));
                }
                Err(error) => Err(error),
            };
            match connection.noted(written) {
                Ok(version) => version.ok_or_else(StoreError::conflict),
                Err(error) if cause(&error) == ErrorCause::Refused => Err(StoreError::refused(format!(
                    "failed to commit the batch: {error}; a handler must pass on the errors of its statements, and must not \
                     end the transaction"
                ))),
                Err(error) => Err(store_error(error)),
            }
        })
    }
}

impl<D: SqlDatabase> Drop for SqlBatch<D> {
    fn drop(&mut self) {
        // A handler's context may still refer to the transaction, and must not keep it open.
        drop(self.transaction.take());
        let took = self.began.elapsed();
        if D::ONE_WRITER && took > LONG_BATCH {
            *self.stores.inner.projections.rests_until.lock() = Some(Instant::now() + REST_MAX.min(took / 2));
        }
    }
}

/// Waits for a connection of the batches or of the handlers. Blocked projections can hold the former, and handlers that wait
/// for this batch the latter.
async fn acquire<D: SqlDatabase>(stores: &Stores<D>) -> Result<LaneConnection<D>, sqlx::Error> {
    let (inner, lanes) = (&stores.inner, &stores.inner.lanes);
    // The queue alone would let only one command through between two batches.
    let rests_until = *inner.projections.rests_until.lock();
    if let Some(until) = rests_until.filter(|until| *until > Instant::now()) {
        sleep_until(until).await;
    }
    let by = queue_deadline::<D>();
    let borrow = async {
        let turns = lanes.handlers.wait(by, inner.transactions.handler_turns.take_for_batch()).await?;
        inner.transactions.shared.end_parked();
        let mut connection = lanes.handlers.acquire(by).await?;
        connection.handler_turns = turns;
        Ok::<_, sqlx::Error>(connection)
    };
    let mut connection = if D::ONE_WRITER {
        borrow.await?
    } else {
        tokio::select! {
            biased;
            own = lanes.batches.acquire(by) => own?,
            Ok(borrowed) = async { sleep(BORROW_AFTER).await; borrow.await } => borrowed,
        }
    };
    connection.schema = inner.server.get().and_then(|server| server.schema.clone());
    Ok(connection)
}

/// Locks the record, and returns its tag.
async fn lock<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    key: &ProjectionKey,
    version: u64,
) -> Result<String, StoreError> {
    let ([scope, name], by, mut backoff) = (key_values(key), queue_deadline::<D>(), LOCK_BACKOFF);
    while Instant::now() < by {
        let found = within::<D, _>(connection.fetch(&LOCK, &[scope, name, number(version)])).await;
        let found = connection.noted(found).map_err(store_error)?.pop();
        let mut record =
            found.filter(|record| record.count(0) == version).ok_or_else(StoreError::conflict)?;
        if record.count(1) == 1 {
            let tag = u64::from_str_radix(&record.text(0), 16).map_err(StoreError::refused)?;
            return Ok(format!("{tag:016x}"));
        }
        sleep(backoff.next_pause()).await;
    }
    Err(StoreError::unavailable("another transaction has locked the projection's record"))
}

pub(super) async fn execute<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    statements: String,
) -> Result<Vec<StoredRow>, sqlx::Error> {
    within::<D, _>(D::execute(connection, AssertSqlSafe(statements).into_sql_str())).await
}
