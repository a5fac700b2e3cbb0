//! The SQL database of a program.
use std::time::Duration;

use convoke_core::{App, BoxFuture, Error, backend::backoff::Backoff, wiring::BuildError};
use convoke_sql::{Database, ErrorKind, Migration, Stores};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{Program, start_error};
use crate::Settings;

/// How long a starting program waits for a database that is unreachable.
const DATABASE_WAIT: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));

/// What the program's code says about its database.
#[derive(Default)]
pub(super) struct DatabasePlan {
    url: Option<String>,
    migrations: Vec<Migration>,
}

impl Program {
    /// Runs the service on a SQL database at this `postgres://` or `sqlite://` URL. `DATABASE_URL` overrides it.
    ///
    /// The program creates Convoke's tables, applies your [`migrations`](Self::migrations), and keeps its stores there.
    /// Handlers can take an [`AnyTx`](convoke_sql::AnyTx) and `State<Database>`, or the types of one database, such as
    /// `Tx<Postgres>` and `State<PgPool>`. If the database is unreachable at startup, the program waits for up to 60 s.
    ///
    /// A program that calls neither this method nor `migrations` does not use `DATABASE_URL`.
    ///
    /// ```no_run
    /// use convoke::{App, sql::Migration};
    ///
    /// const MIGRATIONS: &[Migration] = &[Migration::new("notes", "CREATE TABLE notes (note TEXT NOT NULL)")];
    ///
    /// # async fn start() -> Result<(), convoke::Error> {
    /// convoke::run(App::new("notes").edition(2027).discover()).database("sqlite://notes.db").migrations(MIGRATIONS).await
    /// # }
    /// ```
    #[doc(alias = "DATABASE_URL", alias = "postgres", alias = "sqlite")]
    pub fn database(mut self, url: impl Into<String>) -> Self {
        self.database.get_or_insert_default().url = Some(url.into());
        self
    }

    /// Adds migrations of your own tables, which are applied before the node starts. Nodes can start at the same time.
    ///
    /// If you do not call [`database`](Self::database), the program requires `DATABASE_URL`.
    pub fn migrations(mut self, migrations: &[Migration]) -> Self {
        self.database.get_or_insert_default().migrations.extend_from_slice(migrations);
        self
    }
}

impl DatabasePlan {
    /// Connects, and adds the database to the app. The returned future applies the migrations.
    pub(super) async fn add_to(
        self,
        app: App,
        settings: &Settings,
    ) -> Result<(App, BoxFuture<'static, Result<(), Error>>), Error> {
        if app.has_stores() {
            return Err(Error::start(
                "the app has both stores and a database: remove `.stores(..)`, or `.database(..)` and `.migrations(..)`",
            ));
        }
        let table = &settings.database;
        let url = table.url.as_ref().or(self.url.as_ref());
        let url = url.ok_or_else(|| Error::start("this service needs a database: set DATABASE_URL"))?;
        let database =
            once_available(|| Database::connect_with(url.trim(), table.pool_size.get(), settings.sql()))
                .await?;
        let (service, app) = (app.name().to_owned(), database.add_to(app));
        Ok((
            app,
            Box::pin(async move { once_available(|| database.migrate(&service, &self.migrations)).await }),
        ))
    }
}

/// Repeats a call while the database is unavailable.
async fn once_available<T, F>(call: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, convoke_sql::Error>>,
{
    let (give_up, mut backoff) = (Instant::now() + DATABASE_WAIT, RETRY_BACKOFF);
    loop {
        match call().await {
            Err(error) if error.kind() == ErrorKind::Unavailable && Instant::now() < give_up => {
                warn!(%error, "the database is unavailable; retrying");
            }
            ended => return ended.map_err(start_error),
        }
        sleep(backoff.next_pause()).await;
    }
}

/// Returns `true` if a handler takes a transaction or a `Database` that the app cannot provide.
pub(super) fn is_missing(error: &BuildError) -> bool {
    let missing = [
        error.lacks_state::<Database>(),
        #[cfg(feature = "postgres")]
        error.lacks_state::<Stores<convoke_sql::sqlx::Postgres>>(),
        #[cfg(feature = "sqlite")]
        error.lacks_state::<Stores<convoke_sql::sqlx::Sqlite>>(),
    ];
    missing.contains(&true)
}
