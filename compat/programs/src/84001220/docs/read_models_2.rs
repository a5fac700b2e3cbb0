// docs/guides/read-models.md:34 of 84001220
fn main() {
use convoke::{
    App, Event, Handled, OrFault, Outcome, Query, State, handler,
    sql::{Tx, sqlx::{self, PgPool, Postgres}},
};

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "accounts.deposited.v1", key = account)]
struct Deposited { account: i64, cents: i64 }

#[derive(Clone, serde::Serialize, serde::Deserialize, Query)]
#[query(name = "accounts.balance.v1", reply = Option<i64>)]
struct Balance(i64);

#[handler(projection = "balances.v1")]
async fn deposited(event: Deposited, mut tx: Tx<Postgres>) -> Handled {
    sqlx::query("INSERT INTO balances_v1 VALUES ($1, $2) ON CONFLICT (account) DO UPDATE SET cents = balances_v1.cents + $2")
        .bind(event.account).bind(event.cents).execute(&mut *tx).await.or_fault()?;
    Ok(())
}

#[handler(reads = "balances.v1", fresh)]
async fn balance(Balance(account): Balance, State(pool): State<PgPool>) -> Outcome<Balance> {
    let query = sqlx::query_scalar("SELECT cents FROM balances_v1 WHERE account = $1").bind(account);
    Ok(query.fetch_optional(&pool).await.or_fault()?)
}

let app = App::new("accounts").edition(2027).discover();
}
