mod file;
mod outages;
mod together;

use std::time::Duration;

use convoke::{
    App, Context, Handled, Node, OrFault as _, Outcome, Rejection, handler,
    sql::{
        Stores, Tx,
        sqlx::{self, Sqlite, SqlitePool, raw_sql, sqlite::SqliteConnectOptions},
    },
};
use convoke_testing::eventually_within;
use futures_util::future::join_all;

use crate::{Ends, Place, Placed, TABLES};

/// A hundred commands queue for one writer, which syncs the disk some two hundred times.
const BURST_TIMEOUT: Duration = Duration::from_secs(60);

#[handler]
async fn place(cmd: Place, cx: &Context, mut tx: Tx<Sqlite>) -> Outcome<Place> {
    let insert = sqlx::query("INSERT INTO orders (number) VALUES ($1)").bind(cmd.number);
    insert.execute(&mut *tx).await.or_fault()?;
    cx.publish(Placed { number: cmd.number });
    if cmd.ends == Ends::Refused {
        Err(Rejection::new("no", "not today"))?;
    }
    Ok(cmd.number)
}

#[handler]
async fn placed(event: Placed, cx: &Context, mut tx: Tx<Sqlite>) -> Handled {
    let insert = sqlx::query("INSERT INTO shipped (node, number) VALUES ($1, $2)");
    insert.bind(cx.node().to_owned()).bind(event.number).execute(&mut *tx).await.or_fault()?;
    Ok(())
}

async fn start(pool: &SqlitePool) -> Node {
    Stores::migrate(pool).await.unwrap();
    let stores = Stores::connect(pool).await.unwrap();
    let app = App::new("transactions").node("n1").function(place).function(placed);
    app.stores(stores.clone()).state(stores).start().await.unwrap()
}

async fn count(pool: &SqlitePool, table: &'static str) -> i64 {
    let count = format!("SELECT count(*) FROM {table}");
    sqlx::query_scalar(sqlx::AssertSqlSafe(count)).fetch_one(pool).await.unwrap()
}

#[tokio::test]
async fn a_service_on_one_machine_keeps_its_rows_and_answers_over_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("service.db");
    let options = SqliteConnectOptions::new().filename(file).create_if_missing(true);
    let pool = SqlitePool::connect_with(options).await.unwrap();
    raw_sql(TABLES).execute(&pool).await.unwrap();
    let send = async |node: &Node, number: i64, ends: Ends| {
        node.mediator()
            .send(Place { number, ends })
            .timeout(BURST_TIMEOUT)
            .idempotency_key(format!("k{number}"))
            .await
    };
    let node = start(&pool).await;
    for placed in join_all((0..100).map(|at| send(&node, at / 2, Ends::Well))).await {
        placed.unwrap();
    }
    send(&node, 99, Ends::Refused).await.unwrap_err();
    eventually_within(BURST_TIMEOUT, "all events are handled", async || count(&pool, "shipped").await == 50)
        .await;
    drop(node); // as a killed process: it says goodbye to nobody
    let node = start(&pool).await;
    assert_eq!(send(&node, 7, Ends::Well).await.unwrap(), 7, "the stored answer");
    assert_eq!(send(&node, 100, Ends::Well).await.unwrap(), 100);
    assert_eq!(count(&pool, "orders").await, 51);
}
