use std::path::PathBuf;

use convoke::sql::sqlx::{
    self, Database, Pool, Postgres, Sqlite,
    postgres::PgPoolOptions,
    raw_sql,
    sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions, SqliteSynchronous},
};
use convoke_bench_driver::Caller;
use uuid::Uuid;

use super::{CONNECTIONS, INSERT_ORDER, ORDERS};
use crate::BoxError;

const TABLES: &str = "CREATE TABLE bare_outcomes (id TEXT PRIMARY KEY, outcome BYTEA NOT NULL);
    CREATE TABLE bare_outbox (id TEXT PRIMARY KEY, message BYTEA NOT NULL)";
/// The statements that insert the other two rows, each with so many bytes that its row is as large as Convoke's.
const INSERTS: [(&str, usize); 2] = [
    ("INSERT INTO bare_outcomes (id, outcome) VALUES ($1, $2)", 252),
    ("INSERT INTO bare_outbox (id, message) VALUES ($1, $2)", 357),
];

/// Transactions that write the application's row, and as much as the outcome and the event of a command.
#[derive(Debug)]
pub(super) struct BareTransactions<D: Database>(Pool<D>);

impl<D: Database> Clone for BareTransactions<D> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl BareTransactions<Postgres> {
    pub(super) async fn connect(url: String) -> Result<Self, BoxError> {
        let pool = PgPoolOptions::new().max_connections(CONNECTIONS).connect(&url).await?;
        raw_sql(TABLES).execute(&pool).await?;
        Ok(Self(pool))
    }
}

impl BareTransactions<Sqlite> {
    /// Like Convoke, it has one writer, a write-ahead log, and a sync for each commit.
    pub(super) async fn open(file: PathBuf) -> Result<Self, BoxError> {
        let options = SqliteConnectOptions::new().filename(file).create_if_missing(true);
        let options = options.journal_mode(SqliteJournalMode::Wal).synchronous(SqliteSynchronous::Full);
        let pool = SqlitePoolOptions::new().max_connections(1).connect_with(options).await?;
        raw_sql(ORDERS).execute(&pool).await?;
        raw_sql(TABLES).execute(&pool).await?;
        Ok(Self(pool))
    }
}

/// A generic implementation would need a bound for each type that it binds.
macro_rules! caller_on {
    ($database:ty) => {
        impl Caller for BareTransactions<$database> {
            async fn call(&self, number: u32, _text: String) -> Result<u32, BoxError> {
                let id = Uuid::now_v7().to_string();
                let mut transaction = self.0.begin().await?;
                let order = sqlx::query(INSERT_ORDER).bind(&id).bind(i64::from(number));
                order.execute(&mut *transaction).await?;
                for (insert, bytes) in INSERTS {
                    sqlx::query(insert).bind(&id).bind(vec![0_u8; bytes]).execute(&mut *transaction).await?;
                }
                transaction.commit().await?;
                Ok(number)
            }
        }
    };
}
caller_on!(Postgres);
caller_on!(Sqlite);
