//! `convoke store`.

use std::time::Duration;

use convoke::{App, Command, Error, Node, Outcome, Stores, handler, nats, redis};
use convoke_sql::Database;
use convoke_testing::servers::{NatsServer, RedisServer};
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use crate::support::{Ran, convoke};

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "kiosk.sell.v1")]
struct Sell;

#[handler]
async fn sell(_: Sell) -> Outcome<Sell> {
    Ok(())
}

/// Starts a node that must find nothing to take over. Without stores, it uses those of NATS.
async fn start(server: Option<&NatsServer>, stores: Option<Stores>) -> Result<Node, Error> {
    let mut app = App::new("kiosk").node("n1").function(sell);
    if let Some(server) = server {
        let transport = nats::Transport::connect(server.url()).await.expect("an address");
        app = app.stores(transport.stores()).transport(transport);
    }
    if let Some(stores) = stores {
        app = app.stores(stores);
    }
    let node = app.start().await?;
    node.ready(Duration::from_secs(60)).await?;
    let health = node.health().await;
    assert!(health.dependencies.iter().all(|one| one.name != "store pairing"), "{health:?}");
    Ok(node)
}

fn adopt(arguments: &[&str]) -> Ran {
    block_in_place(|| convoke(&[&["store", "adopt", "--service", "kiosk"], arguments].concat()))
}

#[tokio::test(flavor = "multi_thread")]
async fn another_store_is_adopted_once_the_nodes_of_the_previous_one_have_stopped() {
    let Some(nats) = NatsServer::start_or_skip("adopt").await else { return };
    let Some(redis) = RedisServer::start_or_skip("adopt").await else { return };
    let (nats_url, redis_url) = (nats.url(), redis.url());
    let servers = ["--nats", &nats_url, "--redis", &redis_url, "--output", "json"];
    let node = start(Some(&nats), None).await.expect("it starts");
    adopt(&servers[..2]).ended(2).said(&["--in-nats"]);
    let mistyped = [&["store", "adopt", "--service", "kiosks"], &servers[..]].concat();
    block_in_place(|| convoke(&mistyped)).ended(1).said(&["no node of `kiosks`"]);
    let in_nats = adopt(&["--nats", &nats_url, "--in-nats"]);
    assert!(in_nats.ended(0).stdout.contains("the nats store of kiosk is paired with this NATS"));
    adopt(&servers).ended(1).said(&["`n1` of that pairing is running"]);
    node.stop().await;
    let adopted = adopt(&servers).ended(0).json();
    assert_eq!(adopted["store"], "redis");
    assert!(
        adopted["replaced"].as_str().expect("a text").contains("last used with the nats store"),
        "{adopted}"
    );
    let stores = redis::Stores::connect(&redis_url).await.expect("it is there");
    start(Some(&nats), Some(stores.into())).await.expect("it starts on the adopted store");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_next_to_the_log_of_another_database_is_not_opened() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().display();
    let database = Database::connect(&format!("sqlite://{path}/kiosk.db")).await.expect("it opens");
    let backup = format!("VACUUM INTO '{path}/backup.db'");
    database.execute(&*backup.leak()).await.expect("a backup");
    std::fs::copy(format!("{path}/kiosk.db-wal"), format!("{path}/backup.db-wal")).expect("there is a log");
    adopt(&["--without-broker", "--database", &format!("sqlite:{path}/backup.db")])
        .said(&["delete the -wal"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_is_adopted_without_a_broker_and_also_if_its_record_is_damaged() {
    let Some(nats) = NatsServer::start_or_skip("adopt").await else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let url = format!("sqlite://{}/kiosk.db", folder.path().display());
    let stores = async || -> Stores {
        let database = Database::connect(&url).await.expect("it opens");
        database.migrate("kiosk", &[]).await.expect("the tables are made");
        database.into()
    };
    start(Some(&nats), Some(stores().await)).await.expect("it starts").stop().await;
    adopt(&["--without-broker"]).ended(2).said(&["--database"]);
    adopt(&["--without-broker", "--database", &url]).ended(0).said(&["paired with no broker"]);
    start(None, Some(stores().await)).await.expect("it starts without a broker").stop().await;

    let (inbox, scope) = (stores().await.inbox, "convoke:kiosk:@pairing");
    let (_, version) = inbox.load(scope).await.expect("it is read").expect("it exists");
    inbox.save(scope, "damaged".into(), Some(version)).await.expect("it is written");
    adopt(&["--without-broker", "--database", &url]).ended(0);
    start(None, Some(stores().await)).await.expect("it starts again");
}
