//! Event handlers whose writes every node would repeat.
use convoke::{
    App, Context, Handled, State, handler,
    sql::{
        AnyTx, Database, Migration, Tx,
        sqlx::{Sqlite, query},
    },
};
use convoke_testing::TestApp;

use super::{Log, Sold, app, assert_one_with};

const MIGRATIONS: &[Migration] = &[Migration::new("sales", "CREATE TABLE sales (number BIGINT)")];

async fn insert(mut tx: AnyTx) -> Handled {
    tx.execute(query("INSERT INTO sales VALUES (1)")).await?;
    Ok(())
}

#[handler]
async fn any(_: Sold, tx: AnyTx) -> Handled {
    insert(tx).await
}

#[handler]
async fn typed(_: Sold, _tx: Tx<Sqlite>) -> Handled {
    Ok(())
}

#[handler(view)]
async fn viewing(_: Sold, tx: AnyTx) -> Handled {
    insert(tx).await
}

#[handler(attempts = 1)]
async fn begins(_: Sold, cx: &Context, State(database): State<Database>) -> Handled {
    insert(database.begin(cx).await?).await
}

#[handler(every_node)]
async fn everywhere(_: Sold, tx: AnyTx) -> Handled {
    insert(tx).await
}

#[handler(group = "sales")]
async fn grouped(_: Sold, tx: AnyTx) -> Handled {
    insert(tx).await
}

#[handler(projection = "sales.v1")]
async fn projected(_: Sold, tx: AnyTx) -> Handled {
    insert(tx).await
}

#[handler]
async fn reads_nothing(_: Sold) -> Handled {
    Ok(())
}

/// Starts the app on SQLite, and publishes two events. Returns it with the number of its rows.
async fn after_two_sales(app: fn() -> App) -> (TestApp, i64) {
    let app = TestApp::of(app).sqlite(MIGRATIONS).start().await;
    for order in 0..2 {
        app.publish(Sold { order }).await.unwrap();
    }
    app.settled().await;
    let (rows,) = app.database().fetch_one(query("SELECT count(*) FROM sales")).await.unwrap();
    (app, rows)
}

#[tokio::test]
async fn a_transaction_in_a_plain_handler_or_a_view_fails_the_build_in_the_edition() {
    let (running, _) = after_two_sales(app).await;
    let problems = |app: App| {
        let app = running.database().add_to(app.edition(2027));
        app.function(reads_nothing).build().unwrap_err().problems().to_vec()
    };
    assert_one_with(
        &problems(app().function(any)),
        &["`any` at", "transactions.rs", "`group = ", "`every_node`"],
    );
    assert_one_with(&problems(app().function(typed)), &["`typed` at", "`every_node`"]);
    assert_one_with(&problems(app().function(viewing)), &["`viewing` at", "`projection`"]);
}

#[tokio::test]
async fn a_group_a_projection_and_a_handler_for_every_node_may_write() {
    let (_app, rows) =
        after_two_sales(|| app().edition(2027).function(everywhere).function(grouped).function(projected))
            .await;
    assert_eq!(rows, 6);
}

#[tokio::test]
async fn without_an_edition_a_plain_handler_writes_and_is_reported_once() {
    let log = Log::new();
    let (_app, rows) = after_two_sales(|| app().function(any).function(begins)).await;
    let lines = log.take("`every_node`");
    assert_eq!((rows, lines.len()), (4, 2), "{lines:?}");
    assert!(lines[0].starts_with("`any` at") && lines[1].starts_with("`begins` at"), "{lines:?}");
}

#[tokio::test]
async fn in_the_edition_a_plain_handler_cannot_begin_a_transaction_itself() {
    let (app, rows) = after_two_sales(|| app().edition(2027).function(begins)).await;
    assert_eq!(rows, 0);
    assert_one_with(&[app.dead_letters()[0].errors.concat()], &["`begins` at", "`every_node`"]);
}
