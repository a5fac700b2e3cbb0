//! The commands, for a service that has a database and no NATS.

use std::{sync::Arc, time::Duration};

use convoke::{App, Command, Context, Event, Failure, Node, Outcome, State, handler, job::JobState, nats};
use convoke_core::backend::sync::Mutex;
use convoke_sql::Database;
use convoke_testing::{
    eventually_within,
    servers::{NatsServer, PostgresServer},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tempfile::TempDir;
use tokio::task::block_in_place;

use crate::support::{Ran, with_variables};

const PATIENCE: Duration = Duration::from_secs(60);
const FULFIL: &str = "stall.fulfil.v1";

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "stall.fulfil.v1", reply = String)]
struct Fulfil {
    order: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "stall.paid.v1", key = order)]
struct Paid {
    order: u32,
}

#[handler]
async fn fulfil(Fulfil { order }: Fulfil, cx: &Context) -> Outcome<Fulfil> {
    match cx.wait::<Paid>(order, Duration::from_hours(1)).await {
        Err(fault) if fault.is_cancelled() => Ok("released".to_owned()),
        paid => Ok(paid?.map_or("expired", |_| "shipped").to_owned()),
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "stall.refund.v1")]
struct Refund {
    order: u32,
}

/// The refunded orders, or `None` while refunds fail.
type Refunded = Arc<Mutex<Option<Vec<u32>>>>;

#[handler]
async fn refund(Refund { order }: Refund, State(refunded): State<Refunded>) -> Outcome<Refund> {
    let done = refunded.lock().as_mut().map(|orders| orders.push(order));
    done.ok_or_else(|| Failure::poison("the till is closed"))
}

struct Stall {
    url: String,
    refunded: Refunded,
    _folder: Option<TempDir>,
}

impl Stall {
    fn on_sqlite() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let url = format!("sqlite://{}/stall.db", folder.path().display());
        Self { url, refunded: Refunded::default(), _folder: Some(folder) }
    }

    fn on(server: &PostgresServer) -> Self {
        Self { url: server.url(), refunded: Refunded::default(), _folder: None }
    }

    async fn start(&self, service: &str, nats: Option<&NatsServer>) -> Node {
        let app = App::new(service).node("n1").state(self.refunded.clone()).awaits::<Paid>();
        let mut app = Database::connect(&self.url).await.expect("it opens").add_to(app);
        if let Some(server) = nats {
            app = app.transport(nats::Transport::connect(server.url()).await.expect("an address"));
        }
        let node = app.function(fulfil).function(refund).start().await.expect("it starts");
        node.ready(PATIENCE).await.expect("it is ready");
        node
    }

    fn convoke(&self, arguments: &[&str]) -> Ran {
        block_in_place(|| with_variables(arguments, &[("DATABASE_URL", &self.url)]))
    }

    fn json(&self, arguments: &[&str]) -> Value {
        self.convoke(&[arguments, &["--output", "json"]].concat()).ended(0).json()
    }

    /// Waits until `dead list` shows this many dead letters, and returns their numbers.
    async fn dead_letters(&self, flags: &[&str], count: usize) -> Vec<String> {
        eventually_within(PATIENCE, "the dead letters are listed", async || {
            let page = self.json(&[&["dead", "list"], flags].concat());
            let letters = page["letters"].as_array().expect("a list");
            let numbers: Vec<_> = letters.iter().map(|letter| letter["number"].to_string()).collect();
            if numbers.len() == count { Ok(numbers) } else { Err(numbers) }
        })
        .await
    }

    /// Enqueues a refund that fails, and returns the number of its dead letter.
    async fn fail(&self, node: &Node, order: u32, flags: &[&str], earlier: usize) -> String {
        node.mediator().enqueue(Refund { order }).await.expect("it is stored");
        self.dead_letters(flags, earlier + 1).await.remove(earlier)
    }

    async fn refunds(&self, orders: &[u32]) {
        let done = async || self.refunded.lock().as_deref() == Some(orders);
        eventually_within(PATIENCE, "the replay is handled", done).await;
    }
}

