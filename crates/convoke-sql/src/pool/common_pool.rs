//! The Postgres connections that several lanes have in common, so that a lightly loaded node needs few.
//!
//! The pool has room for every lane's share. Under light load, calls take turns on [`LIGHT_CONNECTIONS`]. Once they keep
//! waiting, or one waits long, every lane may use its whole share. The extra connections are closed when that has ended.
use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use sqlx::Pool;
use tokio::time::{sleep, timeout};

use super::turns::{Turn, Turns};
use crate::database::SqlDatabase;

/// The most connections under light load.
const LIGHT_CONNECTIONS: u32 = 4;
/// The load is heavy once this many more calls have waited than have not. A short burst stays below it.
const WAITS_MAX: u32 = 256;
/// The longest time that a call waits for the calls of other lanes, which may be blocked.
const WAIT_MAX: Duration = Duration::from_millis(400);
/// The time after which heavy load must show itself again.
const HEAVY_FOR: Duration = Duration::from_secs(10);
/// How long the extra connections stay open for that. It is shorter than [`HEAVY_FOR`].
const CLOSE_AFTER: Duration = Duration::from_secs(2);

/// A pool, and the limit on its connections under light load.
pub(super) struct CommonPool<D: SqlDatabase> {
    pool: Pool<D>,
    light_turns: Turns,
    /// It rises with each call that waits, and falls with each that does not.
    waits: AtomicU32,
    is_heavy: AtomicBool,
}

impl<D: SqlDatabase> CommonPool<D> {
    pub(super) fn new(pool: Pool<D>) -> Arc<Self> {
        let light_turns = Turns::new(LIGHT_CONNECTIONS);
        Arc::new(Self { pool, light_turns, waits: 0.into(), is_heavy: false.into() })
    }

    /// Waits until a call that has the turn of its lane may take a connection.
    pub(super) async fn turn(self: &Arc<Self>) -> Turn {
        if self.is_heavy.load(Relaxed) {
            return None;
        }
        if let Some(turn) = self.light_turns.try_take() {
            // Concurrent calls may lose a count, which does no harm.
            self.waits.store(self.waits.load(Relaxed).saturating_sub(1), Relaxed);
            return Some(turn);
        }
        if self.waits.fetch_add(1, Relaxed) < WAITS_MAX
            && let Ok(turn) = timeout(WAIT_MAX, self.light_turns.take()).await
        {
            return turn;
        }
        if !self.is_heavy.swap(true, Relaxed) {
            tokio::spawn(end_heavy_load(Arc::downgrade(self)));
        }
        None
    }
}

async fn end_heavy_load<D: SqlDatabase>(common: Weak<CommonPool<D>>) {
    sleep(HEAVY_FOR).await;
    // The count of waits stays, so a load that is still heavy lifts the limit again within a few calls.
    common.upgrade().inspect(|common| common.is_heavy.store(false, Relaxed));
    sleep(CLOSE_AFTER).await;
    let Some(common) = common.upgrade() else { return };
    while !common.is_heavy.load(Relaxed) {
        common.waits.store(0, Relaxed);
        let extra = (common.pool.size() > LIGHT_CONNECTIONS).then(|| common.pool.try_acquire());
        let Some(connection) = extra.flatten() else { return };
        let _ = timeout(D::ANSWER_TIMEOUT, connection.close()).await; // it is gone in any case
    }
}

#[cfg(all(test, feature = "postgres"))]
mod tests {
    use futures_util::future::join_all;
    use sqlx::{Postgres, postgres::PgConnectOptions};
    use tokio::time::Instant;

    use super::*;

    /// Its pool never connects.
    fn common() -> Arc<CommonPool<Postgres>> {
        CommonPool::new(Pool::connect_lazy_with(PgConnectOptions::new_without_pgpass()))
    }

    /// Returns how long 16 callers take for this many calls of 10 ms each.
    async fn time_of(common: &Arc<CommonPool<Postgres>>, calls: u32) -> Duration {
        let caller = async |_| {
            for _ in 0..calls {
                let _turn = common.turn().await;
                sleep(Duration::from_millis(10)).await;
            }
        };
        let began = Instant::now();
        join_all((0..16).map(caller)).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_shares_four_connections_and_lasting_load_gets_all() {
        let common = common();
        assert_eq!(time_of(&common, 10).await, Duration::from_millis(400));
        let lasting = time_of(&common, 3000).await;
        assert!(lasting < Duration::from_millis(30_500), "30 s is the time without a limit: {lasting:?}");
        sleep(HEAVY_FOR + CLOSE_AFTER).await;
        assert_eq!(time_of(&common, 10).await, Duration::from_millis(400));
    }

    #[tokio::test(start_paused = true)]
    async fn blocked_calls_delay_the_others_once() {
        let (common, began) = (common(), Instant::now());
        let _blocked = join_all((0..LIGHT_CONNECTIONS).map(|_| common.turn())).await;
        for _ in 0..3 {
            assert!(common.turn().await.is_none());
        }
        assert_eq!(began.elapsed(), WAIT_MAX);
    }
}
