//! A migration changes the result of statements that a running node has prepared.
use convoke::{
    App, Command, Context, Event, Handled, Node, Outcome, Query, handler,
    sql::{
        AnyTx, Config, Database, Migration,
        sqlx::{self, query},
    },
};
use convoke_testing::eventually;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::{behind_pooler, postgres, sqlite, texts};

const RUNS: Migration = Migration::new("runs", "CREATE TABLE runs (way TEXT)");

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "stale.plain.v1")]
struct Plain;

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "stale.keyed.v1", idempotent)]
struct Keyed;

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "stale.stepped.v1", idempotent)]
struct Stepped;

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "stale.asked.v1", reply = ())]
struct Asked;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "stale.heard.v1")]
struct Heard;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "stale.projected.v1")]
struct Projected;

async fn insert(mut tx: AnyTx, way: &str) -> Result<(), sqlx::Error> {
    let insert = query("INSERT INTO runs (way) VALUES ($1) RETURNING *").bind(way);
    tx.fetch_one::<(String,)>(insert).await.map(drop)
}

#[handler(attempts = 1)]
async fn plain(_: Plain, tx: AnyTx) -> Outcome<Plain> {
    Ok(insert(tx, "plain").await?)
}

#[handler]
async fn keyed(_: Keyed, tx: AnyTx) -> Outcome<Keyed> {
    Ok(insert(tx, "keyed").await?)
}

#[handler]
async fn stepped(_: Stepped, cx: &Context) -> Outcome<Stepped> {
    Ok(cx.transaction("insert", |tx: AnyTx| insert(tx, "stepped")).await?)
}

#[handler]
async fn asked(_: Asked, tx: AnyTx) -> Outcome<Asked> {
    Ok(insert(tx, "asked").await?)
}

#[handler(attempts = 1)]
async fn heard(_: Heard, tx: AnyTx) -> Handled {
    Ok(insert(tx, "heard").await?)
}

#[handler(projection = "runs.v1")]
async fn projected(_: Projected, tx: AnyTx) -> Handled {
    Ok(insert(tx, "projected").await?)
}

async fn start(database: &Database) -> Node {
    database.migrate("runs", &[RUNS]).await.unwrap();
    let app = App::new("runs").function(plain).function(keyed).function(stepped).function(asked);
    database.add_to(app.function(heard).function(projected)).start().await.unwrap()
}

async fn add_column(database: &Database, number: usize) {
    let add = &*format!("ALTER TABLE runs ADD COLUMN added_{number} TEXT").leak();
    database.migrate("runs", &[Migration::new(add, add)]).await.unwrap();
}

/// Runs a handler in each way, before and after `migrator` adds a column.
async fn check_ways(database: &Database, migrator: &Database) {
    let node = start(database).await;
    let (mediator, mut runs) = (node.mediator(), 0);
    for (number, way) in
        ["plain", "keyed", "stepped", "asked", "enqueued", "heard", "projected"].into_iter().enumerate()
    {
        for is_after in [false, true] {
            if is_after {
                add_column(migrator, number).await;
            }
            match way {
                "plain" => mediator.send(Plain).await.expect(way),
                "keyed" => mediator.send(Keyed).await.expect(way),
                "stepped" => mediator.send(Stepped).await.expect(way),
                "asked" => mediator.query(Asked).await.expect(way),
                "enqueued" => drop(mediator.enqueue(Plain).await.expect(way)),
                "heard" => drop(mediator.publish(Heard).await.expect(way)),
                _ => drop(mediator.publish(Projected).await.expect(way)),
            }
            runs += 1;
            eventually(way, async || {
                let projections = mediator.projections().unwrap().list().await.unwrap();
                assert!(projections.iter().all(|one| one.error.is_none()), "{projections:?}");
                texts(migrator, "SELECT way FROM runs").await.len() == runs
            })
            .await;
        }
    }
}

async fn check_postgres(url: &str) {
    let database = Database::connect_with(url, 1, Config::default()).await.unwrap();
    check_ways(&database, &Database::connect(url).await.unwrap()).await;
}

#[tokio::test]
async fn a_new_column_fails_no_handler_of_a_running_node() {
    let Some(server) = postgres("stale statements").await else { return };
    check_postgres(&server.url()).await;
}

#[tokio::test]
async fn a_new_column_fails_no_handler_behind_a_pooler() {
    let Some((_server, pooler)) = behind_pooler("stale statements behind a pooler").await else { return };
    check_postgres(&pooler.url()).await;
}

#[tokio::test]
async fn a_new_column_fails_no_handler_of_the_same_process_on_sqlite() {
    let (_folder, database) = sqlite().await;
    check_ways(&database, &database).await;
}

#[tokio::test]
async fn a_command_succeeds_although_more_connections_are_stale_than_it_may_run() {
    let Some(server) = postgres("many stale connections").await else { return };
    let database = Database::connect_with(&server.url(), 20, Config::default()).await.unwrap();
    let node = start(&database).await;
    try_join_all((0..20).map(|_| database.execute("SELECT pg_sleep(0.5)"))).await.unwrap();
    for _ in 0..40 {
        node.mediator().send(Plain).await.unwrap();
    }
    add_column(&database, 0).await;
    node.mediator().send(Plain).await.unwrap();
    assert_eq!(texts(&database, "SELECT way FROM runs").await.len(), 41);
}
