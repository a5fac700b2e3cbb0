// docs/guides/outbox.md:137 of f55da368
use convoke::sql::{AnyTx, sqlx::{self, query}};

async fn deposit(tx: &mut AnyTx, account: &str, cents: i64) -> Result<i64, sqlx::Error> {
    let add = query("UPDATE accounts SET cents = cents + $1 WHERE id = $2 RETURNING cents");
    let (balance,) = tx.fetch_one(add.bind(cents).bind(account)).await?;
    Ok(balance)
}
