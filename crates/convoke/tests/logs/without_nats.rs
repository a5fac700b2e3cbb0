//! What a node without NATS logs about the events that its views miss.
#![cfg(feature = "sqlite")]

use std::time::Duration;

use convoke::{App, Event, Handled, handler, sql::Database};
use convoke_testing::eventually_within;
use serde::{Deserialize, Serialize};

use crate::failing::Lines;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "alone.seen.v1")]
struct Seen;

#[handler(view)]
async fn show(_: Seen) -> Handled {
    Ok(())
}

#[tokio::test]
async fn a_view_warns_once_of_earlier_events_and_of_a_second_process() {
    let folder = tempfile::tempdir().unwrap();
    let log = Lines::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let warnings = || {
        let lines = log.0.lock().unwrap().join("\n");
        ["the views lack the events", "another process uses"].map(|text| lines.matches(text).count())
    };
    let database =
        Database::connect(&format!("sqlite://{}/views.db", folder.path().display())).await.unwrap();
    let start = async |node: &str| {
        database.add_to(App::new("views").node(node).function(show)).start().await.unwrap()
    };

    let first = start("a").await;
    first.mediator().publish(Seen).await.unwrap();
    first.stop().await;
    assert_eq!(warnings(), [0, 0]);
    let _both = (start("a").await, start("b").await);
    eventually_within(Duration::from_secs(40), "each has warned", async || warnings() == [2, 2]).await;
}
