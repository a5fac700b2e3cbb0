//! The stores that all nodes of a test share.
#[cfg(any(feature = "_sql", all(feature = "redis", unix)))]
use std::sync::Arc;

use convoke_core::{App, Stores, in_process::stores_in_process};

#[cfg(feature = "_sql")]
use super::database::TestDatabase;
#[cfg(all(feature = "redis", unix))]
use super::redis::TestRedis;

/// In-process stores, or those in the test's database.
#[derive(Debug, Clone)]
pub(super) struct TestStores {
    pub(super) stores: Stores,
    #[cfg(feature = "_sql")]
    pub(super) database: Option<Arc<TestDatabase>>,
    #[cfg(all(feature = "redis", unix))]
    pub(super) redis: Option<Arc<TestRedis>>,
}

impl TestStores {
    pub(super) fn in_process() -> Self {
        Self {
            stores: stores_in_process(),
            #[cfg(feature = "_sql")]
            database: None,
            #[cfg(all(feature = "redis", unix))]
            redis: None,
        }
    }

    #[cfg(feature = "_sql")]
    pub(super) fn in_database(database: TestDatabase) -> Self {
        Self {
            stores: database.database.clone().into(),
            database: Some(Arc::new(database)),
            #[cfg(all(feature = "redis", unix))]
            redis: None,
        }
    }

    #[cfg(all(feature = "redis", unix))]
    pub(super) fn with_redis(mut self, redis: TestRedis) -> Self {
        if !self.has_database() {
            self.stores = redis.stores.clone().into();
        }
        self.redis = Some(Arc::new(redis));
        self
    }

    /// Returns `true` if the stores are on SQL or Redis, and so run in real time.
    pub(super) fn has_database(&self) -> bool {
        #[cfg(all(feature = "redis", unix))]
        if self.redis.is_some() {
            return true;
        }
        #[cfg(feature = "_sql")]
        if self.database.is_some() {
            return true;
        }
        false
    }

    /// Replaces the app's stores, and gives its handlers the database.
    pub(super) fn add_to(&self, app: App) -> App {
        #[cfg(all(feature = "redis", unix))]
        let app = self.redis.iter().fold(app, |app, redis| app.state(redis.stores.connection()));
        #[cfg(feature = "_sql")]
        if let Some(test) = &self.database {
            return test.database.add_to(app);
        }
        app.stores(self.stores.clone())
    }

    /// Returns a number that grows with each message that a database's outbox takes, or `None` while messages are waiting there.
    pub(super) async fn relayed(&self) -> Option<i64> {
        #[cfg(feature = "_sql")]
        if let Some(database) = &self.database {
            return database.relayed().await;
        }
        #[cfg(all(feature = "redis", unix))]
        if let Some(redis) = &self.redis {
            return redis.relayed().await;
        }
        Some(0)
    }
}
