//! The stores of a node on key-value buckets of JetStream.
//!
//! # Where
//! Three buckets per namespace, which `nats kv` can show: `<NAMESPACE>_CLAIMS`, `<NAMESPACE>_INBOX` and, where handlers wait for events,
//! `<NAMESPACE>_AWAITED`. The first node that needs one creates it. A claim is at `<scope>.<key in base64url>`, with `/` for
//! each `:` of the scope. A key that is a UUID in lower case with hyphens is written as `=` and its 16 bytes in base64url.
//!
//! # Why one completed run holds
//! Each change of a record is one publish that the server stores only if the revision it was decided on is still the
//! latest. Of any number of claims one is stored; the others read how it stands. The fence is the revision of the
//! claim's own write, so it grows over the whole bucket, also across the expiry of a record.
//!
//! # Whose clock
//! The server's alone: a lease begins at the time the server gave the stored record, and has ended when the server's
//! time, asked for within the last second, is later by the lease. Nodes whose clocks disagree agree on every lease;
//! from our side only time since an answer is added, so an old reading errs towards a lease that still holds. In a
//! cluster of servers a new leader's clock counts, so keep theirs synchronised: a lease ends early or late by as much
//! as they differ. Who is then taken over is fenced.

mod bucket;
mod claims;
mod clock;
mod config;
mod decide;
mod declaration;
mod held;
mod inbox;
mod key;
mod record;
mod records;
mod room;
mod sweep;
mod waiters;

use std::{
    fmt,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use tokio::{sync::Semaphore, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    base::{config::Config, error::Error},
    connection::lame_duck,
    connection::{ServerConnection, request::RequestInbox},
};
use bucket::{BucketAccess, RecordBucket};
use clock::ServerClock;
use held::HeldClaims;
use room::ClaimRoom;
use waiters::ClaimWaiters;

pub use config::StoresConfig;
pub use inbox::CHECKPOINT_BYTES_MAX;
pub(crate) use records::{NodeRecord, NodeRecords};

/// The declarations of the buckets.
pub(crate) fn declared(stores: &StoresConfig, config: &Config) -> [serde_json::Value; 3] {
    [declaration::claims, declaration::inbox, declaration::awaited].map(|bucket| bucket(stores, config))
}

/// The time for which a start waits for the server before it goes on without.
const START_WAIT: Duration = Duration::from_secs(3);

/// Idempotency and inbox stores on NATS key-value buckets. Cloning is cheap and shares the connection.
///
/// The service's [`permissions`](crate::permissions()) include everything that these stores need.
///
/// The stores are only as durable as the server. Unless `sync_interval` is `always`, a server syncs to disk
/// every two minutes, so a power failure can lose recent writes. With three replicas, a majority would have
/// to lose them.
///
/// ```no_run
/// # async fn start() -> Result<(), convoke_nats::Error> {
/// let stores = convoke_nats::Stores::connect("nats://127.0.0.1:4222").await?;
/// let for_the_app: convoke_core::Stores = stores.into();
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Stores {
    inner: Arc<StoresInner>,
}

struct StoresInner {
    claims: RecordBucket,
    inbox: RecordBucket,
    awaited: RecordBucket,
    clock: ServerClock,
    held: HeldClaims,
    room: ClaimRoom,
    waiters: Arc<ClaimWaiters>,
    timeout: Duration,
    /// Tells our own repeated writes of a checkpoint from those of others.
    writer: uuid::Uuid,
    /// Set if the stores have a connection of their own.
    lame_duck: OnceLock<AbortOnDropHandle<()>>,
}

/// Refers to stores for as long as the application uses them.
#[derive(Debug, Clone, Default)]
pub(crate) struct WeakStores(Weak<StoresInner>);

impl WeakStores {
    /// The declarations of the inbox bucket and the claims bucket, or none if the stores were dropped.
    pub(crate) fn buckets(&self) -> Vec<serde_json::Value> {
        let Some(stores) = self.0.upgrade() else { return Vec::new() };
        [&stores.inbox, &stores.claims].into_iter().filter_map(RecordBucket::declaration).cloned().collect()
    }
}

impl Stores {
    /// Connects with the default configuration to one server URL, or several separated by commas.
    ///
    /// This succeeds even if the server is unreachable, and keeps connecting in the background.
    ///
    /// # Errors
    /// Returns an error if a URL is malformed.
    pub async fn connect(url: impl AsRef<str>) -> Result<Self, Error> {
        Self::connect_with(Config::new(url), StoresConfig::default()).await
    }

    /// Connects with this configuration. This succeeds even if the server is unreachable.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid, for example a malformed URL or an unreadable file.
    pub async fn connect_with(config: Config, stores: StoresConfig) -> Result<Self, Error> {
        stores.check()?;
        let link = ServerConnection::connect(&config).await?;
        let inbox = Arc::new(RequestInbox::open(Arc::clone(&link)).await?);
        if !link.connected_by(Instant::now() + START_WAIT).await {
            tracing::warn!("{}", crate::connection::health::unreachable(&link));
        }
        let stores = Self::on(&link, &inbox, &config, stores)?;
        stores.inner.lame_duck.get_or_init(|| lame_duck::follow(&link, &inbox));
        Ok(stores)
    }

    pub(crate) fn downgrade(&self) -> WeakStores {
        WeakStores(Arc::downgrade(&self.inner))
    }

    /// On a connection that is there.
    pub(crate) fn on(
        link: &Arc<ServerConnection>,
        inbox: &Arc<RequestInbox>,
        nats: &Config,
        config: StoresConfig,
    ) -> Result<Self, Error> {
        config.check()?;
        let access = Arc::new(BucketAccess {
            link: Arc::clone(link),
            inbox: Arc::clone(inbox),
            window: Semaphore::new(config.window),
        });
        let inner = StoresInner {
            claims: RecordBucket::new(&access, &config.namespace, declaration::claims(&config, nats)),
            inbox: RecordBucket::new(&access, &config.namespace, declaration::inbox(&config, nats)),
            awaited: RecordBucket::new(&access, &config.namespace, declaration::awaited(&config, nats)),
            clock: ServerClock::default(),
            held: HeldClaims::default(),
            room: ClaimRoom::default(),
            waiters: Arc::new(ClaimWaiters::new(link)),
            timeout: config.timeout,
            writer: uuid::Uuid::now_v7(),
            lame_duck: OnceLock::new(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.inner.timeout
    }
}

impl From<Stores> for convoke_core::Stores {
    fn from(stores: Stores) -> Self {
        Self { awaited: Arc::new(inbox::AwaitedEvents(stores.clone())), ..Self::of(stores) }
    }
}

impl fmt::Debug for Stores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stores")
            .field("claims", &self.inner.claims.stream())
            .field("inbox", &self.inner.inbox.stream())
            .finish_non_exhaustive()
    }
}
