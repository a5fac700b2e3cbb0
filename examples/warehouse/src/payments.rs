//! What customers were charged.

use axum::{Router, routing::get};
use convoke::{
    App, Context, Handled, Mediator, Outcome, Rejection, State, Tick,
    backend::store::StoreError,
    handler,
    http::query,
    redis::{self, Connection},
};
use tracing::info;
use uuid::Uuid;
use warehouse_contracts::{Balance, Charge, GetBalance};

/// The most that the bank charges at once.
const LIMIT_CENTS: u64 = 100_000;

/// The service.
pub fn app() -> App {
    App::new("payments").edition(2027).function(charge).function(balance).function(report)
}

/// What clients may do.
pub fn routes() -> Router<Mediator> {
    Router::new().route("/balance", get(query::<GetBalance>()))
}

/// A run may be cut off after the bank has charged. The next one has the same id, so the bank charges once.
#[handler]
async fn charge(cmd: Charge, cx: &Context, State(redis): State<Connection>) -> Outcome<Charge> {
    if !Bank(redis).charge(cx.id(), cmd.cents).await? {
        Err(Rejection::conflict("payment.refused", "the amount exceeds the bank's limit"))?;
    }
    Ok(())
}

#[handler]
async fn balance(_: GetBalance, State(redis): State<Connection>) -> Outcome<GetBalance> {
    Ok(Bank(redis).balance().await?)
}

/// Writes the balance into the log each night, on one of the nodes.
#[handler(every = "1d", at = "00:10")]
async fn report(_: Tick, State(redis): State<Connection>) -> Handled {
    let Balance { charges, cents } = Bank(redis).balance().await?;
    info!(charges, cents, "the balance of the day");
    Ok(())
}

/// Stands in for a real bank. It remembers each charge by its id, in Redis.
struct Bank(Connection);

impl Bank {
    /// Charges a customer, once for each id. `false`: the bank refuses.
    async fn charge(&self, id: Uuid, cents: u64) -> Result<bool, StoreError> {
        if cents > LIMIT_CENTS {
            return Ok(false);
        }
        let charge = redis::cmd("ZADD").arg(self.0.key("charges")).arg(cents).arg(id.to_string()).take();
        self.0.repeating().query::<u64>(&charge).await?;
        Ok(true)
    }

    async fn balance(&self) -> Result<Balance, StoreError> {
        let all = redis::cmd("ZRANGE").arg(self.0.key("charges")).arg(0).arg(-1).arg("WITHSCORES").take();
        let charges: Vec<(String, u64)> = self.0.query(&all).await?;
        Ok(Balance { charges: charges.len(), cents: charges.iter().map(|(_, cents)| cents).sum() })
    }
}
