// docs/guides/read-models.md:75 of 84001220
use convoke::{Event, Handled, handler, sql::{Tx, sqlx::{self, Postgres}}};

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "accounts.deposited.v1", key = account)]
struct Deposited { account: i64, cents: i64 }

#[handler(projection = "deposits.v1")]
async fn deposited(events: &[Deposited], mut tx: Tx<Postgres>) -> Handled {
    let (accounts, cents): (Vec<_>, Vec<_>) = events.iter().map(|event| (event.account, event.cents)).unzip();
    sqlx::query("INSERT INTO deposits_v1 SELECT * FROM unnest($1, $2)").bind(accounts).bind(cents).execute(&mut *tx).await?;
    Ok(())
}
