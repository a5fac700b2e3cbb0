//! The private SQL database of a test app.
use std::{any::Any, fmt};

use convoke_sql::{Database, Migration, sqlx::query};

use super::{Setup, TestApp, time::assert_real_time};

/// The number of messages that the outbox has ever taken, and the number of those that are still waiting.
const OUTBOX_COUNTS: &str = "SELECT CAST(coalesce(sum(last_place), 0) AS BIGINT), CAST(coalesce(sum(waiting), 0) AS BIGINT) FROM convoke_slots";

/// The database that a test has asked for.
#[derive(Debug, Clone)]
pub(super) struct DatabasePlan {
    engine: Engine,
    migrations: Vec<Migration>,
}

#[derive(Debug, Clone, Copy)]
enum Engine {
    #[cfg(feature = "sqlite")]
    Sqlite,
    #[cfg(all(feature = "postgres", unix))]
    Postgres,
}

/// A database that is removed when the last node on it is dropped.
pub(super) struct TestDatabase {
    pub(super) database: Database,
    /// The folder or the server.
    _home: Box<dyn Any + Send + Sync>,
}

impl Setup {
    /// Runs the app on a new SQLite database with these migrations. It needs the `sqlite` feature.
    ///
    /// Handlers can take an `AnyTx`, a `Tx<Sqlite>`, `State<Database>` or `State<SqlitePool>`. Do not pause Tokio's
    /// time: [`advance`](TestApp::advance) skips ahead without that.
    ///
    /// ```
    /// # use convoke_sql::{Migration, sqlx::query};
    /// # use convoke_testing::TestApp;
    /// # async fn test(app: fn() -> convoke_core::App, migrations: &[Migration]) {
    /// let app = TestApp::of(app).sqlite(migrations).start().await;
    /// // app.send(Deposit { .. }).await.unwrap();
    /// app.settled().await;
    /// let rows: Vec<(i64,)> = app.database().fetch_all(query("SELECT cents FROM accounts")).await.unwrap();
    /// # }
    /// ```
    #[cfg(feature = "sqlite")]
    pub fn sqlite(mut self, migrations: &[Migration]) -> Self {
        self.database = Some(DatabasePlan { engine: Engine::Sqlite, migrations: migrations.to_vec() });
        self
    }

    /// Starts a private Postgres server, and runs the app on it with these migrations. It needs the `postgres` feature.
    ///
    /// Handlers can take an `AnyTx`, a `Tx<Postgres>`, `State<Database>` or `State<PgPool>`. Do not pause Tokio's
    /// time: [`advance`](TestApp::advance) skips ahead without that. See [`servers`](crate::servers) for how the executable is found.
    #[cfg(all(feature = "postgres", unix))]
    pub fn postgres(mut self, migrations: &[Migration]) -> Self {
        self.database = Some(DatabasePlan { engine: Engine::Postgres, migrations: migrations.to_vec() });
        self
    }
}

impl TestApp {
    /// Returns the app's database, so that the test can read or prepare rows. Injected faults do not affect it.
    ///
    /// # Panics
    /// Panics if the app was started without a database.
    pub fn database(&self) -> &Database {
        let database = self.stores.database.as_ref();
        &database.expect("the app has no database: call `sqlite` or `postgres` before `start`").database
    }
}

impl DatabasePlan {
    /// Creates the database. Returns `None` if its server is not installed and the test named by `skippable` may be skipped.
    #[cfg_attr(
        not(all(feature = "postgres", unix)),
        expect(unused_variables, reason = "SQLite needs no server")
    )]
    pub(super) async fn create(self, service: &str, skippable: Option<&str>) -> Option<TestDatabase> {
        assert_real_time();
        let (url, home): (String, Box<dyn Any + Send + Sync>) = match self.engine {
            #[cfg(feature = "sqlite")]
            Engine::Sqlite => {
                let folder = tempfile::tempdir().expect("a temporary folder can be created");
                let file = folder.path().join("test.db").display().to_string();
                (format!("sqlite://{}", file.replace('%', "%25").replace('?', "%3F")), Box::new(folder))
            }
            #[cfg(all(feature = "postgres", unix))]
            Engine::Postgres => {
                let server = crate::servers::PostgresServer::builder().option("fsync", "off");
                let server = match skippable {
                    Some(test) => server.start_or_skip(test).await?,
                    None => server.start().await.unwrap_or_else(|error| panic!("{error}")),
                };
                (server.url(), Box::new(server))
            }
        };
        let database = Database::connect(&url).await.unwrap_or_else(|error| panic!("{error}"));
        database.migrate(service, &self.migrations).await.unwrap_or_else(|error| panic!("{error}"));
        Some(TestDatabase { database, _home: home })
    }
}

impl TestDatabase {
    /// Returns the number of messages that the outbox has ever taken, or `None` if some have not left it.
    pub(super) async fn relayed(&self) -> Option<i64> {
        let counts = self.database.fetch_one(query(OUTBOX_COUNTS)).await;
        match counts {
            Ok((taken, 0_i64)) => Some(taken),
            // Handlers may be using all connections.
            Ok(_) | Err(convoke_sql::sqlx::Error::PoolTimedOut) => None,
            Err(error) => panic!("failed to read the outbox: {error}"),
        }
    }
}

impl fmt::Debug for TestDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.database.fmt(f)
    }
}
