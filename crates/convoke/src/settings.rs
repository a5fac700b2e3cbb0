mod database;
#[cfg(all(test, feature = "redis"))]
mod tests;

use std::ffi::OsString;

use convoke_axum::{Bearer, ServeConfig, bearer};
use convoke_core::{
    App, Config, Profile,
    backend::address,
    config_file::{Reader, Variables, check_namespace},
};
use convoke_nats::{Auth, StoresConfig};
use serde::{Deserialize, Deserializer, de};
use tracing::warn;

pub use database::DatabaseSettings;

/// A service's external configuration, read from a TOML, YAML or JSON file and from environment variables.
///
/// Variables override the file. The `convoke` command reads the same settings. The manual's
/// `reference/settings.md` lists every setting with its default.
///
/// | Variable | Key in the file | Meaning |
/// |---|---|---|
/// | `CONVOKE_CONFIG` | | The path of the file |
/// | `CONVOKE_NODE` | `node` | The node's ID, which must be stable across restarts |
/// | `CONVOKE_LISTEN` | `listen` | The HTTP listen address. Default: `0.0.0.0:$PORT` if `PORT` is set, or else `127.0.0.1:8080` |
/// | `CONVOKE_ADMIN_LISTEN` | `admin_listen` | A second address, which then serves `/dashboard` and `/metrics` instead of the first |
/// | `CONVOKE_DASHBOARD_TOKEN` | `dashboard_token` | The token for viewing, replaying and dropping dead letters, and for cancelling workflows, at `/dashboard`. Without it, those functions are disabled. |
/// | `CONVOKE_NAMESPACE` | `namespace` | The environment or tenant |
/// | `CONVOKE_PROFILE` | `profile` | The required durability: `fast`, `ha` or `strict` |
/// | `CONVOKE_ACCEPT` | `accept` | The names of findings that must not fail the startup, separated by commas |
/// | `NATS_URL` | `nats.urls` | One server URL, or several separated by commas |
/// | `CONVOKE_NATS_CREDS` | `nats.auth.credentials_file` | A NATS credentials file |
/// | `CONVOKE_NATS_USER`, `CONVOKE_NATS_PASSWORD` | `nats.auth.user_password` | A NATS user and password |
/// | `CONVOKE_NATS_INBOX_PREFIX` | `nats.inbox_prefix` | The prefix of the reply subjects that this user may read |
/// | `CONVOKE_NATS_CA` | `nats.tls.ca` | The certificate authority for NATS. Setting it makes TLS mandatory. |
/// | `CONVOKE_NATS_TLS_FIRST` | `nats.tls.handshake_first` | `true` if NATS starts with the TLS handshake |
/// | `CONVOKE_NATS_DOMAIN` | `nats.domain` | The JetStream domain, for nodes that connect to a leaf node |
/// | `CONVOKE_NATS_STORAGE_MAX` | `nats.storage_max` | The JetStream storage that the namespace may reserve, such as `2GiB` |
/// | `REDIS_URL` | `redis.url` | The Redis server for the stores |
/// | `CONVOKE_REDIS_CA` | `redis.tls_ca` | The certificate authority for Redis |
/// | `DATABASE_URL` | `database.url` | The Postgres or SQLite database of a program that asks for one |
/// | `CONVOKE_HTTP__DRAIN_DELAY` | `http.drain_delay` | Any other key, with `__` between its parts |
///
/// The file's `config` table holds a [`Config`], and overrides the one in your code key by key. The `http`
/// table holds a [`ServeConfig`]. The `nats`, `stores` and `redis` tables configure NATS, the NATS stores and
/// Redis.
#[doc(alias = "environment variables", alias = "configuration")]
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Settings {
    /// The environment or tenant.
    pub namespace: String,
    /// The durability that the servers must provide.
    #[serde(default)]
    pub profile: Profile,
    /// The names of findings that must not fail the startup, such as `redis.appendonly`. They are added to the
    /// configuration of each server.
    #[serde(default)]
    pub accept: Vec<String>,
    /// The node's ID.
    pub node: Option<String>,
    /// The HTTP listen address.
    #[serde(default = "default_address")]
    pub listen: String,
    /// The address of the admin port, which then serves the dashboard and `/metrics` instead of `listen`. Default: none.
    pub admin_listen: Option<String>,
    /// The token for viewing, replaying and dropping dead letters, and for cancelling workflows, on the dashboard.
    /// `None` disables those functions.
    #[serde(default, deserialize_with = "token")]
    pub dashboard_token: Option<Bearer>,
    /// The configuration of the node, or `None` if no setting mentions it. The keys that a source has set, and the fields that
    /// you change, override the app's. If you assign a `Config` that was built in code, it replaces the app's.
    pub config: Option<Config>,
    /// The configuration of the HTTP server.
    pub http: ServeConfig,
    /// The NATS configuration, or `None` if no setting mentions NATS.
    pub nats: Option<convoke_nats::Config>,
    /// The configuration of the stores on NATS.
    #[serde(default)]
    pub stores: StoresConfig,
    /// The Redis configuration, or `None` if no setting mentions Redis.
    #[cfg(feature = "redis")]
    pub redis: Option<convoke_redis::Config>,
    /// The SQL database. Only a program that asks for a database uses it.
    #[serde(default)]
    pub database: DatabaseSettings,
    /// True if neither a source nor a fallback has set `namespace`.
    #[serde(skip)]
    pub(crate) lacks_namespace: bool,
}

