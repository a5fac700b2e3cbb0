//! Kills a service that has only a database at random under load, and then moves it to NATS. Replay a run with
//! `CONVOKE_SEED=<seed>`.
use std::{
    collections::BTreeSet,
    env,
    fs::{self, File},
    io::Write as _,
    time::Duration,
};

use convoke::{
    App, Command, Context, Event, Failure, Handled, Mediator, OrFault as _, Outcome,
    dead_letter::{DEAD_LETTER_PAGE_MAX, DeadLetterFilter, DeadLetters as _},
    handler, nats,
    sql::{AnyTx, Database, Migration, sqlx::query},
};
use convoke_conformance::is_soak;
use convoke_testing::{
    TestProcess, eventually_within,
    servers::{NatsServer, PostgresServer},
};
use futures_util::future::join_all;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

const PATIENCE: Duration = Duration::from_secs(90);
const TOLD: [&str; 6] =
    ["SHOP_DATABASE", "SHOP_NATS", "SHOP_NODE", "SHOP_ACCEPTED", "SHOP_FIRST", "SHOP_SEED"];
/// Each producer sends one message at a time, and has one event key.
const PRODUCERS: i64 = 4;
/// The most messages that one process sends.
const MESSAGES_MAX: i64 = 10_000;
const DELAY_MS_MAX: u64 = 1500;

/// `entries` has no unique key, so it shows each repetition. `place` orders rows that commit one after another.
const TABLES: &[Migration] = &[
    Migration::new("entries", "CREATE TABLE entries (kind TEXT, number BIGINT, place BIGINT)"),
    Migration::new("repairs", "CREATE TABLE repairs (number BIGINT)"),
];

/// A row of `entries` without its place.
type Entry = (String, i64);

async fn enter(tx: &mut AnyTx, kind: &str, number: i64) -> Handled {
    let insert = query("INSERT INTO entries VALUES ($1, $2, (SELECT count(*) FROM entries))");
    tx.execute(insert.bind(kind).bind(number)).await.or_fault()?;
    Ok(())
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "killed.record.v1")]
struct Record(String, i64);

#[handler]
async fn record(Record(kind, number): Record, mut tx: AnyTx) -> Outcome<Record> {
    enter(&mut tx, &kind, number).await
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "killed.order.v1")]
struct Order(i64);

#[handler]
async fn order(Order(number): Order, cx: &Context, mut tx: AnyTx) -> Outcome<Order> {
    cx.publish(Noted { key: PRODUCERS + number, kind: "staged event".into(), number });
    cx.enqueue_after(Duration::from_millis(DELAY_MS_MAX), Record("staged job".into(), number));
    enter(&mut tx, "job", number).await
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "killed.noted.v1", key = key)]
struct Noted {
    key: i64,
    kind: String,
    number: i64,
}

#[handler(group = "books")]
async fn book(event: Noted, mut tx: AnyTx) -> Handled {
    enter(&mut tx, &event.kind, event.number).await
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "killed.await-payment.v1")]
struct AwaitPayment(i64);

/// Nobody publishes it.
#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "killed.paid.v1", key = number)]
struct Paid {
    number: i64,
}

#[handler]
async fn await_payment(AwaitPayment(number): AwaitPayment, cx: &Context) -> Outcome<AwaitPayment> {
    cx.wait::<Paid>(number, Duration::from_millis(DELAY_MS_MAX)).await?;
    cx.enqueue(Record("timeout".into(), number));
    Ok(())
}

/// Becomes a dead letter until `repairs` has a row.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "killed.refund.v1")]
struct Refund(i64);

#[handler]
async fn refund(Refund(number): Refund, mut tx: AnyTx) -> Outcome<Refund> {
    enter(&mut tx, "replay", number).await?;
    let repaired: Option<(i64,)> = tx.fetch_optional(query("SELECT number FROM repairs")).await.or_fault()?;
    repaired.map(drop).ok_or_else(|| Failure::poison("refunds are closed"))
}

