//! A connection pool for one kind of work, which stays stable when the database is slow.
//!
//! - Callers queue in the lane, so the pool never has more callers than connections.
//! - A caller that gives up cancels no connect, and the connection keeps its turn until it is idle again. On SQLite, the statement
//!   is interrupted. On Postgres, it gets some time before its connection is closed, which ends a handler's statement.
//! - A connection that is closed keeps its turn for a jittered backoff, which limits the rate of new connections.
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use convoke_core::backend::{backoff::Backoff, sync::Mutex};
use sqlx::{Pool, pool::PoolConnection};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{
    common_pool::CommonPool,
    connection::LaneConnection,
    shared_writes::SharedWrites,
    turns::{Turn, Turns},
};
use crate::{
    base::{
        error::{NO_RESPONSE, unavailable},
        statement::Statement,
    },
    database::{
        ConnectOptions, Durability, SqlDatabase, SqlValue, StoredRow, check::Server, interrupt::Interrupt,
        within,
    },
};

/// The longest time that opening or checking a connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a closed connection is replaced.
const RECONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// How long a lane stays guarded after a call was slow or failed.
const GUARDED_FOR: Duration = Duration::from_secs(5);
/// The pause before the next look for a connection that is in use.
const IN_USE_PAUSE: Duration = Duration::from_millis(2);

/// The time until which a call of the stores waits for a connection.
pub(crate) fn queue_deadline<D: SqlDatabase>() -> Instant {
    Instant::now() + D::ANSWER_TIMEOUT
}

/// Closes as many connections as a pool has, each once it is idle. Unlike after `Pool::close`, the pool can open new ones.
pub(crate) async fn close_connections<D: SqlDatabase>(pool: &Pool<D>) {
    let mut open = pool.size();
    while open > 0 && pool.size() > 0 {
        match pool.try_acquire() {
            Some(connection) => {
                let _ = connection.close().await; // it is gone in any case
                open -= 1;
            }
            None => sleep(IN_USE_PAUSE).await,
        }
    }
}

/// What a call does to the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write(Durability),
}

impl Access {
    /// The text of a statement that runs by itself.
    pub(crate) fn text_of<D: SqlDatabase>(self, statement: &'static Statement) -> &'static str {
        let unsynced = (self == Self::Write(Durability::Async)).then(|| statement.unsynced_text(&D::DIALECT));
        unsynced.flatten().unwrap_or_else(|| statement.text(&D::DIALECT))
    }
}

/// The turn in a lane, and the one in its common pool.
pub(crate) type LaneTurn = [Turn; 2];

/// A pool and its queue. Cloning is cheap.
pub(crate) struct Lane<D: SqlDatabase>(Arc<LaneInner<D>>);

struct LaneInner<D: SqlDatabase> {
    pool: Pool<D>,
    /// `Some` if other lanes use the same pool.
    common: Option<Arc<CommonPool<D>>>,
    /// The most connections that the lane uses at a time.
    size: u32,
    /// `None` if the lane uses the application's pool itself.
    source: Option<OptionsSource<D>>,
    server: Arc<OnceLock<Server>>,
    turns: Turns,
    trouble: Mutex<Trouble>,
    shared_writes: SharedWrites,
    /// Only the lane of SQLite's writer watches it, which has one connection.
    interrupt: Interrupt,
}

/// The application's pool, and the connect options that it had last.
type OptionsSource<D> = (Pool<D>, Mutex<Arc<ConnectOptions<D>>>);

struct Trouble {
    backoff: Backoff,
    /// The latest problem and its time.
    latest: Option<(Instant, String)>,
}

impl<D: SqlDatabase> Lane<D> {
    /// Creates a lane on the application's pool.
    pub(crate) fn on(pool: &Pool<D>, server: &Arc<OnceLock<Server>>) -> Self {
        let size = pool.options().get_max_connections();
        Self::new(pool.clone(), None, size, None, server, Interrupt::default())
    }

