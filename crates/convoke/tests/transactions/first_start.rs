//! Where the plain handlers of a new node begin if it cannot reach NATS at its first start.
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use convoke::{
    App, Command, Context, Handled, Outcome, State, handler, nats,
    sql::{
        Stores, Tx,
        sqlx::{Sqlite, SqlitePool, sqlite::SqliteConnectOptions},
    },
};
use convoke_conformance::TcpProxy;
use convoke_testing::{eventually_within, servers::NatsServer};
use serde::{Deserialize, Serialize};

use crate::Placed;

const PATIENCE: Duration = Duration::from_secs(30);

type Numbers = Arc<Mutex<Vec<i64>>>;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "first-start.place.v1")]
struct Place(i64);

#[handler]
async fn place(Place(number): Place, cx: &Context, _tx: Tx<Sqlite>) -> Outcome<Place> {
    cx.publish(Placed { number });
    Ok(())
}

#[handler]
async fn note(event: Placed, State(numbers): State<Numbers>) -> Handled {
    numbers.lock().unwrap().push(event.number);
    Ok(())
}

#[tokio::test]
async fn a_new_node_without_nats_gets_its_own_events_and_all_others_since_its_start() {
    let Some(server) = NatsServer::start_or_skip("first_start").await else { return };
    let transport = nats::Transport::connect(server.url()).await.unwrap();
    let other = App::new("other").discover_in(&[]).stores(transport.stores()).transport(transport);
    let other = other.start().await.unwrap();
    other.ready(PATIENCE).await.unwrap();
    other.mediator().publish(Placed { number: 0 }).await.unwrap();

    let folder = tempfile::tempdir().unwrap();
    let file = SqliteConnectOptions::new().filename(folder.path().join("shop.db")).create_if_missing(true);
    let pool = SqlitePool::connect_with(file).await.unwrap();
    Stores::migrate(&pool).await.unwrap();
    let (stores, numbers) = (Stores::connect(&pool).await.unwrap(), Numbers::default());
    let proxy = TcpProxy::to_port(server.port()).await.unwrap();
    proxy.refuse();
    let transport = nats::Transport::connect(format!("nats://{}", proxy.address())).await.unwrap();
    let app = App::new("shop").node("n1").function(place).function(note).state(numbers.clone());
    let node = app.transport(transport).stores(stores.clone()).state(stores).start().await.unwrap();
    other.mediator().publish(Placed { number: 1 }).await.unwrap();
    node.mediator().send(Place(2)).local().timeout(PATIENCE).await.unwrap();

    proxy.heal();
    node.ready(PATIENCE).await.unwrap();
    other.mediator().publish(Placed { number: 3 }).await.unwrap();
    eventually_within(PATIENCE, "only the events since the start are handled", async || {
        let mut handled = numbers.lock().unwrap().clone();
        handled.sort_unstable();
        if handled == [1, 2, 3] { Ok(()) } else { Err(handled) }
    })
    .await;
}
