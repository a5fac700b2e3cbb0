//! One key's or tenant's trouble stays its own.
use std::{future::pending, time::Duration};

use convoke::{
    App, Command, Config, Context, Failure, Mediator, Node, Outcome, State, dead_letter::DeadLetterFilter,
    handler,
};
use convoke_testing::{TestApp, eventually_within};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{SECOND, Starts, rate::most_within};

/// The window of the tests. Their backlogs are ten times as long.
const IN_FLIGHT_MAX: usize = 4;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "fairness.post.v1", key = account)]
struct Post {
    account: u8,
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "fairness.close.v1")]
struct Close;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "fairness.notify.v1")]
struct Notify;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "fairness.import.v1")]
struct Import {
    text: String,
}

/// Notes a run of the quiet tenant. A run of the busy one never ends.
async fn work(cx: &Context, starts: &Starts) {
    if cx.tenant().unwrap() == "busy" {
        pending::<()>().await;
    }
    starts.note();
}

#[handler(exclusive = "account", timeout = "60m")]
async fn post(_: Post, cx: &Context, State(starts): State<Starts>) -> Outcome<Post> {
    work(cx, &starts).await;
    Ok(())
}

#[handler(exclusive = "books", timeout = "60m")]
async fn close(_: Close, cx: &Context, State(starts): State<Starts>) -> Outcome<Close> {
    work(cx, &starts).await;
    Ok(())
}

#[handler(rate_per_tenant = "1/h", concurrency = 1)]
async fn notify_rarely(_: Notify, cx: &Context, State(starts): State<Starts>) -> Outcome<Notify> {
    if cx.tenant()? == "quiet" {
        starts.note();
    }
    Ok(())
}

#[handler(rate_per_tenant = "10/s", attempts = 1)]
async fn notify(_: Notify, State(starts): State<Starts>) -> Outcome<Notify> {
    starts.note();
    Ok(())
}

#[handler]
async fn import(_: Import) -> Outcome<Import> {
    Err(Failure::poison("the file is damaged"))
}

fn app(starts: &Starts) -> App {
    let mut config = Config::default();
    config.in_flight_max = IN_FLIGHT_MAX;
    starts.app().config(config).tenant("tenant")
}

fn blocked_app(starts: &Starts) -> App {
    app(starts).function(post).function(close).function(notify_rarely)
}

fn tenants(node: &Node) -> [Mediator; 2] {
    ["busy", "quiet"].map(|tenant| node.mediator().with_header("tenant", tenant))
}

async fn jobs_pass_backlogs(node: &Node, starts: &Starts) {
    let [busy, quiet] = tenants(node);
    for (tenant, count) in [(busy, 10 * IN_FLIGHT_MAX), (quiet, 1)] {
        for _ in 0..count {
            tenant.enqueue(Post { account: 1 }).await.unwrap();
            tenant.enqueue(Close).await.unwrap();
            tenant.enqueue(Notify).await.unwrap();
        }
    }
    starts.reach(3).await;
}

/// The busy tenant's `count` dead letters are more than the store holds.
async fn a_dead_letter_outlasts_a_flood(node: &Node, count: usize, bytes: usize) {
    let ([busy, quiet], letters) = (tenants(node), node.dead_letters().unwrap());
    let (all, by) = (DeadLetterFilter::all(), || Instant::now() + Duration::from_secs(10));
    let is_stored =
        async |after: usize| !letters.list(&all, after as u64, 1, by()).await.unwrap().letters.is_empty();
    quiet.enqueue(Import { text: String::new() }).await.unwrap();
    eventually_within(60 * SECOND, "the first dead letter is stored", async || is_stored(0).await).await;
    for _ in 0..count {
        busy.enqueue(Import { text: "x".repeat(bytes) }).await.unwrap();
    }
    eventually_within(60 * SECOND, "the last dead letter is stored", async || is_stored(count).await).await;
    assert!(letters.show(1, by()).await.unwrap().is_some(), "the quiet tenant's dead letter stays");
    assert!(letters.show(2, by()).await.unwrap().is_none(), "the busy tenant's oldest is evicted");
}

#[tokio::test(start_paused = true)]
async fn a_job_passes_the_backlog_of_another_key_or_tenant_in_process() {
    let starts = Starts::default();
    jobs_pass_backlogs(TestApp::start(blocked_app(&starts)).await.node(), &starts).await;
}

#[tokio::test(start_paused = true)]
async fn each_tenant_has_the_whole_rate_across_nodes_and_waiting_is_not_an_attempt() {
    let starts = Starts::default();
    let first = TestApp::start(app(&starts).function(notify).node("n1")).await;
    let _second = first.start_beside(app(&starts).function(notify).node("n2")).await;
    for tenant in tenants(first.node()) {
        for _ in 0..50 {
            tenant.enqueue(Notify).await.unwrap();
        }
    }
    starts.reach(100).await;
    first.settled().await;
    assert_eq!((starts.count(), first.dead_letters().len()), (100, 0));
    let most = most_within(SECOND, &starts.times());
    assert!((18..=20).contains(&most), "{most} runs in a second");
}

#[test]
fn a_rate_per_tenant_needs_tenants() {
    let error = Starts::default().app().function(notify).build().err().unwrap().to_string();
    assert!(error.contains("sets `rate_per_tenant`, but the app has no tenants"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_tenant_evicts_only_its_own_dead_letters_in_process() {
    let app = TestApp::start(app(&Starts::default()).function(import)).await;
    a_dead_letter_outlasts_a_flood(app.node(), 10_001, 0).await;
}

#[cfg(all(unix, feature = "nats"))]
#[tokio::test(flavor = "multi_thread")]
async fn jobs_pass_backlogs_and_a_tenant_evicts_only_its_own_dead_letters_on_nats() {
    use convoke::nats;
    let Some(server) = convoke_testing::servers::NatsServer::start_or_skip("fairness").await else { return };
    let config = nats::Config::new(server.url()).dead(|dead| dead.stream_bytes_max = 1_000_000);
    let (transport, starts) = (nats::Transport::connect_with(config).await.unwrap(), Starts::default());
    let app = blocked_app(&starts).function(import).node("n1").stores(transport.stores());
    let node = app.transport(transport).start().await.unwrap();
    node.ready(60 * SECOND).await.unwrap();
    jobs_pass_backlogs(&node, &starts).await;
    a_dead_letter_outlasts_a_flood(&node, 40, 50_000).await;
}

#[cfg(feature = "sqlite")]
#[tokio::test(flavor = "multi_thread")]
async fn a_job_passes_the_backlog_of_another_key_or_tenant_on_a_database() {
    use convoke::sql::{Stores, sqlx::SqlitePool};
    let (folder, starts) = (tempfile::tempdir().unwrap(), Starts::default());
    let url = format!("sqlite://{}/fairness.db?mode=rwc", folder.path().display());
    let pool = SqlitePool::connect(&url).await.unwrap();
    Stores::migrate(&pool).await.unwrap();
    let node = blocked_app(&starts).stores(Stores::connect(&pool).await.unwrap()).start().await.unwrap();
    jobs_pass_backlogs(&node, &starts).await;
}