/// Sends messages, and appends to the file the entries that each accepted one must cause.
async fn produce(mediator: Mediator, mut accepted: &File, first: i64, mut rng: StdRng) {
    let key = first % PRODUCERS;
    for number in (first..first + MESSAGES_MAX - PRODUCERS).filter(|number| number % PRODUCERS == key) {
        let delay = Duration::from_millis(rng.random_range(1..DELAY_MS_MAX));
        let (is_accepted, kinds): (_, &[&str]) = match rng.random_range(0..8) {
            0 | 1 => (mediator.enqueue(Order(number)).await.is_ok(), &["job", "staged event", "staged job"]),
            2 => {
                (mediator.enqueue(Record("delayed".into(), number)).after(delay).await.is_ok(), &["delayed"])
            }
            3 => (mediator.enqueue(Refund(number)).await.is_ok(), &["replay"]),
            4 => (mediator.enqueue(AwaitPayment(number)).await.is_ok(), &["timeout"]),
            _ => (mediator.publish(Noted { key, kind: "event".into(), number }).await.is_ok(), &["event"]),
        };
        let lines: String =
            kinds.iter().filter(|_| is_accepted).map(|kind| format!("{kind},{number}\n")).collect();
        accepted.write_all(lines.as_bytes()).unwrap();
        sleep(Duration::from_millis(20)).await; // a pace, not a wait
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the node of the tests below"]
async fn node_process() {
    let [database, nats, node, accepted, first, seed] = TOLD.map(|name| env::var(name).unwrap());
    let app = App::new("shop").edition(2027).node(node).function(record).function(order).function(refund);
    let app = app.awaits::<Paid>().function(await_payment).function(book);
    let mut app = Database::connect(&database).await.unwrap().add_to(app);
    if !nats.is_empty() {
        app = app.transport(nats::Transport::connect(nats).await.unwrap());
    }
    let node = app.start().await.unwrap();
    node.ready(PATIENCE).await.unwrap();
    TestProcess::say_ready();
    let accepted = File::options().append(true).open(accepted).unwrap();
    let load = async {
        let Ok(seed) = seed.parse() else { return };
        let (mut rng, first) = (StdRng::seed_from_u64(seed), first.parse::<i64>().unwrap());
        let producer =
            |key| produce(node.mediator(), &accepted, first + key, StdRng::seed_from_u64(rng.random()));
        join_all((0..PRODUCERS).map(producer)).await;
    };
    tokio::select! {
        () = TestProcess::hung_up() => {}
        _ = async { (load.await, std::future::pending::<()>().await) } => {}
    }
    std::process::exit(0);
}

struct Shop {
    url: String,
    database: Database,
    folder: TempDir,
    rng: StdRng,
    starts: i64,
}

impl Shop {
    async fn open(postgres: Option<&PostgresServer>, seed: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let url = postgres
            .map_or_else(|| format!("sqlite://{}/shop.db", folder.path().display()), PostgresServer::url);
        let database = Database::connect(&url).await.unwrap();
        database.migrate("shop", TABLES).await.unwrap();
        File::create(folder.path().join("accepted")).unwrap();
        Self { url, database, folder, rng: StdRng::seed_from_u64(seed), starts: 0 }
    }

    /// The node's ID is sometimes that of the killed process, and sometimes another.
    async fn start(&mut self, nats: Option<&NatsServer>, has_load: bool) -> TestProcess {
        self.starts += 1;
        let told = [
            self.url.clone(),
            nats.map(NatsServer::url).unwrap_or_default(),
            format!("n{}", self.rng.random_range(0..2)),
            self.folder.path().join("accepted").display().to_string(),
            (self.starts * MESSAGES_MAX).to_string(),
            if has_load { self.rng.random::<u64>().to_string() } else { String::new() },
        ];
        TestProcess::start("killed_without_nats::node_process", TOLD.into_iter().zip(told)).await
    }

    async fn kill_under_load(&mut self, times: usize) {
        for _ in 0..times {
            let enough = self.accepted().len() + self.rng.random_range(30..120);
            let node = self.start(None, true).await;
            eventually_within(PATIENCE, "messages are accepted", async || self.accepted().len() >= enough)
                .await;
            drop(node);
        }
    }

    /// A line that the kill has cut off does not count.
    fn accepted(&self) -> BTreeSet<Entry> {
        let text = fs::read_to_string(self.folder.path().join("accepted")).unwrap();
        let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.split_once(','));
        lines.map(|(kind, number)| (kind.to_owned(), number.parse().unwrap())).collect()
    }

    async fn entries(&self) -> Vec<Entry> {
        self.database.fetch_all(query("SELECT kind, number FROM entries ORDER BY place")).await.unwrap()
    }

    /// Waits for everything but the refunds.
    async fn all_handled(&self) {
        let mut wanted = self.accepted();
        wanted.retain(|(kind, _)| kind != "replay");
        eventually_within(PATIENCE, "the accepted messages are handled", async || {
            let entries = BTreeSet::from_iter(self.entries().await);
            let missing: Vec<_> = wanted.difference(&entries).cloned().collect();
            if missing.is_empty() { Ok(()) } else { Err(missing) }
        })
        .await;
    }

    /// Waits until NATS has a dead letter for each accepted refund, and then replays them.
    async fn replay_refunds(&self, nats: &NatsServer) {
        let transport = nats::Transport::connect(nats.url()).await.unwrap();
        let (letters, all) = (transport.dead_letters_of("convoke").unwrap(), DeadLetterFilter::all());
        let mut refunds = self.accepted();
        refunds.retain(|(kind, _)| kind == "replay");
        let soon = || Instant::now() + PATIENCE;
        let list = async || letters.list(&all, 0, DEAD_LETTER_PAGE_MAX, soon()).await.unwrap().letters;
        eventually_within(PATIENCE, "each refund is a dead letter", async || {
            let ids: BTreeSet<_> =
                list().await.iter().map(|dead| dead.letter.message.envelope.id()).collect();
            if ids.len() >= refunds.len() { Ok(()) } else { Err((ids.len(), refunds.len())) }
        })
        .await;
        self.database.execute(query("INSERT INTO repairs VALUES (1)")).await.unwrap();
        // A refund that was stored but not confirmed counts above, so an accepted one may still be on its way.
        eventually_within(PATIENCE, "each refund is replayed", async || {
            for dead in list().await {
                assert_eq!(dead.letter.handler, "refund", "{dead:?}");
                letters.replay(dead.number, soon()).await.unwrap();
            }
            refunds.is_subset(&BTreeSet::from_iter(self.entries().await))
        })
        .await;
    }

    async fn check_once_and_in_order(&self) {
        let (entries, mut seen) = (self.entries().await, BTreeSet::new());
        let repeated: Vec<_> = entries.iter().filter(|entry| !seen.insert(*entry)).collect();
        assert!(repeated.is_empty(), "these committed twice: {repeated:?}");
        for key in 0..PRODUCERS {
            let of_key = entries.iter().filter(|(kind, number)| kind == "event" && number % PRODUCERS == key);
            let numbers: Vec<_> = of_key.map(|(_, number)| number).collect();
            assert!(numbers.is_sorted(), "the events of key {key} are out of order: {numbers:?}");
        }
        let kinds: BTreeSet<_> = entries.iter().map(|(kind, _)| kind).collect();
        assert_eq!(kinds.len(), 7, "the load lacks a kind of message: {kinds:?}");
        println!("{} transactions committed once, over {} starts", entries.len(), self.starts);
    }
}

async fn kill_and_move(is_postgres: bool) {
    let (seeds, kills) = if is_soak() { (0..6, 12) } else { (0..1, 2) };
    for seed in
        env::var("CONVOKE_SEED").map_or(seeds, |seed| seed.parse().map(|seed| seed..seed + 1).unwrap())
    {
        println!("replay this run with CONVOKE_SEED={seed}");
        let Some(nats) = NatsServer::start_or_skip("kills without NATS").await else { return };
        let mut postgres = None;
        if is_postgres {
            let server = PostgresServer::builder().option("fsync", "off");
            let Some(server) = server.start_or_skip("kills without NATS").await else { return };
            postgres = Some(server);
        }
        let mut shop = Shop::open(postgres.as_ref(), seed).await;

        shop.kill_under_load(kills).await;
        let node = shop.start(None, false).await;
        shop.all_handled().await;
        drop(node);

        shop.kill_under_load(kills).await;
        drop(shop.start(Some(&nats), false).await); // it may still be moving messages
        let _node = shop.start(Some(&nats), false).await;
        shop.all_handled().await;
        shop.replay_refunds(&nats).await;
        shop.check_once_and_in_order().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_sqlite_each_accepted_message_commits_once_across_kills_and_a_move_to_nats() {
    kill_and_move(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_postgres_each_accepted_message_commits_once_across_kills_and_a_move_to_nats() {
    kill_and_move(true).await;
}
