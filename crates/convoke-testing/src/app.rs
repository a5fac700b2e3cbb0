#[cfg(feature = "_sql")]
mod database;
mod faulty;
#[cfg(all(feature = "redis", unix))]
mod redis;
mod settle;
mod setup;
mod stores;
mod time;

use std::{fmt, ops::Deref, sync::Arc, time::Duration};

use convoke_core::{
    App, Mediator, Message, Node,
    dead_letter::DeadLetter,
    in_process::{Bus, InProcess},
};

use faulty::FaultyNode;
pub use setup::Setup;
use stores::TestStores;

/// The time for which a test waits for the app to rest. Paused time passes at once when nothing else is left to do.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a production app on a private in-process bus, for tests.
///
/// The app uses its normal pipeline, and every message is encoded and decoded, so tests also find
/// serialization errors.
///
/// A `TestApp` works as a [`Mediator`], so you can call `app.send(..)`, `app.query(..)` and
/// `app.publish(..)`. With `#[tokio::test(start_paused = true)]`, retry delays take no real time.
///
/// ```
/// # use convoke_core::{App, Command, Context, Handler, Outcome, wiring::{HandlerSpec, Options}};
/// # use convoke_testing::TestApp;
/// # async fn test(app: App) {
/// let app = TestApp::start(app).await;
/// // app.send(PlaceOrder { .. }).await.unwrap();
/// app.settled().await; // every request answered, every event handled
/// // assert_eq!(app.published::<OrderPlaced>(), [..]);
/// assert!(app.dead_letters().is_empty());
/// # }
/// ```
#[doc(alias = "test harness")]
pub struct TestApp {
    node: Node,
    mediator: Mediator,
    place: InProcess,
    stores: TestStores,
    faulty: Option<FaultyNode>,
}

impl TestApp {
    /// Creates a builder for a test app with a database or with fault injection.
    ///
    /// The closure builds the app again each time its node crashes. Create anything that must outlive the
    /// node, such as a database, outside the closure and clone it into each app.
    ///
    /// ```
    /// # use convoke_core::App;
    /// use convoke_testing::{Faults, TestApp};
    /// # async fn test(app: fn() -> App) {
    /// let app = TestApp::of(move || app()).faults(Faults::seeded().duplicate(0.2).crash(0.01)).start().await;
    /// // app.send(PlaceOrder { .. }).idempotency_key("order-17").await.unwrap();
    /// app.settled().await; // whatever went wrong in between
    /// println!("{} faults, {} deaths", app.faults().len(), app.deaths());
    /// # }
    /// ```
    pub fn of(app: impl Fn() -> App + Send + Sync + 'static) -> Setup {
        Setup::new(Arc::new(app))
    }

    /// Starts the app, replacing its transport and stores with in-process ones.
    ///
    /// # Panics
    /// Panics if the app cannot be built. The message lists every problem with its source location.
    pub async fn start(app: App) -> Self {
        Self::start_with(app, TestStores::in_process()).await
    }

    async fn start_with(app: App, stores: TestStores) -> Self {
        Self::start_on(app, Self::new_bus(), stores).await
    }

    fn new_bus() -> InProcess {
        let place = InProcess::new();
        place.bus().encode_always();
        place.bus().clock(); // before any timer starts
        place
    }

    /// Starts another node on the same bus and stores. Give it a different ID with `App::node`.
    ///
    /// # Panics
    /// The same as [`start`](Self::start).
    pub async fn start_beside(&self, app: App) -> Self {
        Self::start_on(app, self.place.another_node(), self.stores.clone()).await
    }

    async fn start_on(app: App, place: InProcess, stores: TestStores) -> Self {
        let started = stores.add_to(app).transport(place.another_node()).start().await;
        let node = started.unwrap_or_else(|error| panic!("{error}"));
        Self { mediator: node.mediator(), node, place, stores, faulty: None }
    }

    /// Shuts the node down gracefully and starts `app` in its place, without fault injection. The bus, the
    /// stores and all published events are kept.
    ///
    /// # Panics
    /// The same as [`start`](Self::start).
    pub async fn restart(self, app: App) -> Self {
        let Self { node, place, stores, faulty, .. } = self;
        if let Some(faulty) = faulty {
            faulty.stop().await;
        }
        node.stop().await;
        Self::start_on(app, place, stores).await
    }

    /// Returns the running node. With fault injection, this is the separate node that sends the test's calls,
    /// because the app's node may crash and restart.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Returns a handle for inspecting the bus and injecting duplicate deliveries.
    pub fn bus(&self) -> Bus {
        self.place.bus()
    }

    /// Lists the faults injected so far, in order.
    pub fn faults(&self) -> Vec<String> {
        self.faulty.as_ref().map(FaultyNode::made).unwrap_or_default()
    }

    /// Returns the number of injected crashes of the app's node.
    pub fn deaths(&self) -> usize {
        self.faulty.as_ref().map_or(0, FaultyNode::deaths)
    }

    /// The published events of type `E`, oldest first.
    pub fn published<E: Message>(&self) -> Vec<E> {
        self.bus().published()
    }

    /// The commands of type `C` that were sent, oldest first.
    pub fn sent<C: Message>(&self) -> Vec<C> {
        self.bus().sent()
    }

    /// Returns the dead-lettered messages.
    pub fn dead_letters(&self) -> Vec<DeadLetter> {
        self.bus().dead_letters()
    }

    /// Delivers every later event twice, concurrently.
    pub fn deliver_twice(&self) {
        self.bus().faults().deliver_twice(true);
    }

    /// Delivers every later event again after it is handled, as after a lost acknowledgement.
    pub fn redeliver(&self) {
        self.bus().faults().redeliver(true);
    }
}

impl Deref for TestApp {
    type Target = Mediator;
    fn deref(&self) -> &Mediator {
        &self.mediator
    }
}

impl fmt::Debug for TestApp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestApp").field("node", &self.node).finish_non_exhaustive()
    }
}