fn default_address() -> String {
    LISTEN.to_owned()
}

fn token<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Bearer>, D::Error> {
    bearer([String::deserialize(deserializer)?]).map(Some).map_err(de::Error::custom)
}

const PREFIX: &str = "CONVOKE_";
const LISTEN: &str = "127.0.0.1:8080";
/// Completes an admin address that lacks a host or a port.
const ADMIN_LISTEN: &str = "127.0.0.1:8081";
/// For so long after the signal, load balancers and clients with open connections learn that they should go elsewhere.
const DRAIN_DELAY: &str = "1s";

/// The variables with a name of their own, and their keys.
const NAMED: [(&str, &str); 11] = [
    ("CONVOKE_ADMIN_LISTEN", "admin_listen"),
    ("CONVOKE_NODE", "node"),
    ("CONVOKE_DASHBOARD_TOKEN", "dashboard_token"),
    ("CONVOKE_ACCEPT", "accept"),
    ("NATS_URL", "nats.urls"),
    ("CONVOKE_NATS_DOMAIN", "nats.domain"),
    ("CONVOKE_NATS_STORAGE_MAX", "nats.storage_max"),
    ("CONVOKE_NATS_INBOX_PREFIX", "nats.inbox_prefix"),
    ("CONVOKE_NATS_TLS_FIRST", "nats.tls.handshake_first"),
    ("REDIS_URL", "redis.url"),
    ("DATABASE_URL", "database.url"),
];

/// The variables that are not read as keys. `CONVOKE_DATABASE` belongs to the `convoke` command.
const APART: [&str; 10] = [
    "CONVOKE_CONFIG",
    "CONVOKE_DATABASE",
    "CONVOKE_LOG",
    "CONVOKE_LOG_FORMAT",
    "CONVOKE_NATS_CA",
    "CONVOKE_NATS_CREDS",
    "CONVOKE_NATS_PASSWORD",
    "CONVOKE_NATS_USER",
    "CONVOKE_PROFILE",
    "CONVOKE_REDIS_CA",
];

/// The variables of .NET services that need no prefix. Others, such as `REDIS__HOST`, may be the program's own.
const UNPREFIXED: [&str; 2] = ["Nats__Url", "Redis__Connection"];

impl Settings {
    /// Reads the file named by `CONVOKE_CONFIG`, if any, and applies the other variables on top.
    ///
    /// `program` lists fallback values by key, such as `namespace`.
    ///
    /// ```
    /// use convoke::{Settings, config_file::Variables};
    ///
    /// let settings = Settings::read(&Variables::new([("CONVOKE_HTTP__DRAIN_DELAY", "1.5s")]), &[("namespace", "shop")])?;
    /// assert_eq!(settings.http.drain_delay.as_millis(), 1500);
    /// # Ok::<(), String>(())
    /// ```
    ///
    /// # Errors
    /// Returns a message that names the invalid key or variable.
    pub fn read(variables: &Variables, program: &[(&str, &str)]) -> Result<Self, String> {
        let mut reader = reader(variables).file(variables.path("CONVOKE_CONFIG"));
        if let Some(word) = variables.get("CONVOKE_PROFILE")? {
            let profile: Profile = word
                .parse()
                .map_err(|_| format!("CONVOKE_PROFILE is {word:?}: use `fast`, `ha` or `strict`"))?;
            reader = reader.set("profile", Some(profile.word()));
        }
        let namespace = reader.get("config.namespace");
        reader = reader.fallback("namespace", namespace);
        reader = program.iter().fold(reader, |reader, (key, text)| reader.fallback(key, Some(text)));
        let listen = program.iter().find(|(key, _)| *key == "listen").map_or(LISTEN, |(_, address)| *address);
        let mut settings = Self::from_reader(reader, variables, listen)?;
        settings.take_rights(variables)?;
        Ok(settings)
    }

