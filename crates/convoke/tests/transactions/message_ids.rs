//! A message's ID as the key of a row.
use convoke::{
    App, Command, Context, Outcome, handler,
    sql::{
        Migration, Tx,
        sqlx::{Postgres, Sqlite, query, query_scalar},
    },
};
use convoke_testing::{Setup, TestApp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const INSERT: &str = "INSERT INTO orders VALUES ($1)";
const SELECT: &str = "SELECT id FROM orders WHERE id = $1";

/// Replies with its ID, and the ID that it read back.
#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "ids.place.v1", reply = (Uuid, Uuid))]
struct Place;

#[handler]
async fn on_postgres(_: Place, cx: &Context, mut tx: Tx<Postgres>) -> Outcome<Place> {
    query(INSERT).bind(cx.id()).execute(&mut *tx).await?;
    Ok((cx.id(), query_scalar(SELECT).bind(cx.id()).fetch_one(&mut *tx).await?))
}

#[handler]
async fn on_sqlite(_: Place, cx: &Context, mut tx: Tx<Sqlite>) -> Outcome<Place> {
    query(INSERT).bind(cx.id()).execute(&mut *tx).await?;
    Ok((cx.id(), query_scalar(SELECT).bind(cx.id()).fetch_one(&mut *tx).await?))
}

async fn check(setup: Setup) {
    let Some(app) = setup.start_or_skip("an ID as a row's key").await else { return };
    let (id, read) = app.send(Place).await.unwrap();
    assert_eq!(read, id);
}

#[tokio::test]
async fn the_id_binds_to_a_uuid_column_on_postgres() {
    let table = Migration::new("orders", "CREATE TABLE orders (id UUID PRIMARY KEY)");
    check(TestApp::of(|| App::new("orders").function(on_postgres)).postgres(&[table])).await;
}

#[tokio::test]
async fn the_id_binds_to_a_blob_column_on_sqlite() {
    let table = Migration::new("orders", "CREATE TABLE orders (id BLOB PRIMARY KEY)");
    check(TestApp::of(|| App::new("orders").function(on_sqlite)).sqlite(&[table])).await;
}
