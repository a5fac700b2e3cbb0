//! The private Redis server of a test app.
use convoke_redis::{Connection, Stores, redis::cmd};

use super::{Setup, TestApp, time::assert_real_time};
use crate::servers::RedisServer;

/// The number of messages that the outbox has ever taken, and the number of those that are still waiting.
const OUTBOX_COUNTS: &str = "
local counts = { ['entries-added'] = 0, length = 0 }
for _, slot in ipairs(redis.call('KEYS', 'convoke:{p??}:outbox:*')) do
  local info = redis.call('XINFO', 'STREAM', slot)
  for at = 1, #info, 2 do
    counts[info[at]] = counts[info[at]] and counts[info[at]] + info[at + 1]
  end
end
return { counts['entries-added'], counts.length }";

/// A server that stops when the last node on it is dropped.
#[derive(Debug)]
pub(super) struct TestRedis {
    pub(super) stores: Stores,
    _server: RedisServer,
}

impl Setup {
    /// Starts a private Redis server, and runs the app on it. It needs the `redis` feature.
    ///
    /// Handlers can take a `State<redis::Connection>` and stage a `redis::Commit`. If the app also has a SQL database, that
    /// holds the stores, as in production. Do not pause Tokio's time: [`advance`](TestApp::advance) skips ahead without that.
    /// See [`servers`](crate::servers) for how the executable is found.
    pub fn redis(mut self) -> Self {
        self.has_redis = true;
        self
    }
}

impl TestApp {
    /// Returns the app's Redis connection, so that the test can read or prepare keys. Injected faults do not affect it.
    ///
    /// # Panics
    /// Panics if the app was started without Redis.
    pub fn redis(&self) -> Connection {
        self.stores
            .redis
            .as_ref()
            .expect("the app has no Redis: call `redis` before `start`")
            .stores
            .connection()
    }
}

impl TestRedis {
    /// Returns `None` if Redis is not installed and the test named by `skippable` may be skipped.
    pub(super) async fn start(skippable: Option<&str>) -> Option<Self> {
        assert_real_time();
        let server = match skippable {
            Some(test) => RedisServer::start_or_skip(test).await?,
            None => RedisServer::start().await.unwrap_or_else(|error| panic!("{error}")),
        };
        let stores = Stores::connect(server.url()).await.unwrap_or_else(|error| panic!("{error}"));
        Some(Self { stores, _server: server })
    }

    /// Returns the number of messages that the outbox has ever taken, or `None` if some have not left it.
    pub(super) async fn relayed(&self) -> Option<i64> {
        let counts = self.stores.connection().repeating().query(cmd("EVAL").arg(OUTBOX_COUNTS).arg(0)).await;
        let (taken, waiting): (i64, i64) =
            counts.unwrap_or_else(|error| panic!("failed to read the outbox: {error}"));
        (waiting == 0).then_some(taken)
    }
}
