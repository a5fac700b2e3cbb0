//! Connects a program to its servers, and starts its node and its HTTP server.
use axum::Router;
use convoke_axum::{ServedNode, fallbacks, health_routes, serve_node};
use convoke_core::{App, BoxFuture, Error, Stores, health::Finding, wiring::BuildError};
use tokio::net::TcpListener;
use tracing::{info, warn};

use super::{Program, start_error};
use crate::Settings;

impl Program {
    pub(super) async fn start_with(self, settings: &Settings) -> Result<ServedNode, Error> {
        if cfg!(not(feature = "dashboard")) && settings.dashboard_token.is_some() {
            return Err(Error::start(
                "cannot use CONVOKE_DASHBOARD_TOKEN or `dashboard_token`: this program was built without the dashboard; enable the \
                 Cargo feature `dashboard`, or remove the setting",
            ));
        }
        // A port that is taken is found before anything is connected.
        let listener = match self.listener {
            Some(listener) => listener,
            None => bind(&settings.listen, "CONVOKE_LISTEN").await?,
        };
        let admin_listener = match &settings.admin_listen {
            Some(address) => Some(bind(address, "CONVOKE_ADMIN_LISTEN").await?),
            None => None,
        };
        let app = settings.apply_to(self.app);
        if let Some(stores) = app.given_stores().cloned() {
            check_stores(stores, settings).await?;
        }
        #[cfg(feature = "redis")]
        let wants_redis = !app.has_stores();
        let migrations: BoxFuture<'static, _> = Box::pin(async { Ok(()) });
        #[cfg(any(feature = "postgres", feature = "sqlite"))]
        let (app, migrations) = match self.database {
            Some(database) => database.add_to(app, settings).await?,
            None => (app, migrations),
        };
        #[cfg(feature = "redis")]
        let app = if wants_redis { with_redis(app, settings).await? } else { app };
        let app = with_nats(app, settings).await?;
        #[cfg(feature = "cluster")]
        let app = match self.cluster {
            Some(config) => super::cluster::join(app, config).await?,
            None => app,
        };
        // A process that is rejected must leave the tables of the running nodes as they are.
        let node = app.build().map_err(|error| with_remedy(error, settings))?.start_after(migrations).await?;
        let admin = self.admin_routes;
        #[cfg(feature = "dashboard")]
        let admin = admin.merge(match &settings.dashboard_token {
            Some(token) => self.dashboard.allow(token.clone()),
            None => self.dashboard,
        });
        let (health, mediator) = (health_routes(self.version), node.mediator());
        let complete =
            |router: Router<_>| fallbacks(router.merge(health.clone())).with_state(mediator.clone());
        let http = settings.http.clone();
        match admin_listener {
            None => serve_node(node, listener, complete(self.routes.merge(admin)), http),
            Some(admin_listener) => serve_node(node, listener, complete(self.routes), http.clone())?
                .with_admin(admin_listener, complete(admin), http),
        }
    }
}

async fn bind(address: &str, variable: &str) -> Result<TcpListener, Error> {
    TcpListener::bind(address).await.map_err(|error| {
        Error::start(format!("cannot listen on {address} ({error}): set {variable} to another address"))
    })
}

/// Applies the profile to stores that the program has created without it.
async fn check_stores(stores: Stores, settings: &Settings) -> Result<(), Error> {
    let mut findings = stores.idempotency.findings(settings.profile).await;
    Finding::accept(&mut findings, &settings.accept);
    if let Some(refusal) = Finding::refusal(&findings) {
        return Err(Error::start(refusal));
    }
    findings.iter().for_each(|finding| warn!("{finding}"));
    Ok(())
}

/// Gives handlers the connection to Redis. Redis also holds the stores, unless a database does.
#[cfg(feature = "redis")]
async fn with_redis(app: App, settings: &Settings) -> Result<App, Error> {
    let Some(config) = settings.redis.clone() else { return Ok(app) };
    let stores = convoke_redis::Stores::connect_with(config).await.map_err(start_error)?;
    let app = app.state(stores.connection());
    Ok(if app.has_stores() { app } else { app.stores(stores) })
}

/// Makes NATS the transport, unless the app has one. NATS also holds the stores if nothing else does.
async fn with_nats(mut app: App, settings: &Settings) -> Result<App, Error> {
    if app.has_transport() {
        return Ok(app);
    }
    let Some(config) = settings.nats.clone() else {
        if app.given_stores().and_then(|stores| stores.outbox.as_ref()?.queues()).is_some() {
            info!("running without a broker: jobs, group events and dead letters are kept in the database");
        } else {
            warn!(
                "running without a broker: messages stay in this process and are lost when it exits; to keep them, use SQLite or Postgres, or set NATS_URL"
            );
        }
        return Ok(app);
    };
    let transport = convoke_nats::Transport::connect_with(config).await.map_err(start_error)?;
    if !app.has_stores() {
        app = app.stores(transport.stores_with(settings.stores.clone()).map_err(start_error)?);
    }
    Ok(app.transport(transport))
}

/// Names the setting that provides the state which a handler lacks.
#[cfg_attr(
    not(feature = "redis"),
    expect(unused_variables, reason = "only Redis's remedy reads the settings")
)]
fn with_remedy(error: BuildError, settings: &Settings) -> Error {
    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    if super::database::is_missing(&error) {
        return Error::start(format!(
            "{error}\nCall `.database(..)` or `.migrations(..)` on `convoke::run`, and set DATABASE_URL to the kind of database \
             that the handler takes"
        ));
    }
    #[cfg(feature = "redis")]
    if settings.redis.is_none() && error.lacks_state::<convoke_redis::Connection>() {
        return Error::start(format!("{error}\nSet REDIS_URL to the address of Redis"));
    }
    error.into()
}
