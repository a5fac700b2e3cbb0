//! Transactional outbox: a row, the reply and an event are committed in one Postgres transaction.
//!
//! ```sh
//! createdb sales
//! DATABASE_URL=postgres://localhost/sales cargo run -p convoke --features run,postgres --example sql_outbox
//! curl localhost:8080/sales -H 'content-type: application/json' -d '{"product":"tea","quantity":2}'
//! psql sales -c 'SELECT * FROM totals'
//! ```
use axum::{Router, routing::post};
use convoke::sql::{
    Migration, Tx,
    sqlx::{self, Postgres},
};
use convoke::{App, Command, Context, Event, Handled, Outcome, handler, http::command};
use serde::{Deserialize, Serialize};

const MIGRATIONS: &[Migration] = &[
    Migration::new(
        "sales",
        "CREATE TABLE IF NOT EXISTS sales (id text PRIMARY KEY, product text, quantity bigint)",
    ),
    Migration::new(
        "totals",
        "CREATE TABLE IF NOT EXISTS totals (product text PRIMARY KEY, quantity bigint NOT NULL)",
    ),
];

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "sales.record.v1", reply = String, idempotent)]
struct RecordSale {
    product: String,
    quantity: u32,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "sales.recorded.v1", key = product)]
struct SaleRecorded {
    product: String,
    quantity: u32,
}

/// Convoke commits `tx` if the handler returns `Ok`, and rolls it back otherwise.
#[handler]
async fn record(cmd: RecordSale, cx: &Context, mut tx: Tx<Postgres>) -> Outcome<RecordSale> {
    let id = cx.id().to_string();
    let insert = sqlx::query("INSERT INTO sales VALUES ($1, $2, $3)");
    insert.bind(&id).bind(&cmd.product).bind(i64::from(cmd.quantity)).execute(&mut *tx).await?;
    cx.publish(SaleRecorded { product: cmd.product, quantity: cmd.quantity });
    Ok(id)
}

/// All nodes share the table, so this projection needs a group. Without one, every node would add the sale.
#[handler(group = "totals")]
async fn add_to_totals(event: SaleRecorded, mut tx: Tx<Postgres>) -> Handled {
    let add = sqlx::query(
        "INSERT INTO totals VALUES ($1, $2)
         ON CONFLICT (product) DO UPDATE SET quantity = totals.quantity + $2",
    );
    add.bind(event.product).bind(i64::from(event.quantity)).execute(&mut *tx).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let routes = Router::new().route("/sales", post(command::<RecordSale>()));
    convoke::run(App::new("sales").edition(2027).discover()).migrations(MIGRATIONS).routes(routes).await
}
