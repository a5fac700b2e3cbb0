#[cfg(feature = "cluster")]
mod cluster;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod database;
mod start;

use std::{
    env, fmt,
    future::IntoFuture,
    io::{self, Write as _},
};

use axum::Router;
use convoke_axum::ServedNode;
#[cfg(feature = "dashboard")]
use convoke_axum::{Dashboard, dashboard};
use convoke_core::{App, BoxFuture, Error, Mediator, config_file::Variables};
use convoke_telemetry::Telemetry;
use tokio::net::TcpListener;
use tracing::{dispatcher, info, warn};

use crate::{DatabaseSettings, Settings, signal};

/// The variable that says how log lines look: `text` or `json`.
const LOG_FORMAT: &str = "CONVOKE_LOG_FORMAT";

/// Runs an app as a complete service, with logs, HTTP endpoints and graceful shutdown.
///
/// It serves `/dashboard`, `/health`, `/readyz`, `/livez` and `/metrics`. On Ctrl-C or SIGTERM, it shuts down
/// without losing a request. `CONVOKE_ADMIN_LISTEN` moves `/dashboard` and `/metrics` to a port of their own.
///
/// The feature `run-lean` leaves out Redis, the dashboard and the OTLP exporter, which the features `redis`, `dashboard`
/// and `otlp` add. A setting that asks for a missing part fails the startup with an error that names the feature.
///
/// ```no_run
/// use axum::{Router, routing::post};
/// use convoke::{App, Command, Outcome, handler, http::command};
///
/// #[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
/// #[command(name = "hello.greet.v1", reply = String)]
/// struct Greet { name: String }
///
/// #[handler]
/// async fn greet(Greet { name }: Greet) -> Outcome<Greet> { Ok(format!("hello, {name}")) }
///
/// #[tokio::main]
/// async fn main() -> Result<(), convoke::Error> {
///     let routes = Router::new().route("/greetings", post(command::<Greet>()));
///     convoke::run(App::new("hello").edition(2027).discover()).nats("nats://127.0.0.1:4222").routes(routes).await
/// }
/// ```
///
/// The environment variables and the file described in [`Settings`] override the values in your code. Without
/// a NATS URL, all messages stay in this process. With the `postgres` or `sqlite` feature, `Program::database` runs the
/// service on a SQL database.
///
/// `CONVOKE_LOG` sets the log filter, such as `warn`. `CONVOKE_LOG_FORMAT` is `text` or `json`. If you have
/// already installed a logger, it is kept.
///
/// If the program is started with the argument `describe`, it prints its description and exits.
/// `convoke describe --run` uses this.
pub fn run(app: App) -> Program {
    Program {
        app,
        said: Vec::new(),
        settings: None,
        listener: None,
        #[cfg(any(feature = "postgres", feature = "sqlite"))]
        database: None,
        #[cfg(feature = "cluster")]
        cluster: None,
        routes: Router::new(),
        admin_routes: Router::new(),
        #[cfg(feature = "dashboard")]
        dashboard: dashboard(),
        version: String::new(),
    }
}

/// A service that runs when you await it, until it receives a shutdown signal. Create it with [`run`].
#[must_use = "a program runs only when it is awaited"]
pub struct Program {
    app: App,
    /// Keys and texts for the settings.
    said: Vec<(&'static str, String)>,
    settings: Option<Settings>,
    listener: Option<TcpListener>,
    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    database: Option<database::DatabasePlan>,
    #[cfg(feature = "cluster")]
    cluster: Option<convoke_cluster::Config>,
    routes: Router<Mediator>,
    admin_routes: Router<Mediator>,
    #[cfg(feature = "dashboard")]
    dashboard: Dashboard,
    version: String,
}

impl Program {
    /// Sets the NATS URL, or several separated by commas. `NATS_URL` overrides it.
    ///
    /// An app that already has a transport keeps it.
    pub fn nats(mut self, url: impl Into<String>) -> Self {
        self.said.push(("nats.urls", url.into()));
        self
    }