    /// Creates a lane with its own connections to the database of `source`.
    pub(crate) fn beside(source: &Pool<D>, connections: u32, server: &Arc<OnceLock<Server>>) -> Self {
        let (options, interrupt) = (source.connect_options(), Interrupt::default());
        let pool = D::pool_options(source, &interrupt)
            .max_connections(connections)
            .acquire_timeout(CONNECT_TIMEOUT)
            .acquire_slow_threshold(CONNECT_TIMEOUT)
            .connect_lazy_with(D::connect_options(&options));
        Self::new(pool, None, connections, Some((source.clone(), Mutex::new(options))), server, interrupt)
    }

    /// Divides a lane into lanes of these sizes, which have its pool in common.
    pub(crate) fn divide<const N: usize>(self, sizes: [u32; N]) -> [Self; N] {
        let LaneInner { pool, source, server, .. } = &*self.0;
        let common = CommonPool::new(pool.clone());
        sizes.map(|size| {
            let source =
                source.as_ref().map(|(pool, known)| (pool.clone(), Mutex::new(Arc::clone(&known.lock()))));
            Self::new(pool.clone(), Some(Arc::clone(&common)), size, source, server, Interrupt::default())
        })
    }

    fn new(
        pool: Pool<D>,
        common: Option<Arc<CommonPool<D>>>,
        size: u32,
        source: Option<OptionsSource<D>>,
        server: &Arc<OnceLock<Server>>,
        interrupt: Interrupt,
    ) -> Self {
        let turns = Turns::new(size);
        let trouble = Mutex::new(Trouble { backoff: RECONNECT_BACKOFF, latest: None });
        let (server, shared_writes) = (Arc::clone(server), SharedWrites::default());
        let inner =
            LaneInner { pool, common, size, source, server, turns, trouble, shared_writes, interrupt };
        Self(Arc::new(inner))
    }

    pub(crate) fn shared_writes(&self) -> &SharedWrites {
        &self.0.shared_writes
    }

    pub(crate) fn interrupt(&self) -> &Interrupt {
        &self.0.interrupt
    }

    pub(crate) fn size(&self) -> u32 {
        self.0.size
    }

    /// Returns `true` if statements that wait for this lane share a transaction. They then need no batch queue.
    pub(crate) fn shares_writes(&self) -> bool {
        D::ONE_WRITER
    }

