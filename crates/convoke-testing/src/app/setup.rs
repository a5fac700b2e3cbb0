use std::{fmt, sync::Arc};

use convoke_core::App;

use super::{TestApp, faulty::FaultyNode};
use crate::Faults;

/// A builder for a [`TestApp`]. Create it with [`TestApp::of`].
#[must_use = "nothing runs until it is started"]
pub struct Setup {
    make: Make,
    faults: Option<Faults>,
}

/// Makes the app, once for each life of its node.
pub(super) type Make = Arc<dyn Fn() -> App + Send + Sync>;

impl Setup {
    pub(super) fn new(make: Make) -> Self {
        Self { make, faults: None }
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
    /// The same as [`TestApp::start`].
    pub async fn start(self) -> TestApp {
        match self.faults {
            None => TestApp::start((self.make)()).await,
            Some(faults) => FaultyNode::start(self.make, faults).await,
        }
    }
}

impl fmt::Debug for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setup").field("faults", &self.faults).finish_non_exhaustive()
    }
}