    /// Sets the URL of the Redis server that stores claims and the outbox. `REDIS_URL` overrides it.
    ///
    /// Handlers can take the connection as `State<redis::Connection>`. Without Redis, NATS stores the claims.
    /// An app that already has stores keeps them. Without the `redis` feature, the program fails at startup.
    pub fn redis(mut self, url: impl Into<String>) -> Self {
        self.said.push(("redis.url", url.into()));
        self
    }

    /// Sets the HTTP listen address. `CONVOKE_LISTEN` overrides it. Default: `127.0.0.1:8080`.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.said.push(("listen", address.into()));
        self
    }

    /// Serves HTTP on a socket that you have bound, instead of the listen address.
    pub fn listener(mut self, listener: TcpListener) -> Self {
        self.listener = Some(listener);
        self
    }

    /// Uses these settings, for example ones that you have combined with your own flags.
    ///
    /// The program then reads neither `CONVOKE_CONFIG` nor the variables of [`Settings`], and ignores [`nats`](Self::nats),
    /// [`redis`](Self::redis) and [`listen`](Self::listen).
    pub fn settings(mut self, settings: Settings) -> Self {
        self.settings = Some(settings);
        self
    }

    /// Adds your HTTP routes.
    pub fn routes(mut self, routes: Router<Mediator>) -> Self {
        self.routes = routes;
        self
    }

    /// Adds routes for operators. Like the dashboard, they move to the admin port if `CONVOKE_ADMIN_LISTEN` sets one.
    pub fn admin_routes(mut self, routes: Router<Mediator>) -> Self {
        self.admin_routes = routes;
        self
    }

    /// Replaces the dashboard, for example with one that hides fields. `CONVOKE_DASHBOARD_TOKEN` overrides
    /// its token.
    #[cfg(feature = "dashboard")]
    pub fn dashboard(mut self, dashboard: Dashboard) -> Self {
        self.dashboard = dashboard;
        self
    }

    /// Sets the version that `/health` reports, such as `env!("CARGO_PKG_VERSION")`.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.version = version.into();
        self
    }

    /// Starts the service and returns it, for a test or for a process that runs several nodes.
    ///
    /// Unlike awaiting the program, this leaves the process to you. It installs no logger and no signal handler, ignores the
    /// argument `describe`, and serves `/metrics` only if that is among your routes.
    ///
    /// # Errors
    /// Returns an error for a permanent problem, such as an invalid setting or a port that is taken.
    pub async fn start(mut self) -> Result<ServedNode, Error> {
        let settings = self.take_settings(&Variables::new(env::vars_os()))?;
        self.start_with(&settings).await
    }

    fn take_settings(&mut self, variables: &Variables) -> Result<Settings, Error> {
        if let Some(settings) = self.settings.take() {
            return Ok(settings);
        }
        let namespace = self.app.config_mut().namespace.clone();
        let said = self.said.iter().map(|(key, text)| (*key, &**text));
        let said: Vec<_> = said.chain([("namespace", &*namespace)]).collect();
        let variables = variables.only(|name| name != "DATABASE_URL" || self.has_database());
        Settings::read(&variables, &said).map_err(Error::start)
    }

    fn has_database(&self) -> bool {
        #[cfg(any(feature = "postgres", feature = "sqlite"))]
        let has_database = self.database.is_some();
        #[cfg(not(any(feature = "postgres", feature = "sqlite")))]
        let has_database = false;
        has_database
    }

    async fn run(mut self) -> Result<(), Error> {
        let (variables, reads_variables) = (Variables::new(env::vars_os()), self.settings.is_none());
        let settings = self.take_settings(&variables)?;
        if env::args_os().nth(1).is_some_and(|argument| argument == "describe") {
            return self.describe(settings).await;
        }
        let telemetry = telemetry(self.app.name(), &variables)?;
        if reads_variables {
            for name in Settings::unused(&variables) {
                let hint =
                    intended_variable(&name, &variables).map(|meant| format!("; did you mean {meant}?"));
                warn!("ignoring the unknown environment variable {name}{}", hint.unwrap_or_default());
            }
            if !self.has_database() && settings.database != DatabaseSettings::default() {
                warn!(
                    "ignoring the `database` settings: the program calls neither `database` nor `migrations`"
                );
            }
        }
        self.admin_routes = self.admin_routes.merge(telemetry.metrics_route());
        let ended = self.serve(&settings).await;
        telemetry.stop().await;
        ended
    }

    async fn serve(self, settings: &Settings) -> Result<(), Error> {
        let service = self.app.name().to_owned();
        let served = self.start_with(settings).await?;
        let scheme = if settings.http.tls.is_some() { "https" } else { "http" };
        let stop = signal(); // before the log line, whose reader may send one
        if let Some(admin) = served.admin_address() {
            info!("{service} has its admin port on {scheme}://{admin}");
        }
        info!(node = served.node().id(), "{service} serves HTTP on {scheme}://{}", served.address());
        let report = served.run_until(stop).await?;
        info!("{service} stopped: {report}");
        Ok(())
    }

    /// Prints what the app handles, for `convoke describe`. Handlers get the types that a running program gives them, but
    /// nothing waits for a server.
    async fn describe(self, settings: Settings) -> Result<(), Error> {
        let mut app = self.app;
        app.config_mut().namespace = settings.namespace;
        #[cfg(feature = "redis")]
        if !app.has_stores() {
            let redis = convoke_redis::Stores::connect_with(settings.redis.unwrap_or_default()).await;
            app = app.state(redis.map_err(start_error)?.connection());
        }
        #[cfg(any(feature = "postgres", feature = "sqlite"))]
        if self.database.is_some() {
            app = convoke_sql::Database::add_placeholders_to(app);
        }
        #[cfg(feature = "cluster")]
        if self.cluster.is_some() {
            app = cluster::join(app, cluster::placeholder()).await?;
        }
        let description = serde_json::to_string_pretty(&app.describe()?).map_err(start_error)?;
        writeln!(io::stdout().lock(), "{description}").map_err(start_error)
    }
}

