//! Ends the Postgres statements that callers have left running on a [`Database`](super::Database)'s pool.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use sqlx::{AssertSqlSafe, Connection as _, Executor as _, Postgres, postgres::PgPoolOptions};
use tokio::time::timeout;

use crate::{database::postgres::CLIENT_CHECK, pool::lane::close_connections, stores::Stores};

/// How long a returned connection may stay busy before it is closed. A lane's own limit is shorter, so that it can back off.
const BUSY_MAX: Duration = Duration::from_secs(4);

/// Whether new sessions get [`CLIENT_CHECK`]. That is only known once the server has been examined.
#[derive(Default)]
pub(super) struct ClientCheck(Arc<AtomicBool>);

impl ClientCheck {
    pub(super) fn add_hooks(&self, options: PgPoolOptions) -> PgPoolOptions {
        let is_enabled = Arc::clone(&self.0);
        let options = options.after_connect(move |connection, _| {
            let set = is_enabled.load(Ordering::Relaxed).then(|| format!("SET {CLIENT_CHECK}"));
            Box::pin(async move {
                let Some(set) = set else { return Ok(()) };
                connection.execute(AssertSqlSafe(set)).await.map(drop)
            })
        });
        // A flush waits for the replies that are due, and makes no round trip of its own.
        options.after_release(|connection, _| {
            Box::pin(async { Ok(matches!(timeout(BUSY_MAX, connection.flush()).await, Ok(Ok(())))) })
        })
    }

    /// Does nothing behind a pooler in transaction mode, where the setting would go to the sessions of other clients.
    pub(super) async fn enable(self, stores: &Stores<Postgres>) {
        if stores.inner.server.get().is_some_and(|server| server.checks_clients && !server.is_pooled) {
            self.0.store(true, Ordering::Relaxed);
            close_connections(&stores.inner.pool).await;
        }
    }
}
