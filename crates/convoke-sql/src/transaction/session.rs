//! Finds out whether a `once` step used its handler's transaction.
//!
//! The closure may have borrowed the connection long before it runs, so only the server can tell. It shows when each session last
//! ran a statement. Identifying the session costs a round trip, which handlers without such steps soon stop paying.
use std::{collections::HashMap, time::Duration};

use convoke_core::{
    Context,
    backend::{store::StoreError, sync::Mutex},
};

use super::Transactions;
use crate::{
    base::statement::Statement,
    database::{SqlDatabase, SqlValue, within},
    pool::connection::LaneConnection,
};

/// The number of a handler's first transactions whose sessions are identified, in case it has a `once` step.
const FIRST_WATCHED: u32 = 32;

/// Returns no row if the session is busy, or if this user may not see it.
static LAST_STATEMENT: Statement = Statement::new(
    "SELECT (extract(epoch FROM state_change) * 1000000)::bigint FROM pg_stat_activity
    WHERE pid = $1 AND state = 'idle in transaction'",
);

/// For each handler, the number of transactions that are still to be identified. `None` means all.
#[derive(Debug, Default)]
pub(crate) struct WatchedHandlers(Mutex<HashMap<Box<str>, Option<u32>>>);

impl WatchedHandlers {
    fn watches_next(&self, handler: &str) -> bool {
        let mut handlers = self.0.lock();
        match handlers.get_mut(handler) {
            Some(Some(0)) => return false,
            Some(Some(left)) => *left -= 1,
            Some(None) => {}
            None => drop(handlers.insert(handler.into(), Some(FIRST_WATCHED - 1))),
        }
        true
    }
}

impl<D: SqlDatabase> Transactions<D> {
    /// Returns the session of a transaction that has just begun, if the handler may need it.
    pub(crate) async fn identify_session(
        &self,
        transaction: &mut LaneConnection<D>,
        cx: &Context,
        idle_max: Duration,
    ) -> Result<Option<i64>, sqlx::Error> {
        let is_watched = self.watched_handlers.watches_next(cx.handler());
        let identify = is_watched.then(|| D::identify_session(idle_max, self.lanes.checks_clients()));
        let Some(identify) = identify.flatten() else {
            return Ok(None);
        };
        let rows = within::<D, _>(D::execute(transaction, identify)).await;
        Ok(transaction.noted(rows)?.first().map(|row| row.number(0)))
    }

    /// Returns the time at which a handler's session last ran a statement, if that is known.
    pub(crate) async fn last_statement(
        &self,
        session: Option<i64>,
        cx: &Context,
    ) -> Result<Option<i64>, StoreError> {
        if D::ONE_WRITER {
            return Ok(None);
        }
        self.watched_handlers.0.lock().insert(cx.handler().into(), None);
        match session {
            Some(session) => {
                let rows = self.lanes.read(&LAST_STATEMENT, &[SqlValue::Number(session)]).await?;
                Ok(rows.first().map(|row| row.number(0)))
            }
            // The retry is no attempt, and its session is identified.
            None if cx.is_background() => {
                Err(StoreError::unavailable("the handler's first `once` step needs a new transaction"))
            }
            None => Ok(None),
        }
    }
}
