//! A store belongs to one broker, on every kind of store.
#![cfg(feature = "redis")]
use std::{
    future::pending,
    ops::Range,
    process::Command as Process,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use convoke::{
    App, Command, Context, Error, Handled, Node, Outcome, Profile, State, Stores, Tick,
    backend::store::StoreError,
    codec::Codec,
    handler,
    nats::{
        self,
        async_nats::{self, jetstream},
    },
    redis,
    sql::{Database, sqlx::query},
};
use convoke_conformance::NatsCluster;
use convoke_testing::{
    eventually_within,
    hooks::{Call, Hooks, hooked_stores},
    servers::{NatsServer, PostgresServer, RedisServer},
};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tempfile::TempDir;
use tokio::time::timeout;

use crate::ledger::{EVENTS, PATIENCE, Posted};

const TEST: &str = "pairing";
const RECORD: &str = "convoke:shop:@pairing";

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "pairing.post.v1", idempotent)]
struct Post(i64);

type Runs = Arc<AtomicU32>;

#[handler]
async fn post(Post(number): Post, cx: &Context, State(runs): State<Runs>) -> Outcome<Post> {
    runs.fetch_add(1, Ordering::Relaxed);
    cx.publish(Posted { number });
    Ok(())
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "pairing.note.v1")]
struct Note;

#[handler]
async fn note(_: Note) -> Outcome<Note> {
    Ok(())
}

