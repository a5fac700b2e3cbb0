use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoke_core::{
    BoxFuture,
    backend::store::StoreError,
    health::{Finding, Severity},
};
use redis::Value;
use tracing::warn;

use crate::check::{LayoutWatch, MemoryWatch, examine};
use crate::config::Config;
use crate::connection::Connection;
use crate::error::{Error, ErrorKind};
use crate::keys::StoreKeys;
use crate::pool::{RedisOperation, WatchedConnection};
use crate::recent_fences::{RETENTION_MIN, RecentFences};
use crate::reply::ReplyParts;
use crate::script::ScriptCall;
use crate::waiters::RecordWaiters;

/// Idempotency, inbox and outbox stores on Redis. Cloning is cheap and shares the connection.
#[derive(Clone)]
pub struct Stores {
    pub(crate) inner: Arc<RedisStoresInner>,
}

pub(crate) struct RedisStoresInner {
    pub(crate) link: Arc<WatchedConnection>,
    pub(crate) keys: StoreKeys,
    pub(crate) layout: Arc<LayoutWatch>,
    pub(crate) memory: MemoryWatch,
    pub(crate) recent_fences: RecentFences,
    pub(crate) channel: String,
    pub(crate) waiters: Arc<RecordWaiters>,
    pub(crate) poll_interval: Duration,
    pub(crate) abandoned_retention: Duration,
    /// True if the server was found to be one we can work with.
    checked: AtomicBool,
    /// Held while the servers are being checked.
    checking: Arc<tokio::sync::Mutex<()>>,
}

impl Stores {
    /// Connects with the default settings. See [`connect_with`](Self::connect_with).
    ///
    /// # Errors
    ///
    /// As [`connect_with`](Self::connect_with).
    pub async fn connect(url: impl Into<String>) -> Result<Self, Error> {
        Self::connect_with(Config::new(url)).await
    }

    /// Connects with this configuration. This succeeds even if Redis is unreachable. Use `ping` to check the
    /// connection.
    ///
    /// `docs/security/redis-acl.conf` lists the permissions that the Redis user needs. If one is missing,
    /// startup fails with the command's name.
    ///
    /// # Errors
    /// Returns an error for a permanent problem: an invalid configuration, rejected credentials or
    /// certificates, or an unsupported server.
    pub async fn connect_with(config: Config) -> Result<Self, Error> {
        Self::connected(config).await
    }

    /// Boxed, so that the way to a server is compiled here, and not once more for each program.
    fn connected(config: Config) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::on_new_connection(config))
    }

    async fn on_new_connection(config: Config) -> Result<Self, Error> {
        let waiters = Arc::new(RecordWaiters::default());
        config.validate()?;
        let keys = StoreKeys::new(&config.key_prefix, config.partitions);
        let channel = keys.channel();
        let link = Arc::new(WatchedConnection::new(&config, channel.clone(), Arc::clone(&waiters))?);
        let (poll_interval, abandoned_retention) =
            (config.poll_interval, config.abandoned_retention.max(RETENTION_MIN));
        let checked = AtomicBool::new(false);
        let inner = RedisStoresInner {
            layout: LayoutWatch::new(Arc::clone(&link), keys.clone()),
            link,
            keys,
            memory: MemoryWatch::default(),
            recent_fences: RecentFences::new(config.partitions),
            channel,
            waiters,
            poll_interval,
            abandoned_retention,
            checked,
            checking: Arc::default(),
        };
        let stores = Self { inner: Arc::new(inner) };
        match stores.vet().await {
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                warn!(%error, "failed to reach Redis; retrying");
                Ok(stores)
            }
            vetted => vetted.map(|()| stores),
        }
    }

    /// Checks the server's version and configuration, and whether it was previously used with different
    /// settings.
    ///
    /// # Errors
    /// Returns an error if the server cannot be queried.
    pub async fn check(&self) -> Result<Vec<Finding>, Error> {
        examine(&self.inner.link, &self.inner.keys).await
    }

    /// Returns a connection for your own keys.
    #[must_use]
    pub fn connection(&self) -> Connection {
        Connection::new(Arc::clone(&self.inner.link), self.inner.keys.prefix())
    }

    /// Checks until the server was found good once, and says what is not.
    pub(crate) async fn vet(&self) -> Result<(), Error> {
        if self.inner.checked.load(Ordering::Acquire) {
            return Ok(());
        }
        let (turn, stores) = (Arc::clone(&self.inner.checking).lock_owned().await, self.clone());
        // In a task, because one silent server makes the check take longer than a health check waits.
        let checking = tokio::spawn(async move {
            let _turn = turn;
            stores.vet_in_turn().await
        });
        checking
            .await
            .map_err(|error| Error::unavailable("redis: the check was interrupted").because(error))?
    }

    async fn vet_in_turn(&self) -> Result<(), Error> {
        if self.inner.checked.load(Ordering::Acquire) {
            return Ok(());
        }
        let findings = self.check().await?;
        if let Some(refusal) = Finding::refusal(&findings) {
            return Err(Error::unsupported(refusal));
        }
        for finding in findings.iter().filter(|finding| finding.severity > Severity::Fine) {
            warn!("{finding}");
        }
        self.inner.layout.passed();
        self.inner.checked.store(true, Ordering::Release);
        Ok(())
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.inner.link.endpoint.is_cluster()
    }

    /// Runs one of our scripts. Each may run several times as well as once.
    pub(crate) async fn run(&self, call: ScriptCall<'_>) -> Result<ReplyParts, StoreError> {
        self.inner.layout.confirm().await?;
        self.inner.link.repeated(RedisOperation::Script(&call)).await.map(ReplyParts::new)
    }

    pub(crate) async fn command(&self, cmd: &redis::Cmd) -> Result<Value, StoreError> {
        self.inner.layout.confirm().await?;
        self.inner.link.repeated(RedisOperation::Command(cmd)).await
    }
}

impl From<Stores> for convoke_core::Stores {
    fn from(stores: Stores) -> Self {
        Self::with_outbox(stores)
    }
}

impl fmt::Debug for Stores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stores")
            .field("endpoint", &self.inner.link.endpoint)
            .field("keys", &self.inner.keys)
            .finish_non_exhaustive()
    }
}
