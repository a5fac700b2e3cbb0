//! A service with a database and no broker keeps its waiting work. Dropping a node stands for a kill.
mod moving;
mod original_values;
mod subscriptions;
mod two_versions;

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime},
};

use convoke::{
    App, Command, Context, Event, Executed, Fault, Handled, Node, OrFault as _, Outcome, Rejection, State,
    dead_letter::{DeadLetterFilter, StoredDeadLetter},
    handler, nats,
    sql::{
        AnyTx, Database, Migration,
        sqlx::{Connection as _, SqliteConnection, query, raw_sql},
    },
};
use convoke_testing::{
    eventually_within,
    servers::{NatsServer, PostgresServer},
};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::{sync::watch, time::Instant};

const PATIENCE: Duration = Duration::from_secs(40);
const HOUR: Duration = Duration::from_secs(3600);
const WAITING: &str = "SELECT count(*) FROM convoke_queue";

/// Writes its number into `done`, or is rejected if that is negative.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "alone.work.v1", error = Rejection)]
struct Work(i64);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "alone.announce.v1", idempotent)]
struct Announce(i64);

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "alone.moved.v1", key = key)]
struct Moved {
    key: String,
    number: i64,
}

/// What the handlers of one node share with the test.
#[derive(Clone, Default)]
struct World {
    /// Handlers wait until it is `true`.
    is_open: watch::Sender<bool>,
    begun: Arc<AtomicUsize>,
    /// Makes `follow` fail for the number 0.
    is_broken: Arc<AtomicBool>,
    followed: Arc<Mutex<Vec<i64>>>,
}

impl World {
    fn open() -> Self {
        Self { is_open: watch::Sender::new(true), ..Self::default() }
    }

    async fn enter(&self) {
        self.begun.fetch_add(1, Ordering::SeqCst);
        self.is_open.subscribe().wait_for(|is_open| *is_open).await.unwrap();
    }

    async fn has_begun(&self, runs: usize) {
        eventually_within(PATIENCE, "handlers have begun", async || {
            self.begun.load(Ordering::SeqCst) >= runs
        })
        .await;
    }

    async fn has_followed(&self, numbers: impl Iterator<Item = i64>) {
        let numbers: Vec<_> = numbers.collect();
        eventually_within(PATIENCE, "the group has its events", async || {
            self.followed.lock().unwrap().len() >= numbers.len()
        })
        .await;
        assert_eq!(*self.followed.lock().unwrap(), numbers);
    }
}

#[handler]
async fn work(
    Work(number): Work,
    cx: &Context,
    State(world): State<World>,
    State(database): State<Database>,
) -> Outcome<Work> {
    world.enter().await;
    let mut tx = database.begin(cx).await.or_fault()?;
    tx.execute(query("INSERT INTO done VALUES ($1)").bind(number)).await.or_fault()?;
    if number < 0 { Err(Rejection::conflict("negative", "it is negative"))? } else { Ok(()) }
}

#[handler]
async fn announce(Announce(number): Announce, cx: &Context) -> Outcome<Announce> {
    cx.publish(Moved { key: "a".into(), number });
    Ok(())
}

#[handler(group = "followers", on_dead = "park", attempts = 1)]
async fn follow(event: Moved, State(world): State<World>) -> Handled {
    world.enter().await;
    if event.number == 0 && world.is_broken.load(Ordering::SeqCst) {
        Err(Fault::new("it is broken"))?;
    }
    world.followed.lock().unwrap().push(event.number);
    Ok(())
}

#[handler(projection = "moves.v1")]
async fn project(event: Moved, mut tx: AnyTx) -> Handled {
    tx.execute(query("INSERT INTO projected VALUES ($1)").bind(event.number)).await.or_fault()?;
    Ok(())
}

struct Shop {
    url: String,
    database: Database,
    _server: (Option<PostgresServer>, Option<TempDir>),
}

