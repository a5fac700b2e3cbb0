mod batches;
mod caller;
mod check;
mod groups;
mod live;
mod mistakes;
mod read_models;
mod start;
mod tenant;

use std::{
    any::{TypeId, type_name},
    collections::HashSet,
    fmt,
    panic::Location,
    sync::Arc,
};

use tower_layer::Layer;
use tower_service::Service as TowerService;

use crate::{
    BoxError,
    backend::{coordinator::Coordinator, forward::Forwarder, stores::Stores, transport::Transport},
    config::{Config, edition::Edition},
    handler::{
        Handlers,
        behavior::{self, Answer, Behavior, Delivery, NextService, Wrap},
        catalog::{Catalog, Entry, ExpectedMessage},
        description::Description,
        registry::Registry,
        state::{Provide, StateMap},
        tower_bridge,
    },
    in_process::InProcess,
    message::{Event, envelope::Headers, start_error::Error},
    runtime::{
        lifecycle::Node,
        live::LiveListeners,
        node::HealthCheck,
        projection::KeptType,
        singleton::{Singleton, SingletonTask},
    },
    workflow::Waits,
};

pub use check::BuildError;
pub use start::Built;

/// A builder that describes a service: its handlers, state, middleware, transport and stores.
///
/// An `App` does nothing until you [`start`](Self::start) it. By default it uses an in-process bus and
/// in-process stores, so it needs no server.
///
/// ```no_run
/// # use convoke_core::{App, behavior::Retry};
/// # #[derive(Clone)] struct Prices;
/// # async fn start() -> Result<(), convoke_core::Error> {
/// let node = App::new("orders")
///     .state(Prices) // handlers can take `State<Prices>`
///     .behavior(Retry::attempts(3))
///     .discover() // registers every `#[handler]`
///     .start()
///     .await?;
/// # Ok(())
/// # }
/// ```
pub struct App {
    name: String,
    node: Option<String>,
    config: Config,
    edition: Edition,
    transport: Option<Arc<dyn Transport>>,
    coordinator: Option<Arc<dyn Coordinator>>,
    forwarder: Option<Arc<dyn Forwarder>>,
    singletons: Vec<(String, Box<dyn SingletonTask>)>,
    health_checks: Vec<HealthCheck>,
    stores: Option<Stores>,
    state: StateMap,
    registry: Registry,
    wraps: Vec<Wrap>,
    /// The types of the behaviours and layers that must see each message.
    unbatched_wraps: Vec<&'static str>,
    carried: Vec<String>,
    caller_rules: crate::runtime::claim::request_mark::CallerRules,
    tenant_header: Option<String>,
    live: LiveListeners,
    awaited: HashSet<&'static str>,
    kept: Vec<KeptType>,
    never_rebuilt: Vec<String>,
    views_may_forget: bool,
    by_hand: HashSet<TypeId>,
    groups: groups::GroupDeclarations,
    functions: Vec<(TypeId, &'static str, &'static Location<'static>)>,
    discover: Discover,
    expected: Vec<ExpectedMessage>,
    problems: Vec<String>,
}

enum Discover {
    Nothing,
    Everything,
    Crates(Vec<&'static str>),
}

impl App {
    /// Creates a service with this name.
    ///
    /// All nodes of a service use the same name, which also names their queue groups. It has 1 to 64 letters,
    /// digits, `-` or `_`.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            node: None,
            config: Config::default(),
            edition: Edition::Original,
            transport: None,
            coordinator: None,
            forwarder: None,
            singletons: Vec::new(),
            health_checks: Vec::new(),
            stores: None,
            state: StateMap::default(),
            registry: Registry::default(),
            wraps: Vec::new(),
            unbatched_wraps: Vec::new(),
            carried: Vec::new(),
            caller_rules: crate::runtime::claim::request_mark::CallerRules::default(),
            tenant_header: None,
            live: LiveListeners::default(),
            awaited: HashSet::new(),
            kept: Vec::new(),
            never_rebuilt: Vec::new(),
            views_may_forget: false,
            by_hand: HashSet::new(),
            groups: groups::GroupDeclarations::default(),
            functions: Vec::new(),
            discover: Discover::Nothing,
            expected: Vec::new(),
            problems: Vec::new(),
        }
    }

    /// Chooses the defaults and checks of an edition. The only one is 2027, and new programs should use it.
    ///
    /// Without an edition, a program keeps the defaults of version 0.1.2, and likely mistakes are warnings instead
    /// of errors. Nodes with and without an edition can run together. Another year fails [`build`](Self::build).
    #[must_use]
    pub fn edition(mut self, year: u16) -> Self {
        match Edition::of_year(year) {
            Some(edition) => self.edition = edition,
            None => self.problems.push(format!("there is no edition {year}: use `.edition(2027)`")),
        }
        self.edition.apply_to(&mut self.config);
        self
    }

