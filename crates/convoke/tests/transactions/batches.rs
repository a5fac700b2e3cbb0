//! Handlers that take a slice of events, in projections and in groups.
use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

use convoke::{
    App, BatchContext, Caller, Event, Failure, Handled, Mediator, Node, State,
    behavior::{Behavior, Delivered, Delivery, Next, Timeout},
    dead_letter::DeadLetterFilter,
    handler, handlers, nats,
    sql::{
        AnyTx, Database, Migration,
        sqlx::{AssertSqlSafe, query},
    },
};
use convoke_testing::{
    eventually_within,
    proxy::{CountingProxy, RoundTrip},
    servers::{NatsServer, PostgresServer},
};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::ledger::PATIENCE;

const ACCOUNTS: i64 = 128;
const BACKLOG: i64 = 8 * ACCOUNTS;
const TENANTS: [&str; 2] = ["acme", "globex"];

/// A negative amount fails its insert.
const TABLES: Migration = Migration::new(
    "moves",
    "CREATE TABLE moves (turn BIGINT, tenant TEXT, number BIGINT, amount BIGINT CHECK (amount >= 0))",
);
/// With these, an amount above 1 fails the commit.
const DEFERRED: Migration = Migration::new(
    "deferred",
    "DROP TABLE moves; CREATE TABLE amounts (amount BIGINT PRIMARY KEY); INSERT INTO amounts VALUES (1);
     CREATE TABLE moves (
        turn BIGINT, tenant TEXT, number BIGINT,
        amount BIGINT CHECK (amount >= 0) REFERENCES amounts DEFERRABLE INITIALLY DEFERRED
     )",
);

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "batches.moved.v1", key = account)]
struct Moved {
    account: i64,
    number: i64,
    amount: i64,
}

fn tenant_of(number: i64) -> &'static str {
    TENANTS[usize::from(number % 2 == 1)]
}

/// Each tenant has two callers, who take turns in runs of four events.
fn caller_of(number: i64) -> Caller {
    Caller::new(format!("user-{}", number / 8 % 2)).with_tenant(tenant_of(number))
}

/// Inserts a row for each event, with one statement.
async fn insert(events: &[Moved], cx: &BatchContext, mut tx: AnyTx) -> Handled {
    static TURNS: AtomicI64 = AtomicI64::new(0);
    let tenant = cx.tenant()?;
    assert!(cx.callers().eq(events.iter().map(|event| Some(caller_of(event.number)))));
    let row = |Moved { number, amount, .. }: &Moved| {
        format!("({}, '{tenant}', {number}, {amount})", TURNS.fetch_add(1, Ordering::Relaxed))
    };
    let rows = Vec::from_iter(events.iter().map(row)).join(", ");
    tx.execute(query(AssertSqlSafe(format!("INSERT INTO moves VALUES {rows}")))).await?;
    Ok(())
}

#[handler(projection = "moves.v1")]
async fn project(events: &[Moved], cx: &BatchContext, tx: AnyTx) -> Handled {
    insert(events, cx, tx).await
}

#[handler(group = "moves", attempts = 1)]
async fn book(events: &[Moved], cx: &BatchContext, tx: AnyTx) -> Handled {
    insert(events, cx, tx).await
}

/// A service with tenants, and a proxy before its database if that is Postgres.
struct Bank {
    database: Database,
    servers: Option<(NatsServer, PostgresServer, CountingProxy)>,
    _directory: tempfile::TempDir,
}

impl Bank {
    async fn on_postgres(test: &str) -> Option<Self> {
        let postgres = PostgresServer::builder().option("fsync", "off").start_or_skip(test).await?;
        let proxy = CountingProxy::to_port(postgres.port()).unwrap();
        Some(Self::open(Some((NatsServer::start_or_skip(test).await?, postgres, proxy))).await)
    }

    async fn open(servers: Option<(NatsServer, PostgresServer, CountingProxy)>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = format!("sqlite://{}", directory.path().join("bank.db").display());
        let database = Database::connect(&servers.as_ref().map_or(file, |all| all.2.url())).await.unwrap();
        database.migrate("bank", &[TABLES]).await.unwrap();
        Self { database, servers, _directory: directory }
    }