    /// Runs one statement. A caller that has already waited in another queue passes its deadline for a connection.
    pub(crate) async fn run(
        &self,
        access: Access,
        by: Option<Instant>,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, sqlx::Error> {
        let text = access.text_of::<D>(statement);
        let by = by.unwrap_or_else(queue_deadline::<D>);
        if let (true, Access::Write(durability)) = (self.shares_writes(), access)
            && let Some(rows) = self.write_together(durability, by, text, values).await?
        {
            return Ok(rows);
        }
        let mut connection = self.acquire(by).await?;
        connection.begin_if_needed(access).await?;
        let rows = within::<D, _>(async {
            let rows = D::fetch(&mut connection, text, values).await?;
            connection.commit().await.map(|()| rows)
        });
        let rows = rows.await;
        connection.noted(rows)
    }

    /// Returns the durability of the transaction that a single statement needs, if it needs one.
    pub(crate) fn transaction_for(&self, access: Access) -> Option<Durability> {
        // Only a transaction can have a lock timeout that is safe behind a pooler. Without one, statements that wait for a lock
        // look like dead connections, and their replacements pile up on the server.
        let is_guarded = !D::ONE_WRITER && self.problem().is_some();
        let has_snapshots = self.0.server.get().is_some_and(|server| server.has_snapshots);
        match access {
            Access::Read => is_guarded.then_some(Durability::Async),
            Access::Write(durability) => (is_guarded || has_snapshots || D::ONE_WRITER).then_some(durability),
        }
    }

    /// Waits for a connection. Every error counts as an unavailable database, because credentials and limits can change.
    pub(crate) async fn acquire(&self, by: Instant) -> Result<LaneConnection<D>, sqlx::Error> {
        let mut turn = [self.wait(by, self.0.turns.take()).await?, None];
        if let Some(common) = &self.0.common {
            turn[1] = self.wait(by, common.turn(by)).await?;
        }
        let (connected, connection) = tokio::sync::oneshot::channel();
        let lane = self.clone();
        tokio::spawn(async move {
            let problem = match lane.connect().await {
                Ok(connection) => {
                    let _ = connected.send(Ok(LaneConnection::new(lane, connection, turn))); // or it goes to the pool
                    return;
                }
                Err(problem) => problem,
            };
            let _ = connected.send(Err(unavailable(&problem))); // the caller may have given up
            lane.back_off(problem, turn).await;
        });
        self.wait(by, connection).await?.unwrap_or(Err(sqlx::Error::PoolClosed))
    }

    /// Waits in a queue for this lane. If that takes too long, the error names the lane's latest problem.
    pub(crate) async fn wait<T>(&self, by: Instant, turn: impl Future<Output = T>) -> Result<T, sqlx::Error> {
        timeout_at(by, turn).await.map_err(|_| match self.problem() {
            Some(problem) => unavailable(&problem),
            None => unavailable("no connection to the database became free in time"),
        })
    }

    async fn connect(&self) -> Result<PoolConnection<D>, String> {
        if let Some((source, known)) = &self.0.source {
            // The application rotates a password or a token by setting new options on its pool.
            let (current, mut known) = (source.connect_options(), known.lock());
            if !Arc::ptr_eq(&current, &known) {
                self.0.pool.set_connect_options(D::connect_options(&current));
                *known = current;
            }
        }
        match timeout(CONNECT_TIMEOUT, self.0.pool.acquire()).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(sqlx::Error::PoolTimedOut)) | Err(_) => {
                Err("failed to get a connection to the database in time".to_owned())
            }
            Ok(Err(error)) => Err(format!("failed to connect to the database: {error}")),
        }
    }

    /// Takes a connection back, once its last statement has ended. A broken or silent one is closed.
    pub(crate) async fn release(
        self,
        mut connection: PoolConnection<D>,
        turn: LaneTurn,
        broken: Option<Box<str>>,
    ) {
        let problem = match broken {
            Some(problem) => {
                drop(connection.detach());
                Some(problem.into())
            }
            // On drop, the pool would wait for a silent connection for as long as the kernel keeps it open.
            None => match timeout(D::ANSWER_TIMEOUT * 3 / 2, connection.return_to_pool()).await {
                Ok(()) => None,
                Err(_) => Some(NO_RESPONSE.to_owned()),
            },
        };
        self.0.interrupt.set(false); // before the turn passes on
        if let Some(problem) = problem {
            self.back_off(problem, turn).await;
        }
    }

    /// Closes the idle connections, which lead to the same server as one that broke.
    pub(crate) fn close_idle(&self) {
        for _ in 0..self.0.pool.options().get_max_connections() {
            let Some(connection) = self.0.pool.try_acquire() else { return };
            drop(connection.detach());
        }
    }

    /// Closes the lane's connections, after the calls that are already queued for one.
    pub(crate) async fn close_connections(&self) {
        let _turn = self.0.turns.take().await;
        close_connections(&self.0.pool).await;
    }

    async fn back_off(&self, problem: String, _turn: LaneTurn) {
        self.note_problem(problem);
        let pause = self.0.trouble.lock().backoff.next_pause();
        sleep(pause).await;
    }

    pub(crate) fn note_problem(&self, problem: String) {
        self.0.trouble.lock().latest = Some((Instant::now(), problem));
    }

    pub(crate) fn note_success(&self) {
        self.0.trouble.lock().backoff.reset();
    }

    fn problem(&self) -> Option<String> {
        let trouble = self.0.trouble.lock();
        trouble
            .latest
            .as_ref()
            .filter(|(at, _)| at.elapsed() < GUARDED_FOR)
            .map(|(_, problem)| problem.clone())
    }
}

impl<D: SqlDatabase> Clone for Lane<D> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}
