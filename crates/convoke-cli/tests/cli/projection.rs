//! `convoke projection`, against a node whose projection stops.

use convoke::{App, Event, Failure, Handled, handler};
use convoke_sql::Database;
use convoke_testing::{
    eventually,
    servers::{NatsServer, PostgresServer},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::support::convoke;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "ledger.booked.v1")]
struct Booked {
    cents: u32,
}

#[handler(projection = "totals.v1")]
async fn add_to_totals(Booked { cents }: Booked) -> Handled {
    if cents == 13 { Err(Failure::fault("an unlucky amount\u{1b}[2J")) } else { Ok(()) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_projection_in_postgres_is_listed_skipped_and_forgotten() {
    let Some(postgres) = PostgresServer::start_or_skip("projection").await else { return };
    is_listed_skipped_and_forgotten(&postgres.url()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_projection_in_sqlite_is_listed_skipped_and_forgotten() {
    let folder = tempfile::tempdir().expect("a folder");
    is_listed_skipped_and_forgotten(&format!("sqlite:{}", folder.path().join("ledger.db").display())).await;
}

async fn is_listed_skipped_and_forgotten(url: &str) {
    let Some(nats) = NatsServer::start_or_skip("projection").await else { return };
    let run = |arguments: &[&str]| {
        convoke(&[&["projection"], arguments, &["--service", "ledger", "--database", url]].concat())
    };
    let database = Database::connect(url).await.expect("it connects");
    run(&["list"]).ended(0).said(&["ledger has no projections"]);
    let app = database.add_to(App::new("ledger").function(add_to_totals).keeps::<Booked>());
    let node = app.start().await.expect("it starts");
    let mediator = node.mediator();
    for cents in [1, 13, 2] {
        mediator.publish(Booked { cents }).await.expect("it is stored");
    }
    let admin = mediator.projections().expect("the stores have projections");
    let status = async || admin.list().await.expect("it responds").pop();
    eventually("it has stopped", async || status().await.is_some_and(|one| one.error.is_some())).await;
    let listed = || -> Value { run(&["list", "--output", "json"]).ended(0).json()["projections"][0].clone() };
    assert_eq!((&listed()["position"], &listed()["applied"]), (&json!(1), &json!(1)));
    run(&["list"]).ended(0).harmless().said(&[
        "totals.v1",
        "stopped",
        "unlucky",
        "Deploy a fix, or run `convoke projection skip totals.v1 --service ledger`",
    ]);

    run(&["forget", "totals.v1", "--yes"]).ended(1).said(&["still runs `totals.v1`"]);
    run(&["skip", "totals.v2"]).ended(1).said(&["no projection `totals.v2`"]);
    run(&["skip", "totals.v1"]).ended(0).harmless().said(&["Skipped", "event 2"]);
    eventually("it goes on", async || {
        status().await.is_some_and(|one| one.applied == 2 && one.has_caught_up)
    })
    .await;
    assert_eq!((&listed()["skipped"], &listed()["error"]), (&json!(1), &Value::Null));
    run(&["skip", "totals.v1"]).ended(1).said(&["has not stopped"]);
    let file = tempfile::Builder::new().suffix(".toml").tempfile().expect("a file");
    std::fs::write(&file, format!("database.url = \"{url}\"")).expect("it is written");
    for source in [["--database", url], ["--config", file.path().to_str().expect("it is text")]] {
        convoke(&[&["doctor", "--nats", &nats.url()], &source[..]].concat())
            .said(&["history has about 3 events"]);
    }
    run(&["forget", "totals.v1", "--yes"]).ended(1).said(&["still runs `totals.v1`"]);

    node.stop().await;
    run(&["forget", "totals.v1"]).ended(2).said(&["--yes"]);
    run(&["list"]).ended(0).said(&["3 of 3"]);
    let mark = r#"UPDATE convoke_projections SET record = replace(record, '"node":', '"incomplete":"it lacks some","node":')"#;
    database.execute(mark).await.expect("it responds");
    run(&["list"]).ended(0).said(&["it lacks some", "accept totals.v1 --service ledger"]);
    run(&["accept", "totals.v1"]).ended(0).said(&["Accepted: it lacks some"]);
    run(&["accept", "totals.v1"]).ended(1).said(&["is not incomplete"]);
    let gap = r#"UPDATE convoke_projections SET record = replace(record, '"obstacle":null',
        '"obstacle":{"problem":"another stream","skip_to":{"epoch":1,"sequence":0},"is_gap":true}')"#;
    database.execute(gap).await.expect("it responds");
    run(&["list"]).ended(0).said(&["another stream", "Rebuild it under a new name, or run"]);
    run(&["forget", "totals.v1", "--yes"]).ended(0).said(&["was forgotten"]);
    run(&["forget", "totals.v1", "--yes"]).ended(1).said(&["no projection"]);
}

#[test]
fn a_missing_database_is_reported() {
    let list = ["projection", "list", "--service", "ledger"];
    convoke(&list).ended(2).said(&["--database", "DATABASE_URL"]);
    convoke(&[&list[..], &["--database", "sqlite:nowhere.db"]].concat()).ended(1).said(&["unable to open"]);
}
