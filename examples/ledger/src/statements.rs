//! The read side: a projection of the entries, and the queries that read it.
//!
//! To change the table, give it and the projection a new name. The new version is built next to the old one.
use convoke::{
    BatchContext, Context, Handled, Outcome, Rejection, State, handler,
    sql::{
        AnyTx, Database, Migration,
        sqlx::{AssertSqlSafe, query},
    },
};

use crate::messages::{Balance, Entry, EntryPage, EntryPosted, GetBalance, ListEntries};

pub(crate) const TABLE: Migration = Migration::new(
    "statements v1",
    "CREATE TABLE statements_v1 (
        tenant  TEXT   NOT NULL,
        account TEXT   NOT NULL,
        number  BIGINT NOT NULL,
        cents   BIGINT NOT NULL,
        balance BIGINT NOT NULL,
        PRIMARY KEY (tenant, account, number)
    )",
);

/// The rows are committed with the projection's position, so each event is applied exactly once.
#[handler(projection = "statements.v1")]
pub async fn record(posted: &[EntryPosted], cx: &BatchContext, mut tx: AnyTx) -> Handled {
    // One statement for the whole batch. `$1` is the tenant, and each row has four more parameters.
    let row = |at| format!("($1, ${at}, ${}, ${}, ${})", at + 1, at + 2, at + 3);
    let rows = Vec::from_iter((0..posted.len()).map(|index| row(2 + 4 * index))).join(", ");
    let mut insert =
        query(AssertSqlSafe(format!("INSERT INTO statements_v1 VALUES {rows}"))).bind(cx.tenant()?);
    for EntryPosted { account, entry } in posted {
        insert = insert.bind(account).bind(entry.number).bind(entry.cents).bind(entry.balance);
    }
    tx.execute(insert).await?;
    Ok(())
}

/// `fresh` waits until the projection has every command that was answered before this query, on any node.
#[handler(reads = "statements.v1", fresh)]
pub async fn get_balance(get: GetBalance, cx: &Context, State(db): State<Database>) -> Outcome<GetBalance> {
    let newest = query(
        "SELECT balance FROM statements_v1
         WHERE tenant = $1 AND account = $2 ORDER BY number DESC LIMIT 1",
    );
    match db.fetch_optional(newest.bind(cx.tenant()?).bind(&get.account)).await? {
        Some((cents,)) => Ok(Balance { cents }),
        None => Err(Rejection::not_found("unknown-account", format!("`{}` does not exist", get.account)))?,
    }
}

/// Pages by entry number, so new entries do not shift the pages that follow.
#[handler(reads = "statements.v1", fresh)]
pub async fn list_entries(
    list: ListEntries,
    cx: &Context,
    State(db): State<Database>,
) -> Outcome<ListEntries> {
    let page = query(
        "SELECT number, cents, balance FROM statements_v1
         WHERE tenant = $1 AND account = $2 AND number < $3 ORDER BY number DESC LIMIT $4",
    );
    let before = list.before.unwrap_or(i64::MAX);
    let rows = db.fetch_all(page.bind(cx.tenant()?).bind(list.account).bind(before).bind(list.limit)).await?;
    let entries =
        Vec::from_iter(rows.into_iter().map(|(number, cents, balance)| Entry { number, cents, balance }));
    let next = entries.last().map(|oldest| oldest.number).filter(|number| *number > 1);
    Ok(EntryPage { entries, next })
}
