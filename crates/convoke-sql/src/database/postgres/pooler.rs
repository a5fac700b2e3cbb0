//! Finds out whether a pooler shares server sessions between connections, and whether prepared statements survive that.
//!
//! Without support from the pooler, a connection that executes its statement `sqlx_s_1` gets another connection's `sqlx_s_1`.
use sqlx::{AssertSqlSafe, PgConnection, raw_sql};
use uuid::Uuid;

use crate::base::error::code_of;

/// How often the test is repeated. On a busy pooler, a connection may get the same session twice by chance.
const ROUNDS: usize = 4;
/// The number of parameters of the test statement. Values for so many fit no other statement, so none is run by mistake.
const PARAMETERS: i32 = 23;
/// SQLSTATEs for a prepared statement that exists already, is missing, or has other parameters.
const MIXED_UP: [&str; 3] = ["42P05", "26000", "08P01"];

/// How connections reach the server's sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pooling {
    /// Each connection has its own session.
    None,
    /// A pooler lends sessions per transaction, and tracks prepared statements.
    Transactions,
    /// A pooler lends sessions per transaction, and mixes prepared statements up.
    Unsupported,
}

/// Tests two new connections. It leaves them in an unknown state.
pub(super) async fn detect(
    first: &mut PgConnection,
    second: &mut PgConnection,
) -> Result<Pooling, sqlx::Error> {
    match test(&mut TestedConnection::new(first), &mut TestedConnection::new(second)).await {
        Err(sqlx::Error::RowNotFound) => Ok(Pooling::Unsupported),
        Err(error) if MIXED_UP.contains(&&*code_of(&error)) => Ok(Pooling::Unsupported),
        tested => tested,
    }
}

async fn test(
    first: &mut TestedConnection<'_>,
    second: &mut TestedConnection<'_>,
) -> Result<Pooling, sqlx::Error> {
    for _ in 0..ROUNDS {
        let session = first.run().await?;
        // A pooler that takes its sessions in turn gives the first connection another one. One that prefers the latest session
        // gives this one to the second connection.
        let has_moved = first.run().await? != session;
        let is_shared =
            second.begin_and_run().await? == session || has_moved || first.run().await? != session;
        second.end().await?;
        if is_shared {
            first.run().await?; // a pooler may have discarded the statement
            return Ok(Pooling::Transactions);
        }
    }
    Ok(Pooling::None)
}

/// A connection with a prepared statement that no other one has.
struct TestedConnection<'a> {
    connection: &'a mut PgConnection,
    token: String,
}

impl<'a> TestedConnection<'a> {
    fn new(connection: &'a mut PgConnection) -> Self {
        Self { connection, token: Uuid::now_v7().to_string() }
    }

    /// Runs the statement in a transaction, and returns the process ID of its session.
    async fn run(&mut self) -> Result<i32, sqlx::Error> {
        let session = self.begin_and_run().await?;
        self.end().await.map(|()| session)
    }

    /// Leaves the transaction open. Fails with `RowNotFound` if the statement of another test ran instead.
    async fn begin_and_run(&mut self) -> Result<i32, sqlx::Error> {
        raw_sql("BEGIN READ ONLY").execute(&mut *self.connection).await?;
        let text = format!("SELECT pg_backend_pid() WHERE ${PARAMETERS} = '{}'", self.token);
        let query = sqlx::query_scalar(AssertSqlSafe(text));
        (0..PARAMETERS).fold(query, |query, _| query.bind(&self.token)).fetch_one(&mut *self.connection).await
    }

    async fn end(&mut self) -> Result<(), sqlx::Error> {
        raw_sql("ROLLBACK").execute(&mut *self.connection).await.map(drop)
    }
}
