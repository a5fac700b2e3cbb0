//! A pool and the stores on it, for either database.
use std::time::Duration;

use convoke_core::{App, BoxFuture};
use sqlx::{Any, Execute, FromRow, Pool, any::AnyRow};
use tokio::time::timeout;

use self::AnyStores as AnyKind;
use super::{Migration, borrowed::BorrowedConnection, migration, pool, rows};
use crate::{
    base::{config::Config, error::Error},
    database::{ConnectOptions, SqlDatabase, no_response},
    stores::Stores,
};

/// The longest time that creating Convoke's tables may take.
const TABLES_TIMEOUT: Duration = Duration::from_secs(15);

/// A service's Postgres or SQLite database, chosen by its URL. Cloning is cheap and shares the connections.
///
/// `convoke::run` and `TestApp` create it for you. Handlers write through an [`AnyTx`](super::AnyTx), and read
/// through `State<Database>`.
///
/// ```no_run
/// use convoke_sql::{Database, Migration, sqlx::query};
///
/// # async fn start() -> Result<(), Box<dyn std::error::Error>> {
/// let database = Database::connect("sqlite://shop.db").await?;
/// database.migrate("shop", &[Migration::new("pages", "CREATE TABLE pages (page TEXT, visits BIGINT)")]).await?;
/// let app = database.add_to(convoke_core::App::new("shop"));
///
/// let pages: Vec<(String, i64)> = database.fetch_all(query("SELECT page, visits FROM pages")).await?;
/// # Ok(())
/// # }
/// ```
#[doc(alias = "DATABASE_URL", alias = "pool")]
#[derive(Debug, Clone)]
pub struct Database(pub(super) AnyStores);

#[derive(Debug, Clone)]
pub(super) enum AnyStores {
    #[cfg(feature = "postgres")]
    Postgres(Stores<sqlx::Postgres>),
    #[cfg(feature = "sqlite")]
    Sqlite(Stores<sqlx::Sqlite>),
}

impl Database {
    /// The default number of connections for handlers.
    pub const POOL_SIZE: u32 = 10;

    /// Connects to a `postgres://` or `sqlite://` URL, and creates Convoke's tables. A missing SQLite file is created.
    ///
    /// # Errors
    /// Returns `Unavailable` if the database is unreachable, and another kind if the URL or the server is unsuitable.
    pub async fn connect(url: &str) -> Result<Self, Error> {
        Self::connect_with(url, Self::POOL_SIZE, Config::default()).await
    }

    /// Like [`connect`](Self::connect), with the number of connections for handlers and the configuration of the stores.
    ///
    /// # Errors
    /// The same as [`connect`](Self::connect).
    pub async fn connect_with(url: &str, pool_size: u32, config: Config) -> Result<Self, Error> {
        let (scheme, rest) = url.split_once(':').unwrap_or_default();
        let scheme = scheme.to_ascii_lowercase();
        let url = format!("{scheme}:{rest}");
        Ok(Self(match &*scheme {
            #[cfg(feature = "postgres")]
            "postgres" | "postgresql" => {
                let (pool, client_check) = pool::postgres(&url, pool_size)?;
                let stores = stores(pool, config).await?;
                client_check.enable(&stores).await;
                AnyKind::Postgres(stores)
            }
            #[cfg(feature = "sqlite")]
            "sqlite" => AnyKind::Sqlite(stores(pool::sqlite(&url, pool_size).await?, config).await?),
            other => return Err(unsupported(other)),
        }))
    }

    /// Applies those of a service's migrations that this database has not had yet, in order.
    ///
    /// Several nodes can call it concurrently. Each migration runs once, on a connection of its own.
    ///
    /// # Errors
    /// Returns an error if a migration fails, if two have the same name, or if one was edited after it was applied.
    pub async fn migrate(&self, service: &str, migrations: &[Migration]) -> Result<(), Error> {
        on_either!(&self.0, stores => migration::apply(stores, service, migrations).await)
    }

    /// Makes this database the app's stores, and adds it to the app's state.
    ///
    /// Handlers can then take an [`AnyTx`](super::AnyTx) or `State<Database>`. They can also take the types of the
    /// database in use, such as `Tx<Postgres>` and `State<PgPool>`.
    #[must_use]
    pub fn add_to(&self, app: App) -> App {
        on_either!(&self.0, stores => with_types(app, stores)).state(self.clone()).stores(self.clone())
    }