    async fn start(&self, app: App) -> Node {
        let mut app = self.database.add_to(app.node("n1").tenant("tenant"));
        if let Some((server, ..)) = &self.servers {
            app = app.transport(nats::Transport::connect(server.url()).await.unwrap());
        }
        let node = app.start().await.unwrap();
        node.ready(PATIENCE).await.unwrap();
        node
    }

    /// Publishes the events while the service is down, and starts it again.
    async fn start_behind(&self, app: impl Fn() -> App, events: i64, amount: fn(i64) -> i64) -> Node {
        let node = self.start(app()).await;
        let Some((server, _, proxy)) = &self.servers else {
            publish(&node.mediator(), 0..events, amount).await;
            return node;
        };
        node.stop().await;
        let publisher = App::new("publisher").node("publisher").tenant("tenant").discover_in(&[]);
        let transport = nats::Transport::connect(server.url()).await.unwrap();
        let publisher = publisher.transport(transport).start().await.unwrap();
        publish(&publisher.mediator(), 0..events, amount).await;
        publisher.stop().await;
        proxy.take();
        self.start(app()).await
    }

    /// Waits for these rows. Each must be there once, with its tenant, and behind the earlier ones of its account.
    async fn has(&self, numbers: impl IntoIterator<Item = i64>) {
        let mut expected = Vec::from_iter(numbers.into_iter().map(|n| (tenant_of(n).to_owned(), n)));
        expected.sort_by_key(|(_, number)| number % ACCOUNTS);
        eventually_within(PATIENCE, "each event has a row", async || {
            let count = self.count("SELECT count(*) FROM moves").await;
            if count >= expected.len().try_into().unwrap() { Ok(()) } else { Err(count) }
        })
        .await;
        let select = query("SELECT tenant, number FROM moves ORDER BY number % $1, turn").bind(ACCOUNTS);
        assert_eq!(self.database.fetch_all::<(String, i64)>(select).await.unwrap(), expected);
    }

    async fn count(&self, sql: &'static str) -> i64 {
        self.database.fetch_one::<(i64,)>(query(sql)).await.unwrap().0
    }

    /// The round trips from the first insert to the last, without the test's own, the sweeps and the pings that nobody awaits.
    fn round_trips(&self) -> i64 {
        let trips = self.servers.as_ref().unwrap().2.take();
        let is_insert = |trip: &RoundTrip| trip.contains("INSERT INTO moves");
        let trips =
            &trips[trips.iter().position(is_insert).unwrap()..=trips.iter().rposition(is_insert).unwrap()];
        let is_idle = |trip: &&RoundTrip| {
            **trip == RoundTrip::Release || trip.contains("FROM moves") || trip.contains("convoke_slots")
        };
        trips.iter().filter(|trip| !is_idle(trip)).count().try_into().unwrap()
    }
}

