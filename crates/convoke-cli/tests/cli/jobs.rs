//! `convoke jobs`, `enqueue` and `schedule`, against a node that has only the permissions that Convoke prints for it.

use std::{sync::Arc, time::Duration};

use convoke::{
    App, Command, Context, Event, Handled, Invalid, Node, Outcome, State, Tick, handler, job::JobState, nats,
};
use convoke_core::backend::sync::Mutex;
use convoke_testing::{eventually, servers::NatsServer};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::support::{Ran, convoke};

const FULFIL: &str = "depot.fulfil.v1";
const INBOX: &str = "_INBOX.convoke.depot";

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "depot.fulfil.v1", reply = String, validate = has_a_number)]
struct Fulfil {
    order: u32,
}

fn has_a_number(fulfil: &Fulfil) -> Result<(), Invalid> {
    if fulfil.order > 0 { Ok(()) } else { Err(Invalid::field("order", "must be one or more")) }
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "depot.sweep.v1")]
struct Sweep {}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "depot.paid.v1", key = order)]
struct Paid {
    order: u32,
}

/// What the handlers did.
#[derive(Debug, Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

#[handler]
async fn fulfil(Fulfil { order }: Fulfil, cx: &Context) -> Outcome<Fulfil> {
    cx.once("reserve", async |_| Ok::<_, convoke::BoxError>(())).await?;
    match cx.wait::<Paid>(order, Duration::from_hours(1)).await {
        Err(fault) if fault.is_cancelled() => Ok("released".to_owned()),
        paid => Ok(paid?.map_or("expired", |_| "shipped").to_owned()),
    }
}

#[handler]
async fn sweep(_: Sweep, cx: &Context, State(log): State<Log>) -> Outcome<Sweep> {
    log.0.lock().push(format!("swept for {}", cx.header("tenant").unwrap_or("nobody")));
    Ok(())
}

#[handler(cron = "0 0 29 2 *")]
async fn leap_day(_: Tick, State(log): State<Log>) -> Handled {
    log.0.lock().push("leap day".to_owned());
    Ok(())
}

fn app(log: &Log) -> App {
    App::new("depot")
        .node("n1")
        .state(log.clone())
        .awaits::<Paid>()
        .function(fulfil)
        .function(sweep)
        .function(leap_day)
}

struct Depot {
    server: NatsServer,
    node: Node,
    log: Log,
}

impl Depot {
    async fn open(test: &str) -> Option<Self> {
        let log = Log::default();
        let permissions = nats::permissions(&app(&log).describe().expect("it is wired")).expect("good names");
        let users = format!(
            "no_auth_user: depot\nauthorization {{ users: [{{\nuser: depot\npassword: p\n{permissions}\n}}] }}"
        );
        let server = NatsServer::builder().config_text(&users).start_or_skip(test).await?;
        let mut config = nats::Config::new(server.url());
        config.inbox_prefix = INBOX.to_owned();
        let transport = nats::Transport::connect_with(config).await.expect("a good address");
        let node =
            app(&log).stores(transport.stores()).transport(transport).start().await.expect("it starts");
        node.ready(Duration::from_secs(30)).await.expect("it is ready");
        Some(Self { server, node, log })
    }

    fn convoke(&self, arguments: &[&str]) -> Ran {
        convoke(&[arguments, &["--nats", &self.server.url(), "--nats-inbox-prefix", INBOX]].concat())
    }

    fn json(&self, arguments: &[&str]) -> Value {
        self.convoke(&[arguments, &["--output", "json"]].concat()).ended(0).json()
    }

    /// Starts the workflow of an order, and returns when it is listed.
    async fn suspend(&self, order: u32) {
        let (mediator, key) = (self.node.mediator(), format!("order-{order}"));
        mediator.enqueue(Fulfil { order }).idempotency_key(&key).await.expect("it is stored");
        eventually("the workflow waits", async || {
            let page = mediator.jobs().waiting(None, 0, 100).await.expect("the server replies");
            page.workflows.iter().any(|workflow| workflow.key == key)
        })
        .await;
    }

