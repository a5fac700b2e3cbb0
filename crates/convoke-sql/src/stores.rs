//! The public handle, and its implementations of the store traits.
pub(crate) mod begin;
mod cleanup;
mod flush;
mod idempotency;
mod inbox;
pub(crate) mod migrate;
mod outbox;
mod outbox_admin;
mod projection;
mod queue;

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use convoke_core::{Profile, health::Finding};
use sqlx::Pool;
use tracing::warn;

use crate::{
    base::{
        config::Config,
        error::{Error, ErrorKind},
    },
    database::{
        SqlDatabase,
        check::{Server, examine},
    },
    pool::Lanes,
    records::{claims::Claims, outbox::OutboxSlots},
    transaction::Transactions,
};
use cleanup::remove_expired;
use projection::ProjectionState;

/// Idempotency, inbox and outbox stores in your service's database. Cloning is cheap and shares the
/// connections.
pub struct Stores<D: SqlDatabase> {
    pub(crate) inner: Arc<SqlStoresInner<D>>,
}

pub(crate) struct SqlStoresInner<D: SqlDatabase> {
    pub(crate) pool: Pool<D>,
    pub(crate) server: Arc<OnceLock<Server>>,
    lanes: Arc<Lanes<D>>,
    claims: Arc<Claims<D>>,
    slots: Arc<OutboxSlots<D>>,
    transactions: Arc<Transactions<D>>,
    projections: ProjectionState,
}

impl<D: SqlDatabase> Stores<D> {
    /// Creates stores in this pool's database. This succeeds even if the database is unreachable, and the
    /// node's health then reports the outage.
    ///
    /// On Postgres, the stores open up to [`Config::connections_max`] additional connections, so that they keep working if
    /// handlers exhaust your pool. New connections use your pool's current connect options, so rotate credentials with
    /// [`Pool::set_connect_options`].
    ///
    /// # Errors
    /// Returns an error if the tables are missing or belong to a different version, if the server does not meet the
    /// requirements, or if it permanently rejects the connection.
    pub async fn connect(pool: &Pool<D>) -> Result<Self, Error> {
        Self::connect_with(pool, Config::default()).await
    }

    /// Like [`connect`](Self::connect), with a configuration.
    ///
    /// # Errors
    /// Returns the same errors as [`connect`](Self::connect).
    pub async fn connect_with(pool: &Pool<D>, config: Config) -> Result<Self, Error> {
        let stores = Self::unchecked(pool, config);
        match stores.vet().await {
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                warn!(%error, "failed to reach the database; retrying");
            }
            vetted => vetted?,
        }
        tokio::spawn(remove_expired(Arc::downgrade(&stores.inner)));
        Ok(stores)
    }

    /// Creates the stores without any I/O. They check the database before their first statement.
    pub(crate) fn unchecked(pool: &Pool<D>, config: Config) -> Self {
        let lanes = Arc::new(Lanes::new(pool, config));
        let (claims, slots) = (Arc::new(Claims::new(&lanes)), Arc::new(OutboxSlots::new(&lanes)));
        let transactions = Arc::new(Transactions::new(&lanes, &claims, &slots));
        let (pool, server, projections) = (pool.clone(), Arc::clone(&lanes.server), Default::default());
        let inner = SqlStoresInner { pool, server, lanes, claims, slots, transactions, projections };
        Self { inner: Arc::new(inner) }
    }

    /// Checks the database, unless it has already passed.
    pub(crate) async fn vet(&self) -> Result<(), Error> {
        self.inner.lanes.vet().await
    }

    /// Checks that a database meets the requirements of a node with the default [`Config`], without changing anything. The
    /// result also includes the checks that passed.
    ///
    /// # Errors
    /// Returns an error if the database cannot be queried.
    pub async fn check(pool: &Pool<D>) -> Result<Vec<Finding>, Error> {
        Self::check_with(pool, &Config::default()).await
    }

    /// Like [`check`](Self::check), for a node with this configuration.
    ///
    /// # Errors
    /// Returns an error if the database cannot be queried.
    pub async fn check_with(pool: &Pool<D>, config: &Config) -> Result<Vec<Finding>, Error> {
        Ok(examine(pool, config).await?.findings)
    }

    /// Returns the errors that a profile adds to those of the stores' own configuration.
    async fn findings_for(&self, profile: Profile) -> Vec<Finding> {
        let Lanes { pool, config, .. } = &*self.inner.lanes;
        if profile <= config.profile {
            return Vec::new();
        }
        match Self::check_with(pool, &config.clone().profile(profile)).await {
            // Unnamed errors do not depend on the profile, and the health check reports them.
            Ok(findings) => findings.into_iter().filter(|one| one.is_error() && one.name.is_some()).collect(),
            Err(error) => {
                vec![Finding::warning(D::LABEL, format!("the profile {profile} was not checked: {error}"))]
            }
        }
    }
}

impl<D: SqlDatabase> Clone for Stores<D> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner) }
    }
}

impl<D: SqlDatabase> From<Stores<D>> for convoke_core::Stores {
    fn from(stores: Stores<D>) -> Self {
        Self::with_outbox(stores)
    }
}

impl<D: SqlDatabase> fmt::Debug for Stores<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stores").field("database", &D::LABEL).finish_non_exhaustive()
    }
}