/// Publishes one round after the other, so that each account's numbers rise.
async fn publish(mediator: &Mediator, numbers: Range<i64>, amount: fn(i64) -> i64) {
    for round in Vec::from_iter(numbers).chunks(ACCOUNTS.try_into().unwrap()) {
        let published = round.iter().map(|&number| async move {
            let event = Moved { account: number % ACCOUNTS, number, amount: amount(number) };
            mediator.with_caller(caller_of(number)).publish(event).timeout(PATIENCE).await.unwrap();
        });
        join_all(published).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_projection_applies_ten_events_per_round_trip_although_tenants_and_callers_alternate() {
    let Some(bank) = Bank::on_postgres("projection of batches").await else { return };
    let node = bank.start_behind(|| App::new("bank").function(project), 2 * BACKLOG, |_| 1).await;
    bank.has(0..2 * BACKLOG).await;
    let round_trips = bank.round_trips();
    assert!(10 * round_trips <= 2 * BACKLOG, "{round_trips} round trips");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_with_a_transaction_needs_at_most_one_round_trip_per_event() {
    let Some(bank) = Bank::on_postgres("group of batches").await else { return };
    let node = bank.start_behind(|| App::new("bank").function(book), BACKLOG, |_| 1).await;
    bank.has(0..BACKLOG).await;
    let round_trips = bank.round_trips();
    assert!(round_trips <= BACKLOG, "{round_trips} round trips");
    assert_eq!(
        bank.count("SELECT count(*) FROM convoke_claims WHERE state = 0 AND scope LIKE '%:book'").await,
        0
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_projection_stops_at_the_bad_event_of_a_batch_and_skips_only_that() {
    let bank = Bank::open(None).await;
    let node = bank.start(App::new("bank").keeps::<Moved>().discover_in(&[])).await;
    for number in 0..20 {
        publish(&node.mediator(), number..number + 1, |number| if number == 11 { -1 } else { 1 }).await;
    }
    node.stop().await;
    let node = bank.start(App::new("bank").keeps::<Moved>().function(project)).await;
    bank.has(0..11).await;
    let projections = node.mediator().projections().unwrap();
    eventually_within(PATIENCE, "the event is skipped", async || {
        projections.skip("moves.v1").await.unwrap().is_some()
    })
    .await;
    bank.has((0..20).filter(|number| *number != 11)).await;
    node.stop().await;
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "batches.noted.v1", key = account)]
struct Noted {
    account: i64,
}

#[handler(projection = "slow.v1")]
async fn project_notes(_: &[Noted]) -> Handled {
    Ok(())
}

/// Outlasts the time of a transaction on SQLite, and notes how many rows were committed before it.
#[handler(projection = "slow.v1")]
async fn project_slowly(_: &[Moved], mut tx: AnyTx, State(database): State<Database>) -> Handled {
    sleep(Duration::from_millis(25)).await;
    let (committed,): (i64,) = database.fetch_one(query("SELECT count(*) FROM moves")).await?;
    tx.execute(query("INSERT INTO moves (turn) VALUES ($1)").bind(committed)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_projection_without_tenants_commits_between_slow_calls() {
    let bank = Bank::open(None).await;
    let app = || bank.database.add_to(App::new("bank").node("n1").keeps::<Moved>().keeps::<Noted>());
    let node = app().discover_in(&[]).start().await.unwrap();
    for account in 0..8 {
        node.mediator().publish(Moved { account, number: 0, amount: 1 }).await.unwrap();
        node.mediator().publish(Noted { account }).await.unwrap();
    }
    node.stop().await;
    let node = app().function(project_slowly).function(project_notes).start().await.unwrap();
    eventually_within(PATIENCE, "each event has a row", async || {
        bank.count("SELECT count(*) FROM moves").await == 8
    })
    .await;
    let transactions = bank.count("SELECT count(DISTINCT turn) FROM moves").await;
    assert!(transactions >= 4, "{transactions} transactions");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_dead_letters_only_the_events_that_fail_a_batch_or_its_commit() {
    let amount = |number| match number {
        40 => -1,
        201 => 2,
        _ => 1,
    };
    for bank in Bank::on_postgres("bad events in batches").await.into_iter().chain([Bank::open(None).await]) {
        bank.database.migrate("bank", &[TABLES, DEFERRED]).await.unwrap();
        let node = bank.start_behind(|| App::new("bank").function(book), 2 * ACCOUNTS, amount).await;
        bank.has((0..2 * ACCOUNTS).filter(|number| amount(*number) == 1)).await;
        let letters = node.dead_letters().unwrap();
        eventually_within(PATIENCE, "both events are dead letters", async || {
            let page =
                letters.list(&DeadLetterFilter::all(), 0, 10, Instant::now() + PATIENCE).await.unwrap();
            if page.letters.len() == 2 { Ok(()) } else { Err(page.letters.len()) }
        })
        .await;
        node.stop().await;
    }
}

/// Takes away the claim of the last event in its first real batch, as another node would after a stall.
#[handler(group = "moves")]
async fn lose_a_claim(
    events: &[Moved],
    cx: &BatchContext,
    tx: AnyTx,
    State(database): State<Database>,
    State(is_lost): State<Arc<AtomicBool>>,
) -> Handled {
    if events.len() > 2 && !is_lost.swap(true, Ordering::Relaxed) {
        let take = query("UPDATE convoke_claims SET fence = fence + 1, lease_until = 0 WHERE key = $1");
        assert_eq!(database.execute(take.bind(cx.ids().last().unwrap().to_string())).await?, 1);
    }
    insert(events, cx, tx).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_commits_nothing_if_one_of_its_events_has_lost_its_claim() {
    let Some(bank) = Bank::on_postgres("lost claim in a batch").await else { return };
    let is_lost = Arc::new(AtomicBool::new(false));
    let app = || App::new("bank").state(is_lost.clone()).function(lose_a_claim);
    let node = bank.start_behind(app, 2 * ACCOUNTS, |_| 1).await;
    bank.has(0..2 * ACCOUNTS).await;
    assert!(is_lost.load(Ordering::Relaxed));
    node.stop().await;
}

#[handler(projection = "moves.v1")]
async fn project_as_caller(events: &[Moved], cx: &BatchContext, mut tx: AnyTx) -> Handled {
    let (caller,): (String,) = tx.fetch_one(query("SELECT current_setting('convoke.caller')")).await?;
    let offset = |event: &Moved| if caller_of(event.number).id() == caller { 0 } else { 16 };
    // A fault would only split the batch, so a wrong caller leaves a wrong row.
    let moved = |event: &Moved| Moved { number: event.number + offset(event), ..event.clone() };
    insert(&Vec::from_iter(events.iter().map(moved)), cx, tx).await
}

#[tokio::test(flavor = "multi_thread")]
async fn with_row_security_a_batch_has_one_caller() {
    let Some(bank) = Bank::on_postgres("row security in batches").await else { return };
    let policy = "CREATE POLICY own ON moves USING (tenant = current_setting('convoke.tenant', true))";
    bank.database.execute(query(policy)).await.unwrap();
    let app = || App::new("bank").row_security().function(project_as_caller);
    let node = bank.start_behind(app, 32, |_| 1).await;
    bank.has(0..32).await;
    assert!(
        bank.count("SELECT count(DISTINCT xmin::text) FROM moves").await < 32,
        "events share transactions"
    );
    node.stop().await;
}

/// Needs 10 ms for each event, and lists its finished batches.
struct SlowIndex(watch::Sender<Vec<Vec<i64>>>);

#[handlers]
impl SlowIndex {
    #[handler(group = "index", timeout = "1s")]
    async fn index(&self, events: &[Moved]) -> Handled {
        sleep(Duration::from_millis(10) * events.len().try_into().unwrap()).await;
        self.0.send_modify(|batches| batches.push(events.iter().map(|event| event.number).collect()));
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_never_waits_to_fill_and_shrinks_to_fit_its_timeout() {
    let (batches, mut seen) = watch::channel(Vec::new());
    let node = App::new("search").service(SlowIndex(batches)).start().await.unwrap();
    let (mediator, began) = (node.mediator(), Instant::now());
    let moved = |number| Moved { account: number % ACCOUNTS, number, amount: 1 };
    mediator.publish(moved(0)).await.unwrap();
    seen.changed().await.unwrap();
    assert!(began.elapsed() < Duration::from_millis(20), "{:?}", began.elapsed());

    for number in 1..BACKLOG {
        mediator.publish(moved(number)).await.unwrap();
    }
    let has_all = |batches: &Vec<Vec<i64>>| batches.concat().len() >= BACKLOG.try_into().unwrap();
    let batches = seen.wait_for(has_all).await.unwrap().clone();
    let (mut numbers, mut expected) = (batches.concat(), Vec::from_iter(0..BACKLOG));
    numbers.sort_by_key(|number| number % ACCOUNTS);
    expected.sort_by_key(|number| number % ACCOUNTS);
    assert_eq!(numbers, expected);
    assert!(batches.len() < 256, "only the batch that timed out is split: {} calls", batches.len());
    node.stop().await;
}

/// Needs 300 ms for each call, and counts the events.
struct BulkIndex(watch::Sender<usize>);

#[handlers]
impl BulkIndex {
    #[handler(group = "bulk-index", concurrency = 1)]
    async fn index(&self, events: &[Moved]) -> Handled {
        sleep(Duration::from_millis(300)).await;
        self.0.send_modify(|count| *count += events.len());
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn events_that_wait_for_a_handlers_concurrency_form_one_batch() {
    let (count, mut seen) = watch::channel(0);
    let node = App::new("search").service(BulkIndex(count)).start().await.unwrap();
    for number in 0..200 {
        node.mediator().publish(Moved { account: number, number, amount: 1 }).await.unwrap();
        sleep(Duration::from_millis(20)).await;
    }
    let published = Instant::now();
    seen.wait_for(|count| *count == 200).await.unwrap();
    assert!(published.elapsed() < Duration::from_secs(1), "it is {:?} behind", published.elapsed());
    node.stop().await;
}

const PAUSE: Duration = Duration::from_secs(20);

/// Refuses some batches of several events, and records the time and the size of each call from the first of them on.
struct ThrottledIndex {
    refusal: fn() -> Handled,
    refusals: usize,
    calls: watch::Sender<Vec<(Instant, usize)>>,
}

#[handlers]
impl ThrottledIndex {
    #[handler(group = "throttled-index")]
    async fn index(&self, events: &[Moved]) -> Handled {
        let earlier = self.calls.borrow().iter().filter(|(_, size)| *size > 1).count();
        if earlier > 0 || events.len() > 1 {
            self.calls.send_modify(|calls| calls.push((Instant::now(), events.len())));
        }
        sleep(Duration::from_millis(50)).await;
        if events.len() > 1 && earlier < self.refusals { (self.refusal)() } else { Ok(()) }
    }
}

/// Returns the sizes of the calls that follow the refused batch, until all of its events are handled.
async fn calls_after(refusal: fn() -> Handled, refusals: usize) -> Vec<usize> {
    let (calls, seen) = watch::channel(Vec::new());
    let node = App::new("search").service(ThrottledIndex { refusal, refusals, calls }).start().await.unwrap();
    for number in 0..16 {
        node.mediator().publish(Moved { account: number, number, amount: 1 }).await.unwrap();
    }
    sleep(10 * PAUSE).await;
    node.stop().await;
    let calls = seen.borrow();
    assert!(calls[1].0 - calls[0].0 >= PAUSE, "it was called again too early: {calls:?}");
    calls[1..].iter().map(|(_, size)| *size).collect()
}

#[tokio::test(start_paused = true)]
async fn a_postponed_batch_waits_and_stays_a_batch_for_a_minute() {
    let later = || Err(Failure::later(PAUSE));
    assert_eq!(calls_after(later, 1).await, [1, 14]);
    let sizes = calls_after(later, usize::MAX).await;
    assert_eq!(sizes.iter().filter(|size| **size == 1).count(), 15, "{sizes:?}");
    assert_eq!(sizes.iter().filter(|size| **size > 1).count(), 2, "{sizes:?}");
}

#[tokio::test(start_paused = true)]
async fn the_events_of_a_failed_batch_wait_as_long_as_its_handler_asks() {
    assert_eq!(calls_after(|| Err(Failure::retry_after(PAUSE, "too many requests")), 1).await, [1; 15]);
}

struct Audit;

impl Behavior for Audit {
    async fn around(&self, delivery: Delivery, next: Next<'_>) -> Delivered {
        next.run(delivery).await
    }
}

#[handler(projection = "moves.v1")]
async fn project_one(_: Moved) -> Handled {
    Ok(())
}

#[tokio::test]
async fn the_build_rejects_a_behaviour_or_a_neighbour_that_must_see_each_event() {
    let app = App::new("bank").behavior(Timeout::after(PATIENCE)).behavior(Audit);
    let app = Bank::open(None).await.database.add_to(app.function(project).function(project_one));
    let error = app.build().unwrap_err();
    let [behaviour, neighbour] = error.problems() else { panic!("{error}") };
    assert!(behaviour.contains("Audit` would see only the first event"), "{behaviour}");
    assert!(neighbour.contains("`project_one`") && neighbour.contains("the same form"), "{neighbour}");
}
