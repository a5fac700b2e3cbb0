//! The database file after a node has stopped, and when it is taken from a running node.
use std::{fs, path::Path};

use convoke::{
    App, Node,
    sql::{
        Config, Database,
        sqlx::{
            SqlitePool, raw_sql,
            sqlite::{SqliteConnectOptions, SqlitePoolOptions},
        },
    },
};
use convoke_testing::eventually;
use futures_util::future::join_all;

use super::{BURST_TIMEOUT, count, place, start};
use crate::{Ends, Place, TABLES};

async fn start_on(file: &Path, config: Config) -> (Database, Node) {
    let database = Database::connect_with(&format!("sqlite://{}", file.display()), 10, config).await.unwrap();
    database.execute(TABLES).await.unwrap();
    let node = database.add_to(App::new("transactions").function(place)).start().await.unwrap();
    (database, node)
}

async fn is_placed(node: &Node, number: i64) -> bool {
    node.mediator().send(Place { number, ends: Ends::Well }).timeout(BURST_TIMEOUT).await.is_ok()
}

/// Copies the file without its write-ahead log.
async fn orders_in_a_copy(file: &Path) -> i64 {
    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("copy.db");
    fs::copy(file, &copy).unwrap();
    count(&SqlitePool::connect_with(SqliteConnectOptions::new().filename(copy)).await.unwrap(), "orders")
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_leaves_every_commit_in_the_file_and_closes_it() {
    for shares in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("shop.db");
        let (database, node) = start_on(&file, Config::default().share_commits(shares)).await;
        assert!(!join_all((0..20).map(|number| is_placed(&node, number))).await.contains(&false));
        if shares {
            node.run_until(async {}).await.unwrap();
        } else {
            node.stop().await;
        }
        assert_eq!(orders_in_a_copy(&file).await, 20);
        // A connection whose statement was cancelled closes on its own thread.
        eventually("the -wal and -shm files are gone", async || {
            folder.path().read_dir().unwrap().count() == 1
        })
        .await;
        assert_eq!(database.execute("DELETE FROM orders").await.unwrap(), 20, "the handle still works");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_completes_the_file_and_leaves_the_applications_pool_and_other_nodes_alone() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop.db");
    let options = SqliteConnectOptions::new().filename(&file).create_if_missing(true);
    let pool = SqlitePoolOptions::new().max_connections(1).connect_with(options).await.unwrap();
    raw_sql(TABLES).execute(&pool).await.unwrap();
    raw_sql("CREATE TEMP TABLE scratch AS SELECT 1").execute(&pool).await.unwrap();
    let (first, second) = (start(&pool).await, start(&pool).await);
    assert!(is_placed(&first, 1).await);
    first.stop().await;
    assert!(is_placed(&second, 2).await);
    second.stop().await;
    assert_eq!(count(&pool, "scratch").await, 1, "it is the same connection");
    assert_eq!(orders_in_a_copy(&file).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_connection_does_not_replace_a_file_that_was_moved_away() {
    let folder = tempfile::tempdir().unwrap();
    let [file, aside] = ["shop.db", "aside.db"].map(|name| folder.path().join(name));
    let (database, node) = start_on(&file, Config::default()).await;
    node.stop().await; // it closes the pool's connections
    fs::rename(&file, &aside).unwrap();
    let _ = database.execute("SELECT count(*) FROM orders").await;
    assert!(!file.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_or_replaced_file_shows_in_health_and_takes_no_commit_until_it_is_back() {
    let folder = tempfile::tempdir().unwrap();
    let [file, aside] = ["shop.db", "aside.db"].map(|name| folder.path().join(name));
    let (_, node) = start_on(&file, Config::default()).await;
    for number in [0, 1] {
        assert!(is_placed(&node, number).await);
        fs::rename(&file, &aside).unwrap();
        if number == 1 {
            fs::write(&file, "").unwrap();
        }
        eventually("health reports it", async || {
            let health = node.health().await;
            !health.is_ready() && health.to_string().contains("shop.db was removed or replaced")
        })
        .await;
        assert!(node.mediator().send(Place { number: 9, ends: Ends::Well }).await.is_err());
        fs::rename(&aside, &file).unwrap();
        eventually("it recovers", async || node.health().await.is_ready()).await;
    }
    node.stop().await;
    assert_eq!(orders_in_a_copy(&file).await, 2);
}
