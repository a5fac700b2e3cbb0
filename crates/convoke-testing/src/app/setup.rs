use std::{fmt, sync::Arc};

use convoke_core::App;

use super::{TestApp, faulty::FaultyNode, stores::TestStores};
use crate::Faults;

/// A builder for a [`TestApp`]. Create it with [`TestApp::of`].
#[must_use = "nothing runs until it is started"]
pub struct Setup {
    make: Make,
    faults: Option<Faults>,
    #[cfg(feature = "_sql")]
    pub(super) database: Option<super::database::DatabasePlan>,
    #[cfg(all(feature = "redis", unix))]
    pub(super) has_redis: bool,
}

/// Makes the app, once for each life of its node.
pub(super) type Make = Arc<dyn Fn() -> App + Send + Sync>;

impl Setup {
    pub(super) fn new(make: Make) -> Self {
        Self {
            make,
            faults: None,
            #[cfg(feature = "_sql")]
            database: None,
            #[cfg(all(feature = "redis", unix))]
            has_redis: false,
        }
    }

    /// Injects faults between the app and its broker and stores. The test's own calls are also affected,
    /// because they come from a separate node.
    pub fn faults(mut self, faults: Faults) -> Self {
        self.faults = Some(faults);
        self
    }

    /// Starts the app and prints the fault seed.
    ///
    /// # Panics
    /// The same as [`TestApp::start`]. It also panics if the database cannot be started or a migration fails.
    pub async fn start(self) -> TestApp {
        self.start_unless_skipped(None).await.expect("only a test with a name is skipped")
    }

    /// Like [`start`](Self::start), but prints a notice and returns `None` if the app needs a server that is not installed.
    ///
    /// # Panics
    /// The same as [`start`](Self::start). A missing server also panics if [servers are required](crate::servers).
    pub async fn start_or_skip(self, test: &str) -> Option<TestApp> {
        self.start_unless_skipped(Some(test)).await
    }

    #[cfg_attr(
        not(any(feature = "_sql", all(feature = "redis", unix))),
        expect(unused_variables, reason = "only a database needs a server")
    )]
    async fn start_unless_skipped(self, skippable: Option<&str>) -> Option<TestApp> {
        let first = (self.make)();
        let stores = TestStores::in_process();
        #[cfg(feature = "_sql")]
        let stores = match self.database {
            Some(plan) => TestStores::in_database(plan.create(first.name(), skippable).await?),
            None => stores,
        };
        #[cfg(all(feature = "redis", unix))]
        let stores = if self.has_redis {
            stores.with_redis(super::redis::TestRedis::start(skippable).await?)
        } else {
            stores
        };
        Some(match self.faults {
            None => TestApp::start_with(first, stores).await,
            Some(faults) => FaultyNode::start(first, self.make, faults, stores).await,
        })
    }
}

impl fmt::Debug for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setup").field("faults", &self.faults).finish_non_exhaustive()
    }
}