impl Shop {
    async fn sqlite() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self::at(format!("sqlite://{}/shop.db", folder.path().display()), (None, Some(folder))).await
    }

    async fn postgres() -> Option<Self> {
        let server = PostgresServer::builder().option("fsync", "off").start_or_skip("without NATS").await?;
        Some(Self::at(server.url(), (Some(server), None)).await)
    }

    async fn at(url: String, server: (Option<PostgresServer>, Option<TempDir>)) -> Self {
        const TABLES: &str = "CREATE TABLE done (number BIGINT); CREATE TABLE projected (number BIGINT)";
        let database = Database::connect(&url).await.unwrap();
        database.migrate("shop", &[Migration::new("tables", TABLES)]).await.unwrap();
        Self { url, database, _server: server }
    }

    fn app(&self, service: &str, world: &World) -> App {
        let app = App::new(service).node("n1").state(world.clone());
        self.database.add_to(app.function(work).function(announce).function(follow))
    }

    async fn start(&self, world: &World) -> Node {
        ready(self.app("shop", world)).await
    }

    async fn count(&self, statement: &'static str) -> i64 {
        self.database.fetch_one::<(i64,)>(query(statement)).await.unwrap().0
    }

    async fn counts(&self, statement: &'static str, wanted: i64) {
        eventually_within(PATIENCE, statement, async || {
            let count = self.count(statement).await;
            if count == wanted { Ok(()) } else { Err(count) }
        })
        .await;
    }

    async fn has_done_once(&self, jobs: i64) {
        self.counts("SELECT count(DISTINCT number) FROM done", jobs).await;
        assert_eq!(self.count("SELECT count(*) FROM done").await, jobs);
    }
}

async fn ready(app: App) -> Node {
    let node = app.start().await.unwrap();
    node.ready(PATIENCE).await.unwrap();
    node
}

async fn on_both(scenario: impl AsyncFn(Shop)) {
    let on_postgres = async {
        let Some(shop) = Shop::postgres().await else { return };
        scenario(shop).await;
    };
    tokio::join!(Box::pin(async { scenario(Shop::sqlite().await).await }), Box::pin(on_postgres));
}

async fn announce_all(node: &Node, numbers: std::ops::Range<i64>) {
    for number in numbers {
        node.mediator().send(Announce(number)).timeout(PATIENCE).await.unwrap();
    }
}

async fn dead_letters(node: &Node, count: usize) -> Vec<StoredDeadLetter> {
    eventually_within(PATIENCE, "the dead letters are there", async || {
        let (letters, all) = (node.dead_letters().unwrap(), DeadLetterFilter::all());
        let found =
            letters.list(&all, 0, 100, Instant::now() + PATIENCE).await.map_err(|error| error.to_string())?;
        if found.letters.len() == count { Ok(found.letters) } else { Err(format!("{found:?}")) }
    })
    .await
}