    /// Like [`read`](Self::read), but asks a function for each variable that has a name of its own. It does not see
    /// variables such as `CONVOKE_HTTP__DRAIN_DELAY`.
    ///
    /// # Errors
    /// The same as [`read`](Self::read).
    pub fn load(
        variable: impl Fn(&str) -> Option<OsString>,
        program: &[(&str, &str)],
    ) -> Result<Self, String> {
        let names = NAMED.iter().map(|(name, _)| *name).chain(APART).chain(UNPREFIXED);
        let names = names.chain(["CONVOKE_LISTEN", "CONVOKE_NAMESPACE", "PORT"]);
        Self::read(&Variables::new(names.filter_map(|name| Some((name, variable(name)?)))), program)
    }

    /// Reads the settings from sources that you choose, such as your own flags, variables and file.
    ///
    /// If no source sets `listen`, the variable `PORT` does, or else the argument `listen`. The argument also completes an
    /// address that lacks a host or a port. Use [`Reader::split`] first if the file also has your own keys.
    ///
    /// # Errors
    /// The same as [`read`](Self::read).
    pub fn from_reader(reader: Reader<Self>, variables: &Variables, listen: &str) -> Result<Self, String> {
        let lacks_namespace = !reader.contains("namespace");
        let namespace = reader.get("namespace").unwrap_or_else(|| Config::default().namespace);
        let key_prefix = reader.contains("redis").then_some(&namespace);
        let reader = reader
            .alias("nats.url", "nats.urls")
            .alias("redis.connection", "redis.url")
            .alias("stores.marks_bytes_max", "stores.inbox_bytes_max")
            .fallback("namespace", Some(&namespace))
            .fallback("redis.key_prefix", key_prefix)
            .fallback("http.drain_delay", Some(DRAIN_DELAY));
        if cfg!(not(feature = "redis")) && reader.contains("redis") {
            return Err(without_redis("REDIS_URL or the `redis` settings"));
        }
        let mut settings = reader.read()?;
        check_namespace(&namespace)?;
        let (source, written) = if reader.contains("listen") {
            ("`listen`", settings.listen.clone())
        } else {
            let port = variables.get("PORT")?;
            (
                "PORT",
                port.map_or_else(
                    || listen.to_owned(),
                    |port| format!(":{}", port.trim().trim_start_matches(':')),
                ),
            )
        };
        let default = address::listen(listen, LISTEN).unwrap_or_else(|_| default_address());
        settings.listen =
            address::listen(&written, &default).map_err(|why| format!("{source} is invalid: {why}"))?;
        let admin = settings.admin_listen.as_deref().map(|written| address::listen(written, ADMIN_LISTEN));
        settings.admin_listen =
            admin.transpose().map_err(|why| format!("`admin_listen` is invalid: {why}"))?;
        (settings.stores.namespace, settings.lacks_namespace) = (namespace, lacks_namespace);
        settings.share_profile(reader.contains("profile"));
        settings.share_accepted();
        Ok(settings)
    }

    /// Gives an app the namespace, the node's ID and the keys of `config` that are set. Its other settings stay as they are.
    ///
    /// [`run`](crate::run) does this for you. Call it if you start the node yourself.
    #[must_use]
    pub fn apply_to(&self, mut app: App) -> App {
        let config = app.config_mut();
        if let Some(overrides) = &self.config {
            config.override_with(overrides);
        }
        // Moving to the app's namespace would leave the stored messages of a deployed service behind.
        let (ignored, used) = (&config.namespace, &self.namespace);
        if self.lacks_namespace && ignored != used && *used == Config::default().namespace {
            warn!(
                ignored,
                used,
                "ignoring `config.namespace`: the settings were read without a namespace; give `namespace` a fallback when you read them"
            );
        }
        config.namespace.clone_from(used);
        match &self.node {
            Some(node) => app.node(node),
            None => app,
        }
    }

