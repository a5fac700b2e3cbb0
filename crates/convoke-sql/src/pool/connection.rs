//! A connection that a call has borrowed from a lane.
use std::{
    mem,
    ops::{Deref, DerefMut},
    sync::Arc,
};

use sqlx::{SqlStr, pool::PoolConnection};
use sqlx_core::transaction::TransactionManager;

use super::{
    lane::{Access, Lane, LaneTurn},
    shared_transaction::{Group, Stopwatch},
    turns::Turn,
};
use crate::{
    base::{
        error::{ErrorCause, cause, describe, ends_connection},
        statement::Statement,
    },
    database::{IDLE_MAX, SqlDatabase, SqlValue, StoredRow, within},
};

/// A borrowed connection. Dropping it rolls back its transaction and returns it to the lane.
///
/// Unlike sqlx's `Transaction`, it can still close the connection after an error.
pub(crate) struct LaneConnection<D: SqlDatabase> {
    /// `None` only during the drop.
    connection: Option<PoolConnection<D>>,
    pub(super) lane: Lane<D>,
    turn: LaneTurn,
    in_transaction: bool,
    /// The reason why the connection must not be used again.
    broken: Option<Box<str>>,
    /// The schema of Convoke's tables, if statements must name it because a handler may have changed `search_path`.
    pub(crate) schema: Option<Arc<str>>,
    /// True if a handler has had the transaction, and may have ended it.
    pub(crate) is_for_handler: bool,
    /// The turns that a handler took before that of the lane.
    pub(crate) handler_turns: [Turn; 3],
    /// The handlers that share the transaction. A rollback undoes only the running one, and commits the others.
    pub(crate) group: Option<Box<Group>>,
    pub(crate) stopwatch: Option<Stopwatch>,
}

impl<D: SqlDatabase> LaneConnection<D> {
    pub(crate) fn new(lane: Lane<D>, connection: PoolConnection<D>, turn: LaneTurn) -> Self {
        let (connection, handler_turns) = (Some(connection), [None, None, None]);
        Self {
            connection,
            lane,
            turn,
            in_transaction: false,
            broken: None,
            schema: None,
            is_for_handler: false,
            handler_turns,
            group: None,
            stopwatch: None,
        }
    }

    /// Begins a transaction with this statement.
    pub(crate) async fn begin(&mut self, statement: SqlStr) -> Result<(), sqlx::Error> {
        self.in_transaction = true;
        let begun = within::<D, _>(D::TransactionManager::begin(self, Some(statement))).await;
        // A server that begins transactions may still reject every write, so this is no reason to end a backoff.
        begun.inspect_err(|error| self.note_error(error))
    }

    /// Begins a transaction if a single statement needs one.
    pub(crate) async fn begin_if_needed(&mut self, access: Access) -> Result<(), sqlx::Error> {
        match self.lane.transaction_for(access) {
            Some(durability) => self.begin(D::begin(durability, IDLE_MAX)).await,
            None => Ok(()),
        }
    }

    /// Runs a statement, and returns its rows.
    pub(crate) async fn fetch(
        &mut self,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, sqlx::Error> {
        let text = statement.text_in(&D::DIALECT, self.schema.as_ref());
        D::fetch(self, text, values).await
    }

    /// Commits the transaction, if there is one.
    pub(crate) async fn commit(&mut self) -> Result<(), sqlx::Error> {
        if self.in_transaction {
            D::TransactionManager::commit(self).await?;
            self.in_transaction = false;
            if let Some(mut group) = self.group.take() {
                group.note_commit();
            }
        }
        Ok(())
    }

    /// Returns `false` if sqlx has rolled the transaction back, as it does when a nested `begin` is cancelled.
    pub(crate) fn is_open(&self) -> bool {
        D::TransactionManager::get_transaction_depth(self) > 0
    }

    pub(crate) async fn rollback(mut self) -> Result<(), sqlx::Error> {
        if self.group.is_some() {
            return Ok(()); // the drop does it, before the writer runs anything else
        }
        let ended = within::<D, _>(D::TransactionManager::rollback(&mut self)).await;
        self.in_transaction = ended.is_err();
        self.noted(ended)
    }

    /// Records the result of a call in the lane, and passes it on.
    pub(crate) fn noted<T>(&mut self, result: Result<T, sqlx::Error>) -> Result<T, sqlx::Error> {
        match &result {
            Ok(_) => self.lane.note_success(),
            Err(error) => self.note_error(error),
        }
        result
    }

    fn note_error(&mut self, error: &sqlx::Error) {
        if ends_connection(error) {
            self.discard(describe(error));
        } else if cause(error) == ErrorCause::Unavailable {
            self.lane.note_problem(describe(error));
        }
    }

    /// Closes this connection when it is dropped, and the idle ones of its lane now.
    pub(crate) fn discard(&mut self, problem: String) {
        self.broken = Some(problem.into());
        self.lane.close_idle();
    }
}

impl<D: SqlDatabase> Deref for LaneConnection<D> {
    type Target = D::Connection;

    fn deref(&self) -> &D::Connection {
        self.connection.as_deref().expect("it is there until the drop")
    }
}

impl<D: SqlDatabase> DerefMut for LaneConnection<D> {
    fn deref_mut(&mut self) -> &mut D::Connection {
        self.connection.as_deref_mut().expect("it is there until the drop")
    }
}

impl<D: SqlDatabase> Drop for LaneConnection<D> {
    fn drop(&mut self) {
        let Some(mut connection) = self.connection.take() else { return };
        if let Some(group) = self.group.take().filter(|group| group.has_finished()) {
            let mut rest = Self::new(self.lane.clone(), connection, mem::take(&mut self.turn));
            (rest.in_transaction, rest.broken) = (true, self.broken.take());
            group.end(rest);
            return;
        }
        if self.in_transaction {
            self.lane.interrupt().set(true); // until the release
            D::TransactionManager::start_rollback(&mut connection);
        }
        tokio::spawn(self.lane.clone().release(connection, mem::take(&mut self.turn), self.broken.take()));
    }
}