fn telemetry(service: &str, variables: &Variables) -> Result<Telemetry, Error> {
    let mut config = convoke_telemetry::Config::new(service);
    if let Some(format) = variables.get(LOG_FORMAT).map_err(Error::start)? {
        let format = format
            .parse()
            .map_err(|allowed| Error::start(format!("{LOG_FORMAT} is {format:?}: {allowed}")))?;
        config = config.log_format(format);
    }
    if dispatcher::has_been_set() {
        config = config.without_logs();
    }
    config.start().map_err(start_error)
}

/// Returns the variable that accepts the value of an unknown one, whose name lacks its table or the `__` after it.
fn intended_variable(name: &str, variables: &Variables) -> Option<String> {
    let (key, value) = (name.strip_prefix("CONVOKE_")?, variables.get(name).ok()??);
    let in_table = |table: &str| {
        let key = key.strip_prefix(&format!("{table}_")).unwrap_or(key);
        format!("CONVOKE_{table}__{key}")
    };
    let mut candidates = ["CONFIG", "HTTP", "NATS", "STORES", "REDIS", "DATABASE"].into_iter().map(in_table);
    candidates.find(|candidate| Settings::read(&Variables::new([(candidate, &value)]), &[]).is_ok())
}

fn start_error(error: impl std::error::Error) -> Error {
    Error::start(error.to_string())
}

impl IntoFuture for Program {
    type Output = Result<(), Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Program").field("app", &self.app).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_that_lacks_its_table_or_separator_gets_a_suggestion() {
        for (name, meant) in [
            ("CONVOKE_HANDLER_TIMEOUT", Some("CONVOKE_CONFIG__HANDLER_TIMEOUT")),
            ("CONVOKE_CONFIG_HANDLER_TIMEOUT", Some("CONVOKE_CONFIG__HANDLER_TIMEOUT")),
            ("CONVOKE_HTTP_DRAIN_DELAY", Some("CONVOKE_HTTP__DRAIN_DELAY")),
            ("CONVOKE_NOD", None),
        ] {
            assert_eq!(intended_variable(name, &Variables::new([(name, "5s")])).as_deref(), meant, "{name}");
        }
    }
}