    /// Returns the configuration for stores in a SQL database.
    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    #[must_use]
    pub fn sql(&self) -> convoke_sql::Config {
        let mut config = convoke_sql::Config::default().profile(self.profile);
        config.accept.clone_from(&self.accept);
        config.connections_max = self.database.connections_max.unwrap_or(config.connections_max);
        config.share_commits(self.database.share_commits)
    }

    /// Returns the variables that look like Convoke's and set nothing, as misspelled ones do.
    pub(crate) fn unused(variables: &Variables) -> Vec<String> {
        let mut unused = reader(variables).unused();
        // A cluster has its own configuration.
        unused.retain(|name| !name.starts_with("CONVOKE_CLUSTER__") && !name.starts_with("CONVOKE_RAFT__"));
        unused
    }

    fn share_accepted(&mut self) {
        self.nats.iter_mut().for_each(|nats| nats.accept.extend_from_slice(&self.accept));
        #[cfg(feature = "redis")]
        self.redis.iter_mut().for_each(|redis| redis.accept.extend_from_slice(&self.accept));
    }

    /// One profile for all servers, unless only their own tables have one.
    fn share_profile(&mut self, is_set: bool) {
        if is_set {
            self.nats.iter_mut().for_each(|nats| nats.profile = self.profile);
            #[cfg(feature = "redis")]
            self.redis.iter_mut().for_each(|redis| redis.profile = self.profile);
        } else if let Some(nats) = &self.nats {
            self.profile = nats.profile;
        }
    }

    /// Applies the variables for credentials and certificate authorities.
    fn take_rights(&mut self, variables: &Variables) -> Result<(), String> {
        let (auth, ca) = (auth(variables)?, variables.path("CONVOKE_NATS_CA"));
        if auth.is_some() || ca.is_some() {
            let nats = self.nats.get_or_insert_with(|| {
                let mut nats = convoke_nats::Config::default().profile(self.profile);
                nats.accept.clone_from(&self.accept);
                nats
            });
            nats.auth = auth.unwrap_or_else(|| nats.auth.clone());
            if ca.is_some() {
                (nats.tls.ca, nats.tls.require) = (ca, true);
            }
        }
        #[cfg(not(feature = "redis"))]
        if variables.path("CONVOKE_REDIS_CA").is_some() {
            return Err(without_redis("CONVOKE_REDIS_CA"));
        }
        #[cfg(feature = "redis")]
        if let Some(ca) = variables.path("CONVOKE_REDIS_CA") {
            let redis = self
                .redis
                .as_mut()
                .ok_or("a Redis certificate authority is set without a server; set REDIS_URL as well")?;
            redis.tls_ca = Some(ca);
        }
        Ok(())
    }
}

/// Creates a reader of Convoke's variables.
fn reader(variables: &Variables) -> Reader<Settings> {
    let variables = variables.only(|name| {
        name.starts_with(PREFIX) && !APART.contains(&name)
            || NAMED.iter().any(|(named, _)| *named == name)
            || UNPREFIXED.iter().any(|unprefixed| unprefixed.eq_ignore_ascii_case(name))
    });
    NAMED
        .iter()
        .fold(Reader::new(&variables).prefix(PREFIX), |reader, (name, key)| reader.variable(name, key))
}

fn without_redis(setting: &str) -> String {
    format!(
        "cannot use {setting}: this program was built without Redis; enable the Cargo feature `redis`, or remove the setting"
    )
}

fn auth(variables: &Variables) -> Result<Option<Auth>, String> {
    let creds = variables.path("CONVOKE_NATS_CREDS");
    let (user, password) = (variables.get("CONVOKE_NATS_USER")?, variables.get("CONVOKE_NATS_PASSWORD")?);
    match (creds, user, password) {
        (None, None, None) => Ok(None),
        (Some(creds), None, None) => Ok(Some(Auth::CredentialsFile(creds))),
        (None, Some(user), Some(password)) => Ok(Some(Auth::UserPassword { user, password })),
        (None, ..) => {
            Err("NATS needs both a user and a password: set CONVOKE_NATS_USER and CONVOKE_NATS_PASSWORD"
                .to_owned())
        }
        (Some(_), ..) => {
            Err("NATS takes either a credentials file or a user and password; set only one".to_owned())
        }
    }
}