    async fn stored_jobs(&self) -> u64 {
        self.node.mediator().backlog().await.unwrap_or(0)
    }
}

fn keys(page: &Value) -> Vec<&str> {
    page["workflows"].as_array().expect("a list").iter().filter_map(|job| job["key"].as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_workflows_are_listed_in_pages_among_delayed_jobs() {
    let Some(depot) = Depot::open("jobs list").await else { return };
    depot.convoke(&["jobs", "list"]).ended(0).said(&["no workflow is waiting"]);
    let mediator = depot.node.mediator();
    for order in 1..=3 {
        for number in 0..40 {
            let job = mediator.enqueue(Sweep {}).after(Duration::from_hours(1)).await.expect("it is stored");
            if number % 3 > 0 {
                mediator.cancel(job.id).await.expect("it leaves a gap in the stream");
            }
        }
        depot.suspend(order).await;
    }

    let first = depot.json(&["jobs", "list", "--limit", "2"]);
    assert_eq!(keys(&first), ["order-1", "order-2"]);
    let workflow = &first["workflows"][0];
    assert_eq!([&workflow["command"], &workflow["state"], &workflow["event_key"]], [FULFIL, "waiting", "1"]);
    assert_eq!((&workflow["events"], &workflow["steps"]), (&json!(["depot.paid.v1"]), &json!(["reserve"])));
    let left_ms =
        workflow["until_unix_ms"].as_i64().expect("a time") - jiff::Timestamp::now().as_millisecond();
    assert!((3_000_000..=3_600_000).contains(&left_ms), "{left_ms}");
    let second = depot.json(&["jobs", "list", "--limit", "2", "--after", &first["next"].to_string()]);
    assert_eq!((keys(&second), &second["next"]), (vec!["order-3"], &Value::Null));

    depot.convoke(&["jobs", "list", "--limit", "1"]).ended(0).said(&[
        "depot.paid.v1 of 1",
        "reserve",
        "--after",
    ]);
    assert_eq!(keys(&depot.json(&["jobs", "list", "--command", "depot.sweep.v1"])), [""; 0]);
    depot.convoke(&["jobs", "list", "--limit", "101"]).ended(2).said(&["1 to 100"]);
    let nodes = depot.json(&["nodes"]);
    assert!(nodes["backlog_error"].is_null(), "the permissions cover backlogs: {nodes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workflow_is_shown_and_cancelled_and_bad_input_changes_nothing() {
    let Some(depot) = Depot::open("jobs cancel").await else { return };
    depot.suspend(7).await;
    let job = depot.node.mediator().job::<Fulfil>("order-7");
    depot.convoke(&["jobs", "show", FULFIL, "order-7"]).ended(0).said(&[
        "waiting",
        "depot.paid.v1 of 7",
        "reserve",
    ]);

    for verb in ["show", "cancel"] {
        depot.convoke(&["jobs", verb, FULFIL, "order-8"]).ended(1).said(&["order-8"]);
        depot.convoke(&["jobs", verb, "depot.sweep.v1", "order-7"]).ended(1).said(&["depot.sweep.v1"]);
        depot
            .convoke(&["jobs", verb, "depot.paid.v1", "order-7"])
            .ended(1)
            .said(&["no running node handles"]);
        depot.convoke(&["jobs", verb, FULFIL, "a\u{1b}[2J b"]).ended(2).harmless();
    }
    assert!(matches!(job.state().await, Ok(JobState::Waiting { is_cancelled: false, .. })));

    depot.convoke(&["jobs", "cancel", FULFIL, "order-7"]).ended(0).said(&["cancelled", "next wait"]);
    eventually("it compensates", async || matches!(job.state().await, Ok(JobState::Done(_)))).await;
    let done = depot.json(&["jobs", "show", FULFIL, "order-7"]);
    assert_eq!([&done["state"], &done["result"]], ["done", "released"]);
    let again = depot.convoke(&["jobs", "cancel", FULFIL, "order-7", "--output", "json"]).ended(1).json();
    assert_eq!(again["code"], "finished");
    depot.convoke(&["jobs", "list"]).ended(0).said(&["no workflow is waiting"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_is_enqueued_only_if_its_handler_can_take_it() {
    let Some(depot) = Depot::open("enqueue").await else { return };
    let refused = |arguments: &[&str], code, text| {
        depot.convoke(&[&["enqueue"], arguments].concat()).ended(code).said(&[text])
    };
    refused(&["depot.fulfill.v1", "{}"], 1, "no running node handles the command depot.fulfill.v1");
    refused(&[FULFIL, r#"{"order": "seven"}"#], 2, "order: invalid type");
    refused(&[FULFIL, r#"{"order": 0}"#], 2, "must be one or more");
    refused(&[FULFIL, "{order"], 2, "not valid JSON");
    refused(&[FULFIL, r#"{"order": 1}"#, "--header", "convoke-first-run=x"], 2, "reserved");
    refused(&[FULFIL, r#"{"order": 1}"#, "--after", "soon"], 2, "30s");
    refused(&["ticks.depot.leap_day.v1", "{}"], 2, "run the schedule");
    assert_eq!(depot.stored_jobs().await, 0);
    depot.convoke(&["dead", "list", "--output", "json"]).ended(0).said(&["[]"]);
    depot.convoke(&["jobs", "list"]).ended(0).said(&["no workflow is waiting"]);

    let later = depot.json(&["enqueue", "depot.sweep.v1", "--after", "1h"]);
    let key = depot.convoke(&["enqueue", "depot.sweep.v1", "--header", "tenant=acme"]).ended(0).stdout;
    let job = depot.node.mediator().job::<Sweep>(key.trim());
    eventually("the printed key is the job's", async || matches!(job.state().await, Ok(JobState::Done(_))))
        .await;
    assert_eq!(*depot.log.0.lock(), ["swept for acme"]);
    let id = later["id"].as_str().and_then(|id| id.parse().ok()).expect("an ID");
    assert!(depot.node.mediator().cancel(id).await.expect("the server replies"), "it was not due yet");

    assert_eq!(depot.json(&["enqueue", FULFIL, r#"{"order": 9}"#, "--key", "order-9"])["key"], "order-9");
    let job = depot.node.mediator().job::<Fulfil>("order-9");
    eventually("it waits", async || matches!(job.state().await, Ok(JobState::Waiting { .. }))).await;
    depot.node.mediator().publish(Paid { order: 9 }).await.expect("it is stored");
    eventually(
        "it is woken",
        async || matches!(job.state().await, Ok(JobState::Done(Ok(reply))) if reply == "shipped"),
    )
    .await;
    depot.convoke(&["enqueue", FULFIL, r#"{"order": 9}"#, "--key", "order-9"]).ended(0);
    refused(&[FULFIL, r#"{"order": 10}"#, "--key", "order-9"], 2, "another payload");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_runs_once_for_each_request() {
    let Some(depot) = Depot::open("schedule run").await else { return };
    depot
        .convoke(&["schedule", "run", "leapday"])
        .ended(1)
        .said(&["no running node has the handler leapday"]);
    depot.convoke(&["schedule", "run", "sweep"]).ended(1).said(&["not a scheduled handler", "`leap_day`"]);
    for runs in 1..=2 {
        let stored = depot.json(&["schedule", "run", "leap_day"]);
        let [command, key] = ["command", "key"].map(|name| stored[name].as_str().expect("text"));
        let job = depot.node.mediator().job_by_name(command, key);
        eventually("the tick is done", async || matches!(job.state().await, Ok(JobState::Done(_)))).await;
        assert_eq!(*depot.log.0.lock(), vec!["leap day"; runs]);
    }
}
