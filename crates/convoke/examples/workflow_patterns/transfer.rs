//! Debits an account, waits for clearance, and then credits the other account or refunds the first.
use std::time::Duration;

use convoke::sql::sqlx::{self, Sqlite, SqlitePool, sqlite::SqliteConnectOptions};
use convoke::sql::{Stores, Tx};
use convoke::{App, BoxError, Command, Context, Event, Outcome, handler};
use serde::{Deserialize, Serialize};

const CLEARANCE: Duration = Duration::from_secs(2);
const ACCOUNTS: &str = "CREATE TABLE accounts (id integer PRIMARY KEY, cents integer);
    INSERT INTO accounts VALUES (1, 100), (2, 0)";

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "bank.transfer.v1", reply = String)]
struct Transfer {
    id: u32,
    from: u32,
    to: u32,
    cents: i64,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "bank.cleared.v1", key = transfer)]
struct Cleared {
    transfer: u32,
}

#[handler]
async fn transfer(Transfer { id, from, to, cents }: Transfer, cx: &Context) -> Outcome<Transfer> {
    if !cx.transaction("debit", |tx| book(tx, from, -cents)).await? {
        return Ok("insufficient funds".into());
    }
    let is_cleared = match cx.wait::<Cleared>(id, CLEARANCE).await {
        Err(fault) if fault.is_cancelled() => false,
        cleared => cleared?.is_some(),
    };
    if is_cleared && cx.transaction("credit", |tx| book(tx, to, cents)).await? {
        return Ok("credited".into());
    }
    cx.transaction("refund", |tx| book(tx, from, cents)).await?;
    Ok("refunded".into())
}

/// Returns `false` if the account does not exist or would be overdrawn.
async fn book(mut tx: Tx<Sqlite>, account: u32, cents: i64) -> sqlx::Result<bool> {
    let update = sqlx::query("UPDATE accounts SET cents = cents + $2 WHERE id = $1 AND cents + $2 >= 0");
    Ok(update.bind(account).bind(cents).execute(&mut *tx).await?.rows_affected() == 1)
}

pub(crate) async fn run() -> Result<String, BoxError> {
    let directory = tempfile::tempdir()?;
    let file = SqliteConnectOptions::new().filename(directory.path().join("bank.db"));
    let pool = SqlitePool::connect_with(file.create_if_missing(true)).await?;
    sqlx::raw_sql(ACCOUNTS).execute(&pool).await?;
    Stores::migrate(&pool).await?;
    let app = App::new("bank").edition(2027).stores(Stores::connect(&pool).await?);
    let node = app.awaits::<Cleared>().function(transfer).start().await?;
    let mediator = node.mediator();

    mediator.publish(Cleared { transfer: 1 }).await?;
    let mut ends = Vec::new();
    for id in [1, 2] {
        let job = mediator.enqueue(Transfer { id, from: 1, to: 2, cents: 30 }).await?;
        ends.push(super::reply(mediator.job::<Transfer>(job.id)).await?);
    }
    let balances: Vec<i64> =
        sqlx::query_scalar("SELECT cents FROM accounts ORDER BY id").fetch_all(&pool).await?;
    node.stop().await;
    Ok(format!("{}; balances {balances:?}", ends.join(", ")))
}