#[handler]
async fn see(_: Posted, State(runs): State<Runs>) -> Handled {
    runs.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

enum Store {
    Nats(String),
    Redis(RedisServer),
    Postgres(PostgresServer),
    Sqlite(TempDir),
}

impl Store {
    async fn redis() -> Option<Self> {
        RedisServer::start_or_skip(TEST).await.map(Self::Redis)
    }

    async fn postgres() -> Option<Self> {
        PostgresServer::builder().option("fsync", "off").start_or_skip(TEST).await.map(Self::Postgres)
    }

    fn sqlite() -> Self {
        Self::Sqlite(tempfile::tempdir().unwrap())
    }

    async fn database(&self) -> Database {
        let url = match self {
            Self::Postgres(server) => server.url(),
            Self::Sqlite(folder) => format!("sqlite://{}/shop.db", folder.path().display()),
            Self::Nats(_) | Self::Redis(_) => panic!("this store is no database"),
        };
        let database = Database::connect(&url).await.unwrap();
        database.migrate("shop", &[]).await.unwrap();
        database
    }

    async fn connect(&self) -> Stores {
        match self {
            Self::Nats(url) => nats::Stores::connect(url).await.unwrap().into(),
            Self::Redis(server) => redis::Stores::connect(server.url()).await.unwrap().into(),
            Self::Postgres(_) | Self::Sqlite(_) => self.database().await.into(),
        }
    }

    async fn empty(&self) {
        match self {
            Self::Nats(url) => {
                let claims = jetstream_of(url).await.get_stream("KV_CONVOKE_CLAIMS").await.unwrap();
                claims.purge().await.unwrap();
            }
            Self::Redis(server) => drop(server.ask("FLUSHALL").await.unwrap()),
            Self::Postgres(_) | Self::Sqlite(_) => {
                let database = self.database().await;
                for statement in ["DELETE FROM convoke_claims", "DELETE FROM convoke_checkpoints"] {
                    database.execute(query(statement)).await.unwrap();
                }
            }
        }
    }

    /// With an idempotent command, SQLite would allow only one node.
    fn app(&self, node: &str) -> App {
        if matches!(self, Self::Sqlite(_)) { App::new("shop").node(node).function(note) } else { shop(node) }
    }

    async fn start(&self, node: &str, broker: Option<nats::Config>) -> Result<Node, Error> {
        start(self.app(node), self.connect().await, broker).await
    }

    async fn ready(&self, node: &str, broker: Option<nats::Config>) -> Node {
        ready(self.start(node, broker).await).await
    }

    /// Returns the error that ends a node, at its start or soon after.
    async fn rejects(&self, broker: Option<nats::Config>) -> String {
        match self.start("stray", broker).await {
            Ok(node) => ends(node).await,
            Err(error) => error.to_string(),
        }
    }
}

fn shop(node: &str) -> App {
    App::new("shop").node(node).state(Runs::default()).function(post)
}

async fn start(app: App, stores: Stores, broker: Option<nats::Config>) -> Result<Node, Error> {
    match broker {
        Some(config) => app.transport(nats::Transport::connect_with(config).await.unwrap()),
        None => app,
    }
    .stores(stores)
    .start()
    .await
}

async fn ready(started: Result<Node, Error>) -> Node {
    let node = started.unwrap();
    node.ready(PATIENCE).await.unwrap();
    node
}

async fn ends(node: Node) -> String {
    timeout(PATIENCE / 2, node.run_until(pending())).await.expect("the node ends").unwrap_err().to_string()
}

fn fast(server: &NatsServer) -> Option<nats::Config> {
    Some(nats::Config::new(server.url()))
}

async fn servers<const N: usize>() -> Option<[NatsServer; N]> {
    let started: Option<Vec<_>> =
        join_all((0..N).map(|_| NatsServer::start_or_skip(TEST))).await.into_iter().collect();
    started?.try_into().ok()
}

async fn jetstream_of(url: &str) -> jetstream::Context {
    jetstream::new(async_nats::connect(url).await.unwrap())
}

/// Runs a scenario on each kind of store at once, each with a NATS of its own.
async fn on_each_store(scenario: impl AsyncFn(Store, NatsServer)) {
    let Some([a, b, c, d]) = servers().await else { return };
    let (Some(redis), Some(postgres)) = (Store::redis().await, Store::postgres().await) else { return };
    let all = [(Store::Nats(a.url()), a), (redis, b), (postgres, c), (Store::sqlite(), d)];
    join_all(all.map(|(store, nats)| Box::pin(scenario(store, nats)))).await;
}

async fn problem(node: &Node) -> Option<String> {
    node.health().await.dependencies.into_iter().find(|one| one.name == "store pairing")?.problem
}

async fn reports(node: &Node, text: &str) {
    let is_reported = async || problem(node).await.is_some_and(|problem| problem.contains(text));
    eventually_within(PATIENCE / 2, text, is_reported).await;
}

#[track_caller]
fn mentions(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in: {text}");
}

async fn commit(node: &Node, numbers: Range<i64>) {
    for number in numbers {
        node.mediator().send(Post(number)).local().timeout(PATIENCE).await.unwrap();
    }
}

async fn holds_events(server: &NatsServer, count: u64) {
    let jetstream = jetstream_of(&server.url()).await;
    eventually_within(PATIENCE / 2, "the events are in the stream", async || {
        let stored =
            jetstream.get_stream(EVENTS).await.ok().map(|stream| stream.cached_info().state.messages);
        if stored == Some(count) { Ok(()) } else { Err(stored) }
    })
    .await;
}

/// Makes every read of a record fail while it is set.
#[derive(Default)]
struct Unreadable(AtomicBool);

impl Hooks for Unreadable {
    async fn load<T: Send>(&self, call: Call<'_, T>) -> Result<T, StoreError> {
        if self.0.load(Ordering::Relaxed) { Err(StoreError::unavailable("no route")) } else { call.await }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_the_store_of_running_nodes_and_no_broker_or_another_fails_at_startup() {
    on_each_store(async |store, nats| {
        let Some([other]) = servers().await else { return };
        let node = store.ready("n1", fast(&nats)).await;
        let (alone, elsewhere) = tokio::join!(store.rejects(None), store.rejects(fast(&other)));
        mentions(
            &alone,
            &["was last used with the nats broker", "given no broker", "`n1` of that pairing is running"],
        );
        mentions(&elsewhere, &["given the nats broker", "`n1` of that pairing is running"]);
        assert_eq!(problem(&node).await, None);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_the_broker_of_running_nodes_and_another_store_fails_at_startup() {
    on_each_store(async |store, nats| {
        let Some(redis) = Store::redis().await else { return };
        let node = store.ready("n1", fast(&nats)).await;
        mentions(
            &redis.rejects(fast(&nats)).await,
            &["given the redis store", "`n1` of that pairing is running"],
        );
        assert_eq!(problem(&node).await, None);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_whose_store_hangs_still_keep_out_a_node_that_lacks_its_setting() {
    let (Some([nats]), Some(store)) = (servers().await, Store::redis().await) else { return };
    let Store::Redis(redis) = &store else { unreachable!() };
    let _node = store.ready("n1", fast(&nats)).await;
    redis.pause();
    let error = Store::Nats(nats.url()).rejects(fast(&nats)).await;
    mentions(&error, &["was last used with the redis store", "given the nats store", "is running"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_needs_one_store_runs_on_sqlite_and_nats_with_one_node_at_a_time() {
    let Some([nats]) = servers().await else { return };
    let (file, other) = (Store::sqlite(), Store::sqlite());
    let first = ready(start(shop("n1"), file.connect().await, fast(&nats)).await).await;
    commit(&first, 0..3).await;
    holds_events(&nats, 3).await;
    // To the broker, a copy of the file looks like the file itself.
    for store in [&other, &file] {
        let error = start(shop("n2"), store.connect().await, fast(&nats)).await.unwrap_err();
        mentions(&error.to_string(), &["`n1`", "only one node", "Postgres"]);
    }
    assert_eq!(problem(&first).await, None);
    first.stop().await;
    let second = ready(start(shop("n2"), file.connect().await, fast(&nats)).await).await;
    assert_eq!(problem(&second).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_falls_back_to_sqlite_does_not_join_nodes_with_a_shared_store() {
    let (Some([nats]), Some(store)) = (servers().await, Store::redis().await) else { return };
    let _node = store.ready("n1", fast(&nats)).await;
    mentions(&Store::sqlite().rejects(fast(&nats)).await, &["given the sqlite store", "is running"]);
}

#[handler(every = "1s")]
async fn sweep(_: Tick) -> Handled {
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stray_node_leaves_the_schedules_alone() {
    let (Some([nats, other]), Some(store)) = (servers().await, Store::redis().await) else { return };
    let _node = store.ready("n1", fast(&nats)).await;
    other.kill();
    let stray = start(shop("stray").function(sweep), store.connect().await, fast(&other)).await.unwrap();
    other.restart().await.unwrap();
    mentions(&ends(stray).await, &["`n1` of that pairing is running"]);
    let Store::Redis(redis) = &store else { unreachable!() };
    let keys = redis.ask("KEYS *:schedule:*").await.unwrap();
    assert!(!keys.contains("sweep"), "{keys}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stray_node_whose_broker_comes_late_relays_nothing_and_stops() {
    let (Some([nats, other]), Some(store)) = (servers().await, Store::redis().await) else { return };
    let node = store.ready("n1", fast(&nats)).await;
    nats.kill();
    other.kill();
    commit(&node, 0..5).await;
    let stray = store.start("stray", fast(&other)).await.unwrap();
    other.restart().await.unwrap();
    reports(&stray, "was last used with").await;
    let sent = stray.mediator().send(Post(5)).local().timeout(Duration::from_secs(1)).await;
    assert!(sent.is_err(), "it claims no key");
    mentions(&ends(stray).await, &["`n1` of that pairing is running"]);
    holds_events(&other, 0).await;
    nats.restart().await.unwrap();
    holds_events(&nats, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_missed_a_takeover_relays_nothing_and_stops() {
    let (Some([nats]), Some(store)) = (servers().await, Store::redis().await) else { return };
    let (unreadable, seen) = (Arc::new(Unreadable::default()), Runs::default());
    let mut app = App::new("shop").node("old").state(seen.clone()).function(see);
    app.config_mut().outbox_sweep = Duration::from_millis(100);
    let old = ready(start(app, hooked_stores(store.connect().await, unreadable.clone()), None).await).await;
    unreadable.0.store(true, Ordering::Relaxed);
    let node = store.ready("n1", fast(&nats)).await;
    nats.kill();
    commit(&node, 0..5).await;
    let has_swept = async || old.outbox().unwrap().waiting == 5;
    eventually_within(PATIENCE / 2, "the old node has found the rows, and left them", has_swept).await;
    unreadable.0.store(false, Ordering::Relaxed);
    mentions(&ends(old).await, &["given no broker", "`n1` of that pairing is running"]);
    nats.restart().await.unwrap();
    holds_events(&nats, 5).await;
    assert_eq!(seen.load(Ordering::Relaxed), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_takes_over_a_store_whose_nodes_have_ended_and_says_so() {
    on_each_store(async |store, nats| {
        let Some([other]) = servers().await else { return };
        drop(store.ready("n1", fast(&nats)).await);
        let node = store.ready("n1", fast(&other)).await;
        reports(&node, "took over from another pairing").await;
        assert_eq!(problem(&store.ready("n2", fast(&other)).await).await, None);
    })
    .await;
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "pairing.await.v1")]
struct AwaitPost(i64);

#[handler]
async fn await_post(AwaitPost(number): AwaitPost, cx: &Context) -> Outcome<AwaitPost> {
    cx.wait::<Posted>(number, Duration::from_hours(1)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_store_counts_stranded_workflows_and_only_an_operator_reverts_it() {
    let (Some([nats]), Some(redis)) = (servers().await, Store::redis().await) else { return };
    let (in_nats, app) = (Store::Nats(nats.url()), || shop("n1").function(await_post).awaits::<Posted>());
    let node = ready(start(app(), in_nats.connect().await, fast(&nats)).await).await;
    for number in 0..2 {
        node.mediator().enqueue(AwaitPost(number)).await.unwrap();
    }
    let jobs = node.mediator().jobs();
    let both_wait = async || jobs.waiting(None, 0, 10).await.is_ok_and(|page| page.workflows.len() == 2);
    eventually_within(PATIENCE, "both workflows wait", both_wait).await;
    node.stop().await;
    let node = ready(start(app(), redis.connect().await, fast(&nats)).await).await;
    reports(&node, "become dead letters at their timeouts: 2").await;
    node.stop().await;
    mentions(&in_nats.rejects(fast(&nats)).await, &["Set REDIS_URL", "convoke store adopt --service shop"]);
    let transport = nats::Transport::connect(nats.url()).await.unwrap();
    transport.reach(PATIENCE).await.unwrap();
    convoke::backend::pairing::adopt("convoke", "shop", &in_nats.connect().await, &transport).await.unwrap();
    in_nats.ready("n1", fast(&nats)).await.stop().await;
    mentions(&redis.rejects(fast(&nats)).await, &["has left this store"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn under_the_profile_ha_no_node_changes_a_pairing_whatever_its_own_profile() {
    let (Some([other]), Some(store)) = (servers().await, Store::redis().await) else { return };
    let (Some(cluster), Some(next)) = (NatsCluster::start_or_skip(TEST).await, Store::redis().await) else {
        return;
    };
    let ha = || Some(nats::Config::new(cluster.url()).profile(Profile::Ha));
    store.ready("n1", None).await.stop().await;
    store.ready("n1", ha()).await.stop().await; // only a first broker needs no operator
    let errors = tokio::join!(store.rejects(None), store.rejects(fast(&other)), next.rejects(ha()));
    for error in [errors.0, errors.1, errors.2] {
        mentions(&error, &["convoke store adopt --service shop"]);
    }
    let transport = nats::Transport::connect(cluster.url()).await.unwrap();
    transport.reach(PATIENCE).await.unwrap();
    convoke::backend::pairing::adopt("convoke", "shop", &next.connect().await, &transport).await.unwrap();
    assert_eq!(problem(&next.ready("n1", ha()).await).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_without_a_broker_share_a_store_and_give_it_up_to_nats_once_they_have_stopped() {
    let (Some([nats]), Some(store)) = (servers().await, Store::postgres().await) else { return };
    let alone = [store.ready("n1", None).await, store.ready("n1", None).await];
    mentions(&store.rejects(fast(&nats)).await, &["was last used with no broker", "is running"]);
    for node in alone {
        commit(&node, 0..1).await;
        node.stop().await;
    }
    let node = store.ready("n1", fast(&nats)).await;
    assert_eq!(problem(&node).await, None);
    commit(&node, 1..2).await;
    holds_events(&nats, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_running_node_reports_that_its_store_was_emptied() {
    on_each_store(async |store, nats| {
        let nodes = [store.ready("n1", fast(&nats)).await, store.ready("n2", fast(&nats)).await];
        store.empty().await;
        for node in &nodes {
            reports(node, "the store was emptied").await;
            node.ready(PATIENCE).await.unwrap();
        }
        assert_eq!(problem(&store.ready("n3", fast(&nats)).await).await, None);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_stay_valid_after_nats_and_the_store_lost_their_data_under_a_running_node() {
    let (Some([nats]), Some(store)) = (servers().await, Store::redis().await) else { return };
    let copy = |from: &std::path::Path, to: &std::path::Path| {
        assert!(Process::new("cp").arg("-a").arg(from.join(".")).arg(to).status().unwrap().success());
    };
    let (node, files) = (store.ready("n1", fast(&nats)).await, tempfile::tempdir().unwrap());
    let inbox = store.connect().await.inbox;
    let (backup, _) = inbox.load(RECORD).await.unwrap().unwrap();
    nats.stop().await.unwrap();
    copy(&nats.data_dir(), files.path());
    nats.erase().unwrap();
    nats.restart().await.unwrap();
    store.empty().await;
    reports(&node, "the store was emptied").await;
    node.stop().await;

    let (_, version) = inbox.load(RECORD).await.unwrap().unwrap();
    inbox.save(RECORD, backup, Some(version)).await.unwrap();
    let node = store.ready("n1", fast(&nats)).await;
    assert_eq!(problem(&node).await, None);
    node.stop().await;
    nats.erase().unwrap();
    copy(files.path(), &nats.data_dir());
    nats.restart().await.unwrap();
    assert_eq!(problem(&store.ready("n1", fast(&nats)).await).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_running_nodes_whose_nats_has_just_lost_its_files() {
    let (Some([nats]), Some(store)) = (servers().await, Store::redis().await) else { return };
    let first = store.ready("n1", fast(&nats)).await;
    nats.erase().unwrap();
    nats.restart().await.unwrap();
    let second = store.ready("n2", fast(&nats)).await;
    commit(&first, 0..2).await;
    commit(&second, 2..4).await;
    holds_events(&nats, 4).await;
    reports(&first, "the broker was emptied").await;
    assert_eq!(problem(&second).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_nodes_of_a_service_start_at_once() {
    on_each_store(async |store, nats| {
        drop(store.connect().await); // creates the tables
        for node in join_all(["n1", "n2", "n3"].map(|node| store.ready(node, fast(&nats)))).await {
            assert_eq!(problem(&node).await, None);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_service_and_namespace_has_its_own_pairing_and_nodes_that_share_no_work_have_any_store() {
    let (Some([nats]), Some(store)) = (servers().await, Store::redis().await) else { return };
    let (in_nats, files) = (Store::Nats(nats.url()), [Store::sqlite(), Store::sqlite()]);
    let mail = |node| App::new("mail").node(node).state(Runs::default()).function(post);
    let mut staging = shop("n1");
    staging.config_mut().namespace = "staging".to_owned();
    let listener = App::new("shop").node("listener").state(Runs::default()).function(see);
    let mut nodes = Vec::new();
    for (app, store, broker) in [
        (shop("n1"), &store, fast(&nats)),
        (staging, &store, None),
        (mail("m1"), &in_nats, fast(&nats)),
        (App::new("bills").function(note), &store, None),
        (listener, &in_nats, fast(&nats)),
        (App::new("till").node("f1").function(note), &files[0], fast(&nats)),
        (App::new("till").node("f2").function(note), &files[1], fast(&nats)),
    ] {
        nodes.push(ready(start(app, store.connect().await, broker).await).await);
    }
    for node in &nodes {
        assert_eq!(problem(node).await, None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_while_nats_or_the_store_is_down_works_when_it_is_back() {
    let (Some([nats]), Some(store)) = (servers().await, Store::redis().await) else { return };
    nats.kill();
    let first = store.start("n1", fast(&nats)).await.unwrap();
    commit(&first, 0..2).await;
    nats.restart().await.unwrap();
    holds_events(&nats, 2).await;

    let unreadable = Arc::new(Unreadable(true.into()));
    let second = start(shop("n2"), hooked_stores(store.connect().await, unreadable.clone()), fast(&nats))
        .await
        .unwrap();
    reports(&second, "no route").await;
    assert!(!second.health().await.is_ready());
    unreadable.0.store(false, Ordering::Relaxed);
    commit(&second, 2..4).await;
    holds_events(&nats, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pairing_of_a_newer_release_is_reported_and_left_as_it_is() {
    let store = Store::sqlite();
    let (running, inbox) = (store.ready("n1", None).await, store.connect().await.inbox);
    let newer = Codec::MessagePack.encode(&json!({"format": 2})).unwrap();
    let (_, version) = inbox.load(RECORD).await.unwrap().unwrap();
    inbox.save(RECORD, newer.clone(), Some(version)).await.unwrap();
    let starting = store.start("n2", None).await.unwrap();
    for (node, is_ready) in [(&running, true), (&starting, false)] {
        reports(node, "upgrade this program").await;
        assert_eq!(node.health().await.is_ready(), is_ready);
    }
    assert_eq!(inbox.load(RECORD).await.unwrap().unwrap().0, newer);
}
