//! The write side. A command's rows, its events and its reply are committed together, or not at all.
use convoke::{
    Context, Fault, Outcome, Rejection, handler,
    sql::{AnyTx, Migration, sqlx::query},
};

use crate::messages::{Balance, Deposit, Entry, EntryPosted, Transfer};

pub(crate) const TABLE: Migration = Migration::new(
    "accounts",
    "CREATE TABLE accounts (
        tenant  TEXT   NOT NULL,
        account TEXT   NOT NULL,
        balance BIGINT NOT NULL,
        entries BIGINT NOT NULL,
        PRIMARY KEY (tenant, account)
    )",
);

/// Runs once per tenant and idempotency key. A retry gets the stored reply.
#[handler]
pub async fn deposit(deposit: Deposit, cx: &Context, mut tx: AnyTx) -> Outcome<Deposit> {
    cx.caller().map_or(Ok(()), |caller| caller.require("teller"))?; // there is no caller without a secret
    Ok(post(cx, &mut tx, &deposit.account, deposit.cents).await?)
}

/// A rejection rolls back both rows and discards both events.
#[handler]
pub async fn transfer(transfer: Transfer, cx: &Context, mut tx: AnyTx) -> Outcome<Transfer> {
    let Transfer { from, to, cents } = transfer;
    // All transfers lock their rows in the same order, so that two opposite ones cannot deadlock.
    if to < from {
        post(cx, &mut tx, &to, cents).await?;
    }
    let left = post(cx, &mut tx, &from, -cents).await?;
    if left.cents < 0 {
        Err(Rejection::conflict("insufficient-funds", format!("`{from}` has less than {cents} cents")))?;
    }
    if to > from {
        post(cx, &mut tx, &to, cents).await?;
    }
    Ok(left)
}

/// Adds an entry to an account, whose row stays locked until the commit.
async fn post(cx: &Context, tx: &mut AnyTx, account: &str, cents: i64) -> Result<Balance, Fault> {
    let upsert = query(
        "INSERT INTO accounts (tenant, account, balance, entries) VALUES ($1, $2, $3, 1)
         ON CONFLICT (tenant, account) DO UPDATE SET balance = accounts.balance + $3, entries = accounts.entries + 1
         RETURNING entries, balance",
    );
    let upsert = upsert.bind(cx.tenant()?).bind(account).bind(cents);
    let (number, balance) = tx.fetch_one(upsert).await.map_err(Fault::new)?;
    cx.publish(EntryPosted { account: account.to_owned(), entry: Entry { number, cents, balance } });
    Ok(Balance { cents: balance })
}
