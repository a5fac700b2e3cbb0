//! Removes expired claims, checkpoints, calls and applied IDs.
use std::{sync::Weak, time::Duration};

use convoke_core::backend::store::StoreErrorKind;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{debug, warn};

use super::{SqlStoresInner, Stores};
use crate::{
    base::statement::Statement,
    database::{SqlDatabase, SqlValue},
};

const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);
/// Rows that are removed in one step, so that nobody waits for long.
const REMOVED_AT_ONCE: usize = 500;
/// The rounds in a row that may fail for a passing cause without a warning. Health reports an outage.
const QUIET_FAILURES: u32 = 3;

/// Each statement removes `$1` expired rows of one table. Its subquery locks the rows, so that nobody renews one before it is removed.
///
/// Postgres uses the index of the claims because it evaluates `(SELECT {now})` once, and because the index has their order.
static REMOVE_EXPIRED: [Statement; 3] = [
    Statement::new(
        "DELETE FROM convoke_claims WHERE (scope, key) IN (
            SELECT scope, key FROM convoke_claims WHERE keep_until <= (SELECT {now})
            ORDER BY keep_until LIMIT $1 {skip_locked}
        ) RETURNING fence",
    ),
    Statement::new(
        "DELETE FROM convoke_checkpoints WHERE scope IN
            (SELECT scope FROM convoke_checkpoints WHERE keep_until <= {now} LIMIT $1 {skip_locked}) RETURNING version",
    ),
    Statement::new(
        "DELETE FROM convoke_calls WHERE call IN
            (SELECT call FROM convoke_calls WHERE keep_until <= {now} LIMIT $1 {skip_locked}) RETURNING keep_until",
    ),
];

static REMOVE_APPLIED: Statement = Statement::new(
    "DELETE FROM convoke_applied WHERE entry IN (
        SELECT entry FROM convoke_applied WHERE keep_until <= (SELECT {now}) ORDER BY keep_until LIMIT $1 {skip_locked}
    ) RETURNING keep_until",
);

/// Removes expired rows in small steps, until the stores are gone.
pub(crate) async fn remove_expired<D: SqlDatabase>(stores: Weak<SqlStoresInner<D>>) {
    let mut ticks = interval(CLEANUP_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut failures = 0_u32;
    loop {
        ticks.tick().await;
        let Some(inner) = stores.upgrade() else { return };
        let stores = Stores { inner };
        let lanes = &stores.inner.lanes;
        if let Err(error) = lanes.look_at_file() {
            warn!(%error, "failed to find the database");
            continue;
        }
        if let Err(error) = lanes.read_oldest_version().await {
            debug!(%error, "failed to read the version of the tables");
        }
        let applied = stores.require_projection_tables().await.is_ok().then_some(&REMOVE_APPLIED);
        let mut failed = None;
        for statement in REMOVE_EXPIRED.iter().chain(applied) {
            loop {
                match lanes.write(statement, &[SqlValue::count(REMOVED_AT_ONCE)]).await {
                    Ok(removed) if removed.len() >= REMOVED_AT_ONCE => {}
                    Ok(_) => break,
                    Err(error) => {
                        failed.get_or_insert(error);
                        break;
                    }
                }
            }
        }
        failures = if failed.is_some() { failures.saturating_add(1) } else { 0 };
        match failed {
            Some(error) if failures > QUIET_FAILURES || error.kind() != StoreErrorKind::Unavailable => {
                warn!(%error, failures, "failed to delete expired rows; the tables grow until this succeeds");
            }
            Some(error) => debug!(%error, "failed to delete expired rows"),
            None => {}
        }
    }
}
