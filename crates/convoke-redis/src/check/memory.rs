//! How much of `maxmemory` is in use, and what follows for groups' claims.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use convoke_core::backend::store::{ClaimKey, RoomGauge};
use redis::{FromRedisValue, Value};

use crate::pool::{RedisOperation, WatchedConnection};

/// How long a group's claim is kept while memory is short. Redis cannot find the oldest ones without an index.
const SHORT_RETENTION: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(crate) struct MemoryWatch {
    is_short: AtomicBool,
    has_groups: AtomicBool,
    pub(crate) gauge: RoomGauge,
}

impl MemoryWatch {
    /// Reads the memory of the fullest shard. If that fails, the last reading stays.
    pub(crate) async fn read(&self, link: &WatchedConnection) {
        let shards = match link.one_attempt(RedisOperation::Command(redis::cmd("INFO").arg("memory"))).await {
            Ok(Value::Map(shards)) => shards.into_iter().map(|(_, info)| info).collect(),
            Ok(info) => vec![info],
            Err(_) => return,
        };
        let (percent, used, most) = shards.into_iter().filter_map(usage).max().unwrap_or_default();
        let (is_short, forecast) = (percent >= RoomGauge::SHORT_PERCENT, self.gauge.forecast(used, most));
        self.is_short.store(is_short, Ordering::Relaxed);
        let level =
            (percent >= RoomGauge::WARN_PERCENT).then(|| format!("Redis is {percent}% full{forecast}"));
        let window = (is_short && self.has_groups.load(Ordering::Relaxed))
            .then(|| RoomGauge::shorter_window(SHORT_RETENTION));
        self.gauge.report([level, window], "raise maxmemory, or shorten `retention`");
    }

    /// The time for which a completed claim is kept.
    pub(crate) fn retention(&self, key: &ClaimKey, wanted: Duration) -> Duration {
        if self.is_short.load(Ordering::Relaxed) && wanted > SHORT_RETENTION && key.is_of_group() {
            self.has_groups.store(true, Ordering::Relaxed);
            return SHORT_RETENTION;
        }
        wanted
    }
}

/// The percentage in use, the bytes in use and the limit. A server that evicts keys is always full, so it has none.
fn usage(info: Value) -> Option<(u64, u64, u64)> {
    let info =
        String::from_redis_value(info).ok().filter(|info| info.contains("maxmemory_policy:noeviction"))?;
    let number = |name| info.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
    let (used, most) = (number("used_memory:")?, number("maxmemory:")?);
    Some((used.saturating_mul(100).checked_div(most)?, used, most))
}