async fn replay(node: &Node, letter: &StoredDeadLetter) {
    assert!(node.dead_letters().unwrap().replay(letter.number, Instant::now() + PATIENCE).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn running_waiting_and_delayed_jobs_commit_once_after_a_kill() {
    on_both(async |shop| {
        let stuck = World::default();
        let node = shop.start(&stuck).await;
        let mediator = node.mediator();
        try_join_all((0..300).map(|number| mediator.enqueue(Work(number)).into_future())).await.unwrap();
        stuck.has_begun(1).await;
        let due = SystemTime::now() + Duration::from_secs(3);
        mediator.enqueue(Work(300)).at(due).await.unwrap();
        let later = mediator.enqueue(Work(301)).after(HOUR).await.unwrap();
        drop(node);

        let node = shop.start(&World::open()).await;
        shop.has_done_once(301).await;
        assert!(SystemTime::now() >= due);
        assert!(node.mediator().cancel(later.id).await.unwrap());
        shop.counts(WAITING, 0).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_gets_its_events_in_order_after_a_kill() {
    on_both(async |shop| {
        let node = shop.start(&World::default()).await;
        announce_all(&node, 0..30).await;
        drop(node);

        let world = World::open();
        let _node = shop.start(&world).await;
        world.has_followed(0..30).await;
        shop.counts(WAITING, 0).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_and_parked_events_survive_a_kill() {
    on_both(async |shop| {
        let broken = World::open();
        broken.is_broken.store(true, Ordering::SeqCst);
        let node = shop.start(&broken).await;
        announce_all(&node, 0..4).await;
        dead_letters(&node, 1).await;
        node.mediator().enqueue(Work(-1)).await.unwrap();
        dead_letters(&node, 2).await;
        drop(node);

        let world = World::open();
        let node = shop.start(&world).await;
        let letters = dead_letters(&node, 2).await;
        announce_all(&node, 4..5).await;
        replay(&node, &letters[0]).await;
        world.has_followed(0..5).await;
        assert!(dead_letters(&node, 1).await[0].letter.errors[0].contains("it is negative"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_process_of_the_service_takes_over_and_another_service_does_not() {
    on_both(async |shop| {
        let (stuck, other) = (World::default(), World::open());
        let first = shop.start(&stuck).await;
        let _other_service = ready(shop.app("other", &other)).await;
        first.mediator().enqueue(Work(0)).await.unwrap();
        stuck.has_begun(1).await;
        let _second = ready(shop.app("shop", &World::open()).node("n2")).await;
        drop(first);
        shop.has_done_once(1).await;
        assert_eq!(other.begun.load(Ordering::SeqCst), 0);
    })
    .await;
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "alone.replace.v1", reply = bool)]
struct Replace(uuid::Uuid);

#[handler]
async fn replace(Replace(job): Replace, cx: &Context, _tx: AnyTx) -> Outcome<Replace> {
    let mediator = cx.mediator();
    let revoked = mediator.enqueue(Work(2)).after(HOUR).await?;
    mediator.enqueue(Work(0)).await?;
    mediator.publish(Moved { key: "a".into(), number: 1 }).await?;
    cx.publish(Moved { key: "a".into(), number: 2 });
    Ok(mediator.cancel(job).await? && mediator.cancel(revoked.id).await? && !mediator.cancel(job).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_with_a_transaction_enqueues_publishes_and_cancels_directly() {
    on_both(async |shop| {
        let world = World::open();
        let node = ready(shop.app("shop", &world).function(replace)).await;
        let job = node.mediator().enqueue(Work(1)).after(HOUR).await.unwrap();
        assert!(node.mediator().send(Replace(job.id)).timeout(PATIENCE).await.unwrap());
        world.has_followed(1..3).await;
        shop.has_done_once(1).await;
        shop.counts(WAITING, 0).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_stays_in_the_table_and_counts() {
    let (shop, stuck) = (Shop::sqlite().await, World::default());
    let node = shop.start(&stuck).await;
    let mediator = node.mediator();
    try_join_all((0..2000).map(|number| mediator.enqueue(Work(number)).into_future())).await.unwrap();
    stuck.has_begun(1).await;
    assert_eq!(shop.count(WAITING).await, 2000);
    eventually_within(PATIENCE, "the backlog", async || mediator.backlog().await == Some(2000)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_database_fails_an_enqueue_with_its_cause_and_stores_nothing() {
    let shop = Shop::sqlite().await;
    let node = shop.start(&World::open()).await;
    let mut other = SqliteConnection::connect(&shop.url).await.unwrap();
    raw_sql("BEGIN IMMEDIATE").execute(&mut other).await.unwrap();
    let error = node.mediator().enqueue(Work(1)).timeout(PATIENCE).await.unwrap_err();
    assert_eq!(error.executed(), Executed::No, "{error}");
    assert!(error.to_string().contains("failed to write to the database"), "{error}");
    assert!(error.to_string().contains("if the caller holds a transaction"), "{error}");
    raw_sql("ROLLBACK").execute(&mut other).await.unwrap();
    eventually_within(PATIENCE, "it recovers", async || node.mediator().enqueue(Work(0)).await.is_ok()).await;
    shop.counts(WAITING, 0).await;
    shop.has_done_once(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_reports_a_table_that_fails_and_a_row_that_is_unreadable() {
    let shop = Shop::sqlite().await;
    let node = shop.start(&World::open()).await;
    let run = async |statement: &'static str| shop.database.execute(query(statement)).await.unwrap();
    let shows = async |text: &str| {
        eventually_within(PATIENCE, text, async || node.health().await.to_string().contains(text)).await;
    };
    node.mediator().enqueue(Work(0)).after(HOUR).await.unwrap();
    run("ALTER TABLE convoke_queue RENAME TO away").await;
    shows("failed to look for work in `convoke_queue`").await;
    run("ALTER TABLE away RENAME TO convoke_queue").await;
    eventually_within(PATIENCE, "it recovers", async || node.health().await.to_string() == "ready").await;
    run("UPDATE convoke_queue SET due = 1, message = x'ff00'").await;
    shows("skipped row").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_table_jobs_run_from_memory_and_the_edition_names_the_fix() {
    on_both(async |shop| {
        shop.database.execute(query("DROP TABLE convoke_queue")).await.unwrap();
        let error = shop.app("shop", &World::open()).edition(2027).start().await.unwrap_err();
        assert!(error.to_string().contains("convoke sql schema"), "{error}");
        let node = shop.start(&World::open()).await;
        node.mediator().enqueue(Work(0)).await.unwrap();
        shop.has_done_once(1).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_node_with_nats_carries_all_waiting_work_over() {
    let (Some(shop), Some(server)) = (Shop::postgres().await, NatsServer::start_or_skip("a move").await)
    else {
        return;
    };
    let before = World::open();
    before.is_broken.store(true, Ordering::SeqCst);
    let node = ready(shop.app("shop", &before).function(project)).await;
    announce_all(&node, 0..3).await;
    dead_letters(&node, 1).await;
    shop.counts("SELECT count(*) FROM convoke_queue WHERE queue = 'parked'", 2).await;
    before.is_open.send_replace(false);
    let mediator = node.mediator();
    for number in 10..20 {
        mediator.publish(Moved { key: "b".into(), number }).await.unwrap();
        mediator.enqueue(Work(number)).await.unwrap();
    }
    let later = mediator.enqueue(Work(0)).after(HOUR).idempotency_key("later").await.unwrap();
    shop.counts("SELECT count(*) FROM projected", 13).await;
    drop(node);
    // The events are older than the records that would recognize them.
    shop.database.execute(query("DELETE FROM convoke_applied")).await.unwrap();

    let (after, transport) = (World::open(), nats::Transport::connect(server.url()).await.unwrap());
    let node = ready(shop.app("shop", &after).function(project).transport(transport)).await;
    node.mediator().publish(Moved { key: "b".into(), number: 20 }).await.unwrap();
    after.has_followed(10..21).await;
    shop.has_done_once(10).await;
    shop.counts(WAITING, 0).await;
    assert!(node.mediator().cancel(later.id).await.unwrap(), "it has kept its ID");
    replay(&node, &dead_letters(&node, 1).await[0]).await;
    after.has_followed((10..21).chain(0..3)).await;
    shop.counts("SELECT count(*) FROM projected WHERE number = 20", 1).await;
    assert_eq!(shop.count("SELECT count(*) FROM projected").await, 14);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publish_that_reports_no_effect_reaches_no_projection() {
    let shop = Shop::sqlite().await;
    let node = ready(shop.app("shop", &World::open()).function(project)).await;
    let publish =
        async |key: String, number| node.mediator().publish(Moved { key, number }).timeout(PATIENCE).await;
    assert_eq!(publish("x".repeat(2 << 20), 1).await.unwrap_err().executed(), Executed::No);

    let refuse =
        "CREATE TRIGGER refuse BEFORE INSERT ON convoke_queue BEGIN SELECT raise(ABORT, 'no room'); END";
    let mut other = SqliteConnection::connect(&shop.url).await.unwrap();
    raw_sql(refuse).execute(&mut other).await.unwrap();
    assert_eq!(publish("a".into(), 2).await.unwrap_err().executed(), Executed::Unknown);
    shop.counts("SELECT count(*) FROM projected WHERE number = 2", 1).await;
    assert_eq!(shop.count("SELECT count(*) FROM projected").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_without_a_key_is_remembered_for_longer_than_the_retention() {
    let shop = Shop::sqlite().await;
    let node = shop.start(&World::open()).await;
    node.mediator().enqueue(Work(0)).await.unwrap();
    node.mediator().enqueue(Work(1)).idempotency_key("own").await.unwrap();
    shop.has_done_once(2).await;
    let lasting = "SELECT count(*) FROM convoke_claims
        WHERE scope LIKE '%alone.work.v1%' AND keep_until / 1000 > CAST(strftime('%s', 'now', '+6 days') AS INTEGER)";
    shop.counts(lasting, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_never_ends_in_thirty_starts_is_dead_lettered_and_can_be_replayed() {
    let (shop, stuck) = (Shop::sqlite().await, World::default());
    let node = shop.start(&stuck).await;
    node.mediator().enqueue(Work(0)).await.unwrap();
    stuck.has_begun(1).await;
    drop(node);
    shop.database.execute(query("UPDATE convoke_claims SET attempt = 30")).await.unwrap();

    let node = shop.start(&World::open()).await;
    let letters = dead_letters(&node, 1).await;
    assert!(letters[0].letter.errors[0].contains("never finished"), "{letters:?}");
    replay(&node, &letters[0]).await;
    shop.has_done_once(1).await;
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "alone.collect.v1")]
struct Collect(usize);

#[handler]
async fn collect(Collect(events): Collect, cx: &Context, State(world): State<World>) -> Outcome<Collect> {
    for number in 1..=events {
        world.begun.fetch_max(number, Ordering::SeqCst);
        cx.wait::<Moved>(&number.to_string(), HOUR).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_resumptions_of_a_workflow_are_not_crashes() {
    let (shop, world) = (Shop::sqlite().await, World::open());
    let app = App::new("shop").state(world.clone()).function(collect).awaits::<Moved>();
    let node = ready(shop.database.add_to(app)).await;
    let mediator = node.mediator();
    let reaches = async |wanted: &str| {
        eventually_within(PATIENCE, wanted, async || {
            let state = format!("{:?}", mediator.job::<Collect>("all").state().await);
            if state.contains(wanted) { Ok(()) } else { Err(state) }
        })
        .await;
    };
    mediator.enqueue(Collect(35)).idempotency_key("all").await.unwrap();
    for number in 1..=35 {
        world.has_begun(number).await;
        reaches("Waiting").await;
        mediator.publish(Moved { key: number.to_string(), number: 0 }).await.unwrap();
    }
    reaches("Done").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_dead_letter_withdraws_its_waiting_replay() {
    let shop = Shop::sqlite().await;
    let node = shop.start(&World::open()).await;
    node.mediator().enqueue(Work(-1)).await.unwrap();
    let number = dead_letters(&node, 1).await[0].number;
    shop.counts(WAITING, 1).await;
    node.stop().await;

    let without_handler = ready(shop.database.add_to(App::new("shop"))).await;
    let (letters, by) = (without_handler.dead_letters().unwrap(), Instant::now() + PATIENCE);
    assert!(letters.replay(number, by).await.unwrap());
    assert_eq!(shop.count(WAITING).await, 2);
    assert!(letters.discard(number, by).await.unwrap());
    assert_eq!(shop.count(WAITING).await, 0);
}
