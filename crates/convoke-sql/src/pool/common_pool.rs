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
use tokio::time::{Instant, sleep, timeout};

use super::turns::{Turn, Turns};
use crate::database::SqlDatabase;

/// The most connections under light load.
const LIGHT_CONNECTIONS: u32 = 3;
/// The load is heavy once this many calls have waited almost without a break. A short burst stays below it.
const WAITS_MAX: u32 = 256;
/// The waits that a call cancels if it finds a free turn. The first calls of a sweep of all 64 outbox slots cancel those of the last.
const WAITS_CANCELLED: u32 = 32;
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

    /// Waits until a call that has the turn of its lane may take a connection, which it needs `by` then.
    pub(super) async fn turn(self: &Arc<Self>, by: Instant) -> Turn {
        if self.is_heavy.load(Relaxed) {
            return None;
        }
        if let Some(turn) = self.light_turns.try_take() {
            // Concurrent calls may lose a count, which does no harm.
            self.waits.store(self.waits.load(Relaxed).saturating_sub(WAITS_CANCELLED), Relaxed);
            return Some(turn);
        }
        // A call that has already waited in its lane keeps half of its time for opening a connection.
        let spare = by.saturating_duration_since(Instant::now()).saturating_sub(D::ANSWER_TIMEOUT / 2);
        if self.waits.fetch_add(1, Relaxed) < WAITS_MAX
            && let Ok(turn) = timeout(WAIT_MAX.min(spare), self.light_turns.take()).await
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
    // The count of waits stays, so a load that is still heavy lifts the limit again within about a hundred calls.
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

    use super::*;
    use crate::pool::lane::queue_deadline;

    /// Its pool never connects.
    fn common() -> Arc<CommonPool<Postgres>> {
        CommonPool::new(Pool::connect_lazy_with(PgConnectOptions::new_without_pgpass()))
    }

    async fn turn(common: &Arc<CommonPool<Postgres>>) -> Turn {
        common.turn(queue_deadline::<Postgres>()).await
    }

    /// Returns how long 15 callers take for this many calls of 10 ms each.
    async fn time_of(common: &Arc<CommonPool<Postgres>>, calls: u32) -> Duration {
        let caller = async |_| {
            for _ in 0..calls {
                let _turn = turn(common).await;
                sleep(Duration::from_millis(10)).await;
            }
        };
        let began = Instant::now();
        join_all((0..15).map(caller)).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_shares_three_connections_and_lasting_load_gets_all() {
        let common = common();
        assert_eq!(time_of(&common, 10).await, Duration::from_millis(500));
        let lasting = time_of(&common, 3000).await;
        assert!(lasting < Duration::from_secs(32), "30 s is the time without a limit: {lasting:?}");
        sleep(HEAVY_FOR + CLOSE_AFTER).await;
        assert_eq!(time_of(&common, 10).await, Duration::from_millis(500));
    }

    #[tokio::test(start_paused = true)]
    async fn the_sweeps_of_an_idle_node_are_light_load() {
        let common = common();
        for _ in 0..20 {
            assert_eq!(time_of(&common, 5).await, Duration::from_millis(250));
            sleep(Duration::from_secs(2)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_has_used_half_of_its_time_waits_for_no_other_lane() {
        let (common, began) = (common(), Instant::now());
        let _blocked = join_all((0..LIGHT_CONNECTIONS).map(|_| turn(&common))).await;
        assert!(common.turn(began + Postgres::ANSWER_TIMEOUT / 2).await.is_none());
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn blocked_calls_delay_the_others_once() {
        let (common, began) = (common(), Instant::now());
        let _blocked = join_all((0..LIGHT_CONNECTIONS).map(|_| turn(&common))).await;
        for _ in 0..3 {
            assert!(turn(&common).await.is_none());
        }
        assert_eq!(began.elapsed(), WAIT_MAX);
    }
}