    /// Prepares an app for `describe`: it gets the types of every enabled database, and nothing is connected.
    #[doc(hidden)]
    #[must_use]
    pub fn add_placeholders_to(mut app: App) -> App {
        fn unconnected<D: SqlDatabase>(options: ConnectOptions<D>) -> Stores<D> {
            Stores::unchecked(&Pool::connect_lazy_with(options), Config::default())
        }
        let all = [
            #[cfg(feature = "postgres")]
            AnyKind::Postgres(unconnected(sqlx::postgres::PgConnectOptions::new_without_pgpass())),
            #[cfg(feature = "sqlite")]
            AnyKind::Sqlite(unconnected(sqlx::sqlite::SqliteConnectOptions::new())),
        ];
        for other in &all[1..] {
            app = on_either!(other, stores => with_types(app, stores));
        }
        Self(all[0].clone()).add_to(app)
    }

    /// Runs a statement outside any handler's transaction, and returns the number of rows that it changed.
    ///
    /// # Errors
    /// Returns the database's error.
    pub async fn execute<'q>(&self, query: impl Execute<'q, Any>) -> Result<u64, sqlx::Error> {
        on_either!(&self.0, stores => {
            let mut borrowed = BorrowedConnection::acquire(&stores.inner.pool).await?;
            let changed = rows::execute(&mut *borrowed.connection, query).await;
            borrowed.finish(changed)
        })
    }

    /// Runs a query, and returns its rows as tuples or as another [`FromRow`] type.
    ///
    /// # Errors
    /// Returns the database's error, or an error if a row does not fit `R`.
    pub async fn fetch_all<'q, R: for<'r> FromRow<'r, AnyRow>>(
        &self,
        query: impl Execute<'q, Any>,
    ) -> Result<Vec<R>, sqlx::Error> {
        self.fetch(query, usize::MAX).await
    }

    /// Runs a query, and returns its first row, if there is one.
    ///
    /// # Errors
    /// The same as [`fetch_all`](Self::fetch_all).
    pub async fn fetch_optional<'q, R: for<'r> FromRow<'r, AnyRow>>(
        &self,
        query: impl Execute<'q, Any>,
    ) -> Result<Option<R>, sqlx::Error> {
        Ok(self.fetch(query, 1).await?.pop())
    }

    /// Runs a query, and returns its first row.
    ///
    /// # Errors
    /// The same as [`fetch_all`](Self::fetch_all), and `RowNotFound` if there is no row.
    pub async fn fetch_one<'q, R: for<'r> FromRow<'r, AnyRow>>(
        &self,
        query: impl Execute<'q, Any>,
    ) -> Result<R, sqlx::Error> {
        self.fetch_optional(query).await?.ok_or(sqlx::Error::RowNotFound)
    }

    async fn fetch<'q, R: for<'r> FromRow<'r, AnyRow>>(
        &self,
        query: impl Execute<'q, Any>,
        rows_max: usize,
    ) -> Result<Vec<R>, sqlx::Error> {
        on_either!(&self.0, stores => {
            let mut borrowed = BorrowedConnection::acquire(&stores.inner.pool).await?;
            let rows = rows::fetch(&mut *borrowed.connection, query, rows_max).await;
            borrowed.finish(rows)
        })
    }
}

impl From<Database> for convoke_core::Stores {
    fn from(database: Database) -> Self {
        on_either!(database.0, stores => stores.into())
    }
}

async fn stores<D: SqlDatabase>(pool: Pool<D>, config: Config) -> Result<Stores<D>, Error> {
    let create: BoxFuture<'_, _> = Box::pin(Stores::migrate(&pool));
    let created = timeout(TABLES_TIMEOUT, create).await;
    created.map_err(|_| Error::of("failed to create Convoke's tables", no_response::<D>()))??;
    Stores::connect_with(&pool, Config { owns_pool: true, ..config }).await
}

fn with_types<D: SqlDatabase>(app: App, stores: &Stores<D>) -> App {
    app.state(stores.clone()).state(stores.inner.pool.clone())
}

fn unsupported(scheme: &str) -> Error {
    Error::refused(match scheme {
        "postgres" | "postgresql" => {
            "this program was built without Postgres: enable Convoke's feature `postgres`"
        }
        "sqlite" => "this program was built without SQLite: enable Convoke's feature `sqlite`",
        _ => "the database URL must start with postgres:// or sqlite://",
    })
}
