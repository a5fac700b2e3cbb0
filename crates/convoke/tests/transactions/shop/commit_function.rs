//! Commits through the function `convoke_commit`, and without it.
use futures_util::future::join;

use super::*;

const DROP: &str = "DROP FUNCTION convoke_commit";

#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_and_without_the_commit_function_keep_the_order_of_a_key() {
    let Some(database) = Database::start("with and without the function").await else { return };
    let with = Shop::open_with(&database.server.url(), |app| app.function(in_group)).await;
    database.run("ALTER FUNCTION convoke_commit RENAME TO hidden").await;
    let without = Shop::open_with(&database.server.url(), |app| app.function(in_group)).await;
    database.run("ALTER FUNCTION hidden RENAME TO convoke_commit").await;
    for (number, shop) in (0..10).zip([&with, &without].into_iter().cycle()) {
        shop.order(number).await.unwrap();
        database.has(number + 1, "seen WHERE number = id - 1").await;
    }
    assert_eq!((with.runs(), without.runs()), (5, 5));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_goes_on_when_the_commit_function_disappears() {
    let Some(database) = Database::start("the function disappears").await else { return };
    let shop = Shop::open_with(&database.server.url(), |app| app.function(in_group)).await;
    shop.order(0).await.unwrap();
    database.has(1, "seen").await;
    database.run(DROP).await;
    shop.order(1).await.unwrap();
    shop.order(2).await.unwrap();
    database.has(3, "seen").await;
    assert_eq!((database.count("orders").await, shop.runs()), (3, 4), "one attempt was rolled back");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_waits_for_a_locked_table_keeps_its_transaction() {
    let Some(database) = Database::start("a locked outbox").await else { return };
    let shop = Shop::open(&database.server.url()).await;
    let mut lock = database.admin.begin().await.unwrap();
    raw_sql("LOCK convoke_outbox IN SHARE MODE").execute(&mut *lock).await.unwrap();
    let unlock = async {
        // The function has given up, and the separate statement waits.
        database
            .has(1, "pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE 'WITH reserved%'")
            .await;
        lock.rollback().await.unwrap();
    };
    join(shop.order(0), unlock).await.0.unwrap();
    assert_eq!((database.count("orders").await, shop.runs()), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_outcome_or_event_is_stored_after_a_handler_has_ended_its_transaction() {
    let Some(database) = Database::start("a handler rolls back by a statement").await else { return };
    let shop = Shop::open(&database.server.url()).await;
    shop.send(Order { number: 0, first: "ROLLBACK".into(), millis: 0 }).await.unwrap_err();
    assert_eq!(database.count("convoke_slots").await, 0);
    assert_eq!(database.count("convoke_claims WHERE key LIKE '%0' AND state <> 0").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_slot_rolls_back_the_handlers_rows_and_its_outcome() {
    let Some(database) = Database::start("a full slot").await else { return };
    let shop = Shop::open(&database.server.url()).await;
    shop.order(0).await.unwrap();
    database.has(1, "convoke_slots WHERE waiting = 0").await;
    // The slot fills up in the handler's own transaction, so that the node does not know of it before the commit.
    let first = "UPDATE convoke_slots SET waiting = 1000000000".to_owned();
    let error = shop.send(Order { number: 1, first, millis: 0 }).await.unwrap_err();
    assert!(error.contains("outbox"), "{error}");
    assert_eq!((database.count("orders").await, shop.runs()), (1, 2));
    assert_eq!(database.count("convoke_claims WHERE key LIKE '%1' AND state <> 0").await, 0);
}
