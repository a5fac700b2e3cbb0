//! A cancelled attempt ends the statement that it was waiting for.
use std::time::Duration;

use convoke::{
    App, Command, Node, Outcome, State, handler,
    sql::{
        AnyTx, Database, Tx,
        sqlx::{AssertSqlSafe, Connection as _, PgPool, Sqlite, SqliteConnection, query, query_scalar},
    },
};
use convoke_testing::{
    eventually, eventually_within,
    servers::{PgBouncer, PostgresServer},
};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

const COUNT_FOR_LONG: &str = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 2000000000) SELECT count(*) FROM c";
const SLEEP: &str = "SELECT 1 FROM pg_sleep(300)";
const WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "long.in-tx.v1")]
struct InTx(String);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "long.on-database.v1")]
struct OnDatabase(String);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "long.on-pool.v1")]
struct OnPool(String);

/// Stops waiting for a long write, and queues a short one behind it.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "long.queue.v1")]
struct Queue;

#[handler(timeout = "1s")]
async fn in_tx(InTx(text): InTx, mut tx: AnyTx) -> Outcome<InTx> {
    tx.execute(query(AssertSqlSafe(text))).await?;
    Ok(())
}

#[handler(timeout = "1s")]
async fn on_database(OnDatabase(text): OnDatabase, State(database): State<Database>) -> Outcome<OnDatabase> {
    database.execute(query(AssertSqlSafe(text))).await?;
    Ok(())
}

#[handler(timeout = "1s")]
async fn on_pool(OnPool(text): OnPool, State(pool): State<PgPool>) -> Outcome<OnPool> {
    query(AssertSqlSafe(text)).execute(&pool).await?;
    Ok(())
}

#[handler(timeout = "1s")]
async fn queue(_: Queue, mut tx: Tx<Sqlite>) -> Outcome<Queue> {
    let long = query(AssertSqlSafe(format!("INSERT INTO orders {COUNT_FOR_LONG}"))).execute(&mut *tx);
    assert!(tokio::time::timeout(Duration::from_millis(100), long).await.is_err());
    query("INSERT INTO orders VALUES (1)").execute(&mut *tx).await?;
    Ok(())
}

async fn on_sqlite() -> (Node, Database, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}/a.db", folder.path().display());
    let database = Database::connect_with(&url, 2, Default::default()).await.unwrap();
    database.execute("CREATE TABLE orders (number BIGINT)").await.unwrap();
    let app = App::new("long").function(in_tx).function(on_database).function(queue);
    (database.add_to(app).start().await.unwrap(), database, folder)
}

async fn write_order(node: &Node) {
    let write = async || node.mediator().send(InTx("INSERT INTO orders VALUES (2)".into())).await;
    eventually("another handler writes", write).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_write_that_waited_for_a_lock_does_not_commit_later() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}/a.db", folder.path().display());
    // With one connection, the last query waits until the cancelled write has ended.
    let database = Database::connect_with(&url, 1, Default::default()).await.unwrap();
    database.execute("CREATE TABLE orders (number BIGINT)").await.unwrap();
    let mut other = SqliteConnection::connect(&url).await.unwrap();
    query("BEGIN IMMEDIATE").execute(&mut other).await.unwrap();
    let write = database.execute("INSERT INTO orders VALUES (1)");
    assert!(tokio::time::timeout(Duration::from_secs(1), write).await.is_err());
    query("ROLLBACK").execute(&mut other).await.unwrap();
    let rows: Vec<(i64,)> = database.fetch_all(query("SELECT number FROM orders")).await.unwrap();
    assert_eq!(rows, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_ends_the_statement_of_a_tx_on_sqlite() {
    let (node, ..) = &on_sqlite().await;
    for text in [COUNT_FOR_LONG.to_owned(), format!("INSERT INTO orders {COUNT_FOR_LONG}")] {
        node.mediator().send(InTx(text)).await.unwrap_err();
        write_order(node).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_behind_an_interrupted_write_does_not_commit_by_itself() {
    let (node, database, _folder) = on_sqlite().await;
    node.mediator().send(Queue).await.unwrap_err();
    write_order(&node).await;
    let orders: Vec<(i64,)> = database.fetch_all("SELECT DISTINCT number FROM orders").await.unwrap();
    assert_eq!(orders, [(2,)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_ends_a_statement_of_the_database_on_sqlite() {
    let (node, database, _folder) = on_sqlite().await;
    // Together they hold the whole pool, and the write lock.
    let texts = [COUNT_FOR_LONG.to_owned(), format!("INSERT INTO orders {COUNT_FOR_LONG}")];
    join_all(texts.map(async |text| node.mediator().send(OnDatabase(text)).await.unwrap_err())).await;
    write_order(&node).await;
    let count = COUNT_FOR_LONG.replace("2000000000", "50000");
    let counted: (i64,) =
        eventually("the pool is free", || database.fetch_one(query(AssertSqlSafe(&*count)))).await;
    assert_eq!(counted, (50_000,));
}

/// Checks that the handlers' statements end, and that another client's statement outlives them.
async fn check_postgres(server: &PostgresServer, url: &str) {
    let (direct, other) =
        (PgPool::connect(&server.url()).await.unwrap(), PgPool::connect(url).await.unwrap());
    let app = App::new("long").function(in_tx).function(on_database).function(on_pool);
    let node = Database::connect(url).await.unwrap().add_to(app).start().await.unwrap();
    let running = async || -> i64 {
        let count = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        query_scalar(count).fetch_one(&direct).await.unwrap()
    };
    let others = tokio::spawn(async move { convoke::sql::sqlx::raw_sql(SLEEP).execute(&other).await });
    let mediator = node.mediator();
    let (in_transaction, through_database, through_pool, ()) = tokio::join!(
        async { mediator.send(InTx(SLEEP.into())).await },
        async { mediator.send(OnDatabase(SLEEP.into())).await },
        async { mediator.send(OnPool(SLEEP.into())).await },
        eventually("all statements run", async || running().await == 4),
    );
    assert!(in_transaction.is_err() && through_database.is_err() && through_pool.is_err());
    eventually_within(WITHIN, "only the other client's is left", async || running().await == 1).await;
    assert!(!others.is_finished());
    others.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_ends_its_statement_on_postgres_and_no_other() {
    let Some(server) = PostgresServer::start_or_skip("a long statement").await else { return };
    check_postgres(&server, &server.url()).await;
}

/// Uses transaction mode if the installed PgBouncer is recent enough.
#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_ends_its_statement_behind_a_pooler_and_no_other() {
    let Some(server) = PostgresServer::start_or_skip("a long statement").await else { return };
    let mut pooler =
        PgBouncer::builder(&server).option("default_pool_size", "80").option("pool_mode", "session");
    if PgBouncer::supports_prepared_statements() {
        pooler = pooler.option("pool_mode", "transaction").option("max_prepared_statements", "200");
        let remedy = query("ALTER ROLE CURRENT_USER SET client_connection_check_interval = 1000");
        remedy.execute(&PgPool::connect(&server.url()).await.unwrap()).await.unwrap();
    }
    let Some(pooler) = pooler.start_or_skip("a long statement").await else { return };
    check_postgres(&server, &pooler.url()).await;
}
