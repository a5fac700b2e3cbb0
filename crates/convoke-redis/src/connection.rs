use std::fmt;
use std::sync::Arc;

use convoke_core::backend::store::StoreError;
use redis::{Cmd, FromRedisValue};

use crate::pool::{RedisOperation, WatchedConnection};
use crate::reply::unexpected;
use crate::script::LuaScript;

/// The stores' Redis connection, for your own commands. It uses the same timeouts and reconnection watchdog.
///
/// ```no_run
/// # async fn count(stores: convoke_redis::Stores) -> Result<(), convoke_core::backend::store::StoreError> {
/// use convoke_redis::{LuaScript, redis};
///
/// let connection = stores.connection();
/// let orders: u64 = connection.query(redis::cmd("INCR").arg(connection.key("orders"))).await?;
///
/// // This script is idempotent, so it can be retried after a lost response.
/// let script = LuaScript::new("return redis.call('SET', KEYS[1], ARGV[1])");
/// connection.repeating().invoke::<()>(&script, &["orders:last"], &[b"o-1"]).await?;
/// # Ok(())
/// # }
/// ```
///
/// Do not use blocking commands such as `BLPOP`. They would block every other call on the shared connection.
#[derive(Debug, Clone)]
pub struct Connection {
    link: Arc<WatchedConnection>,
    prefix: Arc<str>,
    repeats: bool,
}

impl Connection {
    pub(crate) fn new(link: Arc<WatchedConnection>, prefix: &str) -> Self {
        Self { link, prefix: prefix.into(), repeats: false }
    }

    /// Returns an application key, such as `shop:app:stock`.
    ///
    /// The key starts with the stores' `key_prefix`, so namespaces do not share it and the Redis ACL permits
    /// it.
    pub fn key(&self, name: impl fmt::Display) -> String {
        format!("{}:app:{name}", self.prefix)
    }

    /// Returns a connection that retries after a lost response, until `command_timeout` expires. Use it only
    /// for idempotent commands.
    #[doc(alias = "retry")]
    #[must_use]
    pub fn repeating(&self) -> Self {
        Self { link: Arc::clone(&self.link), prefix: Arc::clone(&self.prefix), repeats: true }
    }

    /// Runs one command.
    ///
    /// # Errors
    /// - `Unavailable` if there was no response within `command_timeout`. The command may or may not have
    ///   run. To retry it automatically, use [`repeating`](Self::repeating).
    /// - `Refused` if the server returned an error, or a value that is not a `T`.
    pub async fn query<T: FromRedisValue>(&self, cmd: &Cmd) -> Result<T, StoreError> {
        self.run(RedisOperation::Command(cmd)).await
    }

    /// Runs a script. On Redis Cluster, all its keys must have the same hash tag.
    ///
    /// # Errors
    /// The same as [`query`](Self::query).
    pub async fn invoke<T: FromRedisValue>(
        &self,
        script: &LuaScript,
        keys: &[&str],
        args: &[&[u8]],
    ) -> Result<T, StoreError> {
        let call = args.iter().fold(script.call(keys), |call, arg| call.bytes(arg));
        self.run(RedisOperation::Script(&call)).await
    }

    async fn run<T: FromRedisValue>(&self, operation: RedisOperation<'_>) -> Result<T, StoreError> {
        let answer = if self.repeats {
            self.link.repeated(operation).await?
        } else {
            self.link.once(operation).await?
        };
        T::from_redis_value(answer).map_err(unexpected)
    }
}
