//! One node of many. NATS delivers its messages, and Postgres, Redis or NATS stores its orders.
use std::{sync::Arc, time::Duration};

use axum::Router;
use convoke::{
    App, Error, Mediator, Stores,
    backend::transport::Transport,
    http::ServedNode,
    in_process::{InProcess, stores_in_process},
    nats, redis,
    sql::{self, sqlx::postgres::PgPoolOptions},
};
use tokio::{net::TcpListener, time::timeout};
use tracing::warn;

use crate::{
    Effects, EventFeed, Repository, app,
    cluster::Membership,
    http::{Guards, InCluster, routes},
    repository::{JetStreamOrders, OrderRepository, RedisOrders, SqlOrders},
    settings::Settings,
    start_error,
};

/// How long a query waits for a connection to the database.
const CONNECTED_WITHIN: Duration = Duration::from_millis(2500);
/// How long a database may take to make its tables at the start.
const PREPARED_WITHIN: Duration = Duration::from_secs(15);
const NO_RESPONSE: &str = "the database accepts connections but does not respond; if it is behind a pooler, the pool size \
    may be too small (`default_pool_size` in PgBouncer)";

/// Starts a node, which also serves `metrics`. It waits in the background for servers that are unavailable.
///
/// # Errors
/// Returns a sentence that names a permanent problem and its fix.
pub async fn start(settings: &Settings, metrics: Router<Mediator>) -> Result<ServedNode, Error> {
    start_on(settings, metrics, |transport, stores| (transport, stores)).await
}

/// Like [`start`], but lets a test wrap the transport and the stores.
///
/// # Errors
/// The same as [`start`].
pub async fn start_on<T: Transport>(
    settings: &Settings,
    metrics: Router<Mediator>,
    around: impl FnOnce(nats::Transport, Stores) -> (T, Stores),
) -> Result<ServedNode, Error> {
    let Settings { service, own } = settings;
    // Mistakes in the settings are reported before anything is connected.
    let effects = own.effects_url.as_ref().map(|url| Effects::to(url.expose())).transpose();
    let (effects, guards) = (effects.map_err(Error::start)?.unwrap_or_default(), Guards::of(own)?);
    let listener = listen(&service.listen, "--listen").await?;
    let (membership, feed) = (Membership::start(settings).await?, EventFeed::default());
    let (mut app, orders) = if let Some(membership) = membership.as_ref().filter(|_| !own.cluster.nats) {
        let orders = membership.orders();
        (app(orders.clone(), feed.clone(), effects).on(InProcess::new(), stores_in_process()), orders)
    } else {
        let transport = nats::Transport::connect_with(service.nats.clone().unwrap_or_default()).await;
        let transport = transport.map_err(start_error)?;
        let (stores, orders) = storage(service, &transport).await?;
        let (transport, stores) = around(transport, stores);
        (app(orders.clone(), feed.clone(), effects).transport(transport).stores(stores), orders)
    };
    if let Some(membership) = &membership {
        app = membership.join(app, orders.clone());
    }
    let cluster = membership.map(|membership| InCluster { membership, orders });
    serve(app, routes(feed, own.role, guards, cluster), metrics, service.clone(), listener).await
}

/// Runs an app and its routes as a service.
///
/// # Errors
/// The same as [`start`].
pub async fn serve(
    app: App,
    routes: Router<Mediator>,
    metrics: Router<Mediator>,
    settings: convoke::Settings,
    listener: TcpListener,
) -> Result<ServedNode, Error> {
    convoke::run(app)
        .settings(settings)
        .listener(listener)
        .routes(routes)
        .admin_routes(metrics)
        .version(env!("CARGO_PKG_VERSION"))
        .start()
        .await
}

/// Binds a socket.
///
/// # Errors
/// Returns a sentence that names the `flag` which chooses another address.
pub async fn listen(address: &str, flag: &str) -> Result<TcpListener, Error> {
    TcpListener::bind(address).await.map_err(|error| {
        Error::start(format!(
            "cannot listen on {address} ({error}): choose another one with {flag}, or stop the program that uses it"
        ))
    })
}

/// Returns Convoke's stores and the orders, which are always on the same server.
async fn storage(
    settings: &convoke::Settings,
    nats: &nats::Transport,
) -> Result<(Stores, Repository), Error> {
    match (&settings.database.url, &settings.redis) {
        (Some(_), Some(_)) => Err(Error::start(
            "orders are stored in either Redis or a database; set only one of --redis and --database",
        )),
        (Some(url), None) => in_postgres(url, settings).await,
        (None, Some(config)) => {
            let stores = redis::Stores::connect_with(config.clone()).await.map_err(start_error)?;
            let orders = RedisOrders::new(&stores.connection(), &config.key_prefix);
            Ok((stores.into(), Arc::new(orders)))
        }
        (None, None) => {
            let copies = settings.nats.as_ref().map_or(1, nats::Config::copies);
            let orders = JetStreamOrders::new(nats.jetstream(), &settings.namespace, copies);
            Ok((nats.stores_with(settings.stores.clone()).map_err(start_error)?.into(), Arc::new(orders)))
        }
    }
}

/// Unlike `Program::database`, this starts without the database, and creates the tables once it responds.
async fn in_postgres(url: &str, settings: &convoke::Settings) -> Result<(Stores, Repository), Error> {
    sql::check_single_host(url).map_err(start_error)?;
    let is_postgres = ["postgres://", "postgresql://"].iter().any(|scheme| url.starts_with(scheme));
    let options = url.parse().ok().filter(|_| is_postgres).ok_or_else(|| {
        // Without the address, which may hold a password.
        Error::start(
            "the address of the database is malformed: write postgres://user:password@host:5432/orders",
        )
    })?;
    let pool = PgPoolOptions::new().max_connections(settings.database.pool_size.get());
    let pool = pool.acquire_timeout(CONNECTED_WITHIN).connect_lazy_with(options);
    let connected = timeout(PREPARED_WITHIN, SqlOrders::connect_with(&pool, settings.sql())).await;
    let (stores, orders) = connected.map_err(|_| Error::start(NO_RESPONSE))?.map_err(start_error)?;
    if let Err(error) = orders.ping().await {
        warn!(%error, "the order store is unreachable; retrying");
    }
    Ok((stores.into(), Arc::new(orders)))
}