    /// Sets the node's ID, which may contain letters, digits, `-` and `_`. Default: the host name.
    ///
    /// Keep the ID stable across restarts. The node uses it to receive the events that were published while
    /// it was down.
    #[must_use]
    pub fn node(mut self, id: impl Into<String>) -> Self {
        self.node = Some(id.into());
        self
    }

    /// Sets the node's configuration.
    #[must_use]
    pub fn config(mut self, config: Config) -> Self {
        self.config = config;
        self.edition.apply_to(&mut self.config);
        self
    }

    /// Returns the name of the service.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the node's configuration so that you can change individual fields.
    pub fn config_mut(&mut self) -> &mut Config {
        &mut self.config
    }

    /// Sets the transport that delivers messages. Default: an in-process bus.
    #[doc(alias = "broker")]
    #[must_use]
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.transport = Some(Arc::new(transport));
        self
    }

    /// Returns `true` if a transport was set.
    pub fn has_transport(&self) -> bool {
        self.transport.is_some()
    }

    /// Sets the idempotency, inbox and outbox stores. Default: in-process stores.
    ///
    /// An app that handles idempotent commands over a networked transport needs shared stores, and fails at
    /// startup without them.
    #[must_use]
    pub fn stores(mut self, stores: impl Into<Stores>) -> Self {
        self.stores = Some(stores.into());
        self
    }

    /// Returns `true` if stores were set.
    pub fn has_stores(&self) -> bool {
        self.stores.is_some()
    }

    /// Returns the stores, if they were set.
    #[doc(hidden)]
    pub fn given_stores(&self) -> Option<&Stores> {
        self.stores.as_ref()
    }

    /// Sets the coordinator that elects a leader for `#[handler(leader)]` handlers and
    /// [`singleton`](Self::singleton)s.
    ///
    /// The node leaves the cluster when it stops.
    #[doc(alias = "leader election")]
    #[must_use]
    pub fn cluster(mut self, cluster: impl Coordinator) -> Self {
        self.coordinator = Some(Arc::new(cluster));
        self
    }

    /// Sets how requests are forwarded to the leader.
    ///
    /// By default they use the [`cluster`](Self::cluster)'s own connections, or the transport if the cluster
    /// has none. If your network allows only HTTP, use `convoke::http::HttpForwarder`.
    #[must_use]
    pub fn forwarder(mut self, forwarder: impl Forwarder) -> Self {
        self.forwarder = Some(Arc::new(forwarder));
        self
    }

    /// Adds a task that runs on a node for as long as that node is the leader. See [`Singleton`].
    #[must_use]
    pub fn singleton(mut self, name: impl Into<String>, singleton: impl Singleton) -> Self {
        self.singletons.push((name.into(), Box::new(singleton)));
        self
    }

    /// Adds a readiness check for a dependency of your handlers, such as a database.
    ///
    /// The node is degraded if `check` takes longer than 500 ms, and not ready if it has not passed for 3 s.
    /// The check runs at startup, every few seconds, and each time the node's health is requested.
    #[doc(alias = "readiness")]
    #[must_use]
    pub fn health_check<C, F, E>(mut self, name: impl Into<String>, check: C) -> Self
    where
        C: Fn() -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<BoxError>,
    {
        self.health_checks.push(HealthCheck::new(name, check));
        self
    }

    /// Adds a value that services and handler functions can request by its type.
    #[doc(alias = "dependency injection")]
    #[track_caller]
    #[must_use]
    pub fn state<T: Provide>(mut self, value: T) -> Self {
        let at = Location::caller();
        if let Some(first) = self.state.insert(value, at) {
            self.problems.push(format!(
                "the state has two values of type `{}`; remove one:\n    {first}\n    {at}",
                type_name::<T>()
            ));
        }
        self
    }

    /// Adds a service instance that you constructed yourself. `discover` then skips its type.
    #[must_use]
    pub fn service<S: Handlers>(mut self, service: S) -> Self {
        self.by_hand.insert(TypeId::of::<S>());
        Arc::new(service).register(&mut self.registry);
        self
    }

    /// Subscribes to an event type so that workflows can wait for it with
    /// [`Context::wait`](crate::Context::wait).
    ///
    /// The first event of each key is kept for at least 30 days, so a workflow that starts waiting later
    /// still finds it. The event type needs a `key`.
    #[must_use]
    pub fn awaits<E: Event>(mut self) -> Self {
        if self.awaited.insert(E::NAME) { self.service(Waits::<E>::new()) } else { self }
    }

    /// Adds one `#[handler]` function.
    #[track_caller]
    #[must_use]
    pub fn function<F: 'static>(mut self, function: F) -> Self {
        self.functions.push((Entry::type_of(function), type_name::<F>(), Location::caller()));
        self
    }

    /// Adds every `#[derive(Service)]` type and `#[handler] fn` that is linked into the program.
    #[must_use]
    pub fn discover(mut self) -> Self {
        self.discover = Discover::Everything;
        self
    }

    /// Like [`discover`](Self::discover), but only for the listed crates:
    /// `.discover_in(crates![orders, billing])`.
    #[must_use]
    pub fn discover_in(mut self, crates: &[&'static str]) -> Self {
        self.discover = Discover::Crates(crates.to_vec());
        self
    }

    /// Makes [`build`](Self::build) fail if any of these messages has no handler.
    #[must_use]
    pub fn expects(mut self, catalog: Catalog) -> Self {
        self.expected.extend(catalog.0);
        self
    }

    /// Propagates these headers from each handled message to the messages that its handler causes.
    ///
    /// This applies to every message that is sent, published, enqueued or staged through the
    /// [`Context`](crate::Context) or its mediator. A header that the sender sets explicitly takes
    /// precedence.
    ///
    /// ```
    /// # use convoke_core::App;
    /// let app = App::new("orders").carry(["tenant"]);
    /// ```
    #[doc(alias = "propagate", alias = "baggage")]
    #[must_use]
    pub fn carry(mut self, headers: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        for name in headers {
            let name = name.as_ref().to_ascii_lowercase();
            if let Err(problem) = Headers::default().insert(&name, "") {
                self.problems.push(format!("invalid header `{name}`: {problem}"));
            }
            self.carried.push(name);
        }
        self
    }

    /// Adds middleware that runs around every handler.
    ///
    /// Behaviours and layers form one list, and the first one added is the outermost. Tracing, deadlines,
    /// validation and idempotency always run outside that list.
    #[doc(alias = "middleware")]
    #[must_use]
    pub fn behavior<B: Behavior>(mut self, behavior: B) -> Self {
        self.wraps.push(behavior::wrap(behavior));
        self.unbatched_wraps.extend((!B::ACCEPTS_BATCHES).then(std::any::type_name::<B>));
        self
    }

    /// Adds a tower layer to the same list as [`behavior`](Self::behavior).
    ///
    /// The layer is applied once per handler. `ConcurrencyLimitLayer::new(8)` therefore allows eight calls
    /// per handler, and its `Global` variant allows eight per node.
    #[doc(alias = "middleware")]
    #[must_use]
    pub fn layer<L>(mut self, layer: L) -> Self
    where
        L: Layer<NextService> + Send + Sync + 'static,
        L::Service: TowerService<Delivery, Response = Answer> + Clone + Send + Sync + 'static,
        <L::Service as TowerService<Delivery>>::Error: Into<BoxError>,
        <L::Service as TowerService<Delivery>>::Future: Send,
    {
        self.wraps.push(tower_bridge::wrap(layer));
        self.unbatched_wraps.push(std::any::type_name::<L>());
        self
    }

    /// Replaces the transport and the stores with in-process ones, so that a test can run a production app.
    #[must_use]
    pub fn on(self, bus: InProcess, stores: Stores) -> Self {
        self.transport(bus).stores(stores)
    }

    /// Checks the wiring without doing any I/O.
    ///
    /// # Errors
    /// Returns all wiring errors together, each with its source location.
    pub fn build(self) -> Result<Built, BuildError> {
        check::build(self)
    }

    /// Checks the wiring, connects, declares streams and starts handling messages.
    ///
    /// If the broker is unreachable, the node still starts. It becomes ready once it has connected.
    ///
    /// # Errors
    /// Returns an error for a permanent problem, such as bad wiring or rejected credentials.
    pub async fn start(self) -> Result<Node, Error> {
        self.build()?.start().await
    }

    /// Describes the service without connecting to anything. Use it to implement a `describe` command.
    ///
    /// # Errors
    /// The same as [`build`](Self::build).
    pub fn describe(self) -> Result<Description, BuildError> {
        self.build().map(|built| built.describe())
    }

    /// Lists the services and functions that `discover` would find, each with its crate and source location.
    pub fn linked() -> Vec<String> {
        let line = |e: &Entry| format!("{} ({}, {})", e.title, e.crate_name(), e.at);
        let mut lines: Vec<_> = inventory::iter::<Entry>().map(line).collect();
        lines.sort();
        lines
    }
}

impl fmt::Debug for App {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("App")
            .field("name", &self.name)
            .field("registry", &self.registry)
            .finish_non_exhaustive()
    }
}