async fn dead_letters_are_repaired_with_and_without_a_node(stall: Stall) {
    let node = stall.start("stall", None).await;
    let mut numbers = Vec::new();
    for (earlier, order) in (1..=3).enumerate() {
        numbers.push(stall.fail(&node, order, &[], earlier).await);
    }
    *stall.refunded.lock() = Some(Vec::new());
    stall.convoke(&["dead", "replay", &numbers[0]]).ended(0).said(&["1 of 1 replayed"]);
    stall.refunds(&[1]).await;
    stall.dead_letters(&[], 2).await;
    node.stop().await;

    stall.convoke(&["dead", "show", &numbers[1]]).ended(0).said(&["the till is closed", "\"order\": 2"]);
    stall.convoke(&["dead", "drop", &numbers[1]]).ended(0).said(&["1 of 1 dropped"]);
    stall.convoke(&["dead", "replay", &numbers[2]]).said(&["waiting for a node that is not running: 1"]);
    let _node = stall.start("stall", None).await;
    stall.refunds(&[1, 3]).await;
    stall.dead_letters(&[], 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_in_sqlite_are_listed_replayed_and_dropped_with_and_without_a_node() {
    dead_letters_are_repaired_with_and_without_a_node(Stall::on_sqlite()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_in_postgres_are_listed_replayed_and_dropped_with_and_without_a_node() {
    let Some(server) = PostgresServer::start_or_skip("without NATS").await else { return };
    dead_letters_are_repaired_with_and_without_a_node(Stall::on(&server)).await;
}

async fn a_workflow_is_enqueued_listed_and_cancelled(stall: Stall) {
    let node = stall.start("stall", None).await;
    stall.convoke(&["enqueue", FULFIL, r#"{"order": "x"}"#]).ended(2);
    stall.convoke(&["enqueue", FULFIL, r#"{"order": 17}"#, "--key", "order-17"]).ended(0);
    let is_listed = async || stall.json(&["jobs", "list"])["workflows"][0]["key"] == "order-17";
    eventually_within(PATIENCE, "the workflow is listed", is_listed).await;
    node.stop().await;

    let node = stall.start("stall", None).await;
    assert!(is_listed().await, "the restart has lost the workflow");
    assert_eq!(stall.json(&["jobs", "show", FULFIL, "order-17"])["state"], "waiting");
    stall.convoke(&["jobs", "show", FULFIL, "order-18"]).ended(1).said(&["no job `order-18`"]);
    stall.convoke(&["jobs", "cancel", FULFIL, "order-17"]).ended(0);
    eventually_within(PATIENCE, "the workflow compensates", async || {
        let state = node.mediator().job::<Fulfil>("order-17").state().await;
        matches!(state, Ok(JobState::Done(Ok(reply))) if reply == "released")
    })
    .await;
    stall.convoke(&["pause", "refund"]).ended(0).said(&["paused refund"]);
    stall.convoke(&["pause", "--list"]).ended(0).said(&["refund"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workflow_in_sqlite_is_enqueued_listed_and_cancelled_through_a_node() {
    a_workflow_is_enqueued_listed_and_cancelled(Stall::on_sqlite()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workflow_in_postgres_is_enqueued_listed_and_cancelled_through_a_node() {
    let Some(server) = PostgresServer::start_or_skip("without NATS").await else { return };
    a_workflow_is_enqueued_listed_and_cancelled(Stall::on(&server)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_cannot_reach_a_node_says_so_and_is_not_performed_later() {
    let stall = Stall::on_sqlite();
    stall.start("stall", None).await.stop().await;
    let enqueue = ["enqueue", FULFIL, r#"{"order": 1}"#, "--key", "early"];
    stall.convoke(&enqueue).ended(1).said(&["no running node responded", "nothing was changed"]);

    let _node = stall.start("stall", None).await;
    stall.convoke(&["enqueue", FULFIL, r#"{"order": 2}"#, "--key", "late"]).ended(0);
    let listed = async || stall.json(&["jobs", "list"]).to_string();
    eventually_within(PATIENCE, "the later job is listed", async || listed().await.contains("late")).await;
    assert!(!listed().await.contains("early"));
    for command in [&["nodes"][..], &["send", FULFIL, r#"{"order": 3}"#], &["group", "status"]] {
        stall.convoke(command).ended(1).said(&["only through NATS", "stall runs without it"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn services_that_share_a_database_are_told_apart_and_a_missing_database_is_an_error() {
    let Some(server) = PostgresServer::start_or_skip("without NATS").await else { return };
    let stall = Stall::on(&server);
    let (node, _other) = (stall.start("stall", None).await, stall.start("kiosk", None).await);
    stall.fail(&node, 1, &["--service", "stall"], 0).await;
    stall.dead_letters(&["--service", "kiosk"], 0).await;
    stall.convoke(&["dead", "list"]).ended(2).said(&["kiosk", "stall", "--service"]);
    stall.convoke(&["jobs", "list", "--service", "stalls"]).ended(2).said(&["kiosk", "--service"]);
    Stall::on_sqlite().convoke(&["dead", "list"]).ended(1).said(&["failed to read the database"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configured_nats_comes_before_the_database_and_has_the_dead_letters_after_the_move() {
    let Some(nats) = NatsServer::start_or_skip("without NATS").await else { return };
    let Some(server) = PostgresServer::start_or_skip("without NATS").await else { return };
    let (stall, url) = (Stall::on(&server), nats.url());
    let node = stall.start("stall", None).await;
    stall.fail(&node, 1, &[], 0).await;
    node.stop().await;
    let _node = stall.start("stall", Some(&nats)).await;
    let numbers = stall.dead_letters(&["--nats", &url], 1).await;
    *stall.refunded.lock() = Some(Vec::new());
    stall.convoke(&["dead", "replay", &numbers[0], "--nats", &url]).ended(0);
    stall.refunds(&[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_checks_only_the_database_of_a_service_without_nats() {
    let stall = Stall::on_sqlite();
    let _node = stall.start("stall", None).await;
    for arguments in [&["doctor"][..], &["doctor", "--database", &stall.url]] {
        let report = stall.json(arguments);
        let findings = report["findings"].as_array().expect("a list");
        assert!(findings.iter().any(|finding| finding["about"] == "sqlite"), "{report}");
        assert!(findings.iter().all(|finding| finding["about"] != "nats"), "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_forgotten_only_if_no_process_reads_it() {
    let (stall, forget) = (Stall::on_sqlite(), ["group", "forget", "stall", "waits", "--yes"]);
    let node = stall.start("stall", None).await;
    stall.convoke(&forget).ended(1).said(&["a process reads it"]);
    node.stop().await;
    stall.convoke(&forget[..4]).ended(2);
    stall.convoke(&forget).ended(0).said(&["no longer gets", "stall.paid.v1"]);
    stall.convoke(&forget).ended(1).said(&["it is unknown"]);
}
