//! Starts, stops and kills processes with different handlers on one database. Replay a run with `CONVOKE_SEED=<seed>`.
use std::{collections::BTreeMap, env, time::Duration};

use convoke::{
    App, Command, Context, Event, GroupStart, Handled, OrFault as _, Outcome, handler, nats,
    sql::{AnyTx, Database, Migration, sqlx::query},
};
use convoke_conformance::is_soak;
use convoke_testing::{
    TestProcess, eventually_within,
    servers::{NatsServer, PostgresServer},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const PATIENCE: Duration = Duration::from_secs(90);
const TOLD: [&str; 4] = ["MIXED_DATABASE", "MIXED_NATS", "MIXED_NODE", "MIXED_ROLES"];
const READERS: [&str; 3] = ["mail", "audit", "totals"];
/// The most commands that one process sends.
const COMMANDS_MAX: i64 = 300;

/// An event is `owed` to the readers that had `started` when it committed.
const TABLES: &str =
    "CREATE TABLE counters (k BIGINT, n BIGINT); INSERT INTO counters VALUES (0, 0), (1, 0), (2, 0);
    CREATE TABLE started (reader TEXT); CREATE TABLE owed (reader TEXT, k BIGINT, n BIGINT);
    CREATE TABLE got (reader TEXT, k BIGINT, n BIGINT, place BIGINT)";

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "mixed.count.v1")]
struct Count(i64);

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "mixed.counted.v1", key = k)]
struct Counted {
    k: i64,
    n: i64,
}

#[handler]
async fn count(Count(k): Count, cx: &Context, mut tx: AnyTx) -> Outcome<Count> {
    let next = query("UPDATE counters SET n = n + 1 WHERE k = $1 RETURNING n").bind(k);
    let (n,): (i64,) = tx.fetch_one(next).await.or_fault()?;
    let owe = query("INSERT INTO owed SELECT DISTINCT reader, $1, $2 FROM started");
    tx.execute(owe.bind(k).bind(n)).await.or_fault()?;
    cx.publish(Counted { k, n });
    Ok(())
}

async fn note(reader: &str, Counted { k, n }: Counted, mut tx: AnyTx) -> Handled {
    let insert = query("INSERT INTO got VALUES ($1, $2, $3, (SELECT count(*) FROM got))");
    tx.execute(insert.bind(reader).bind(k).bind(n)).await.or_fault()?;
    Ok(())
}

#[handler(group = "mail")]
async fn mail(event: Counted, tx: AnyTx) -> Handled {
    note("mail", event, tx).await
}

#[handler(group = "audit")]
async fn audit(event: Counted, tx: AnyTx) -> Handled {
    note("audit", event, tx).await
}

#[handler(projection = "totals")]
async fn totals(event: Counted, tx: AnyTx) -> Handled {
    note("totals", event, tx).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the node of the tests below"]
async fn node_process() {
    let [url, nats, node, roles] = TOLD.map(|name| env::var(name).unwrap());
    let database = Database::connect(&url).await.unwrap();
    let mut app = database.add_to(App::new("mixed").edition(2027).node(node));
    for role in roles.split_whitespace() {
        app = match role {
            "mail" => app.function(mail).group_start("mail", GroupStart::Oldest),
            "audit" => app.function(audit).group_start("audit", GroupStart::Oldest),
            "totals" => app.function(totals),
            _ => app.function(count),
        };
    }
    let app =
        if nats.is_empty() { app } else { app.transport(nats::Transport::connect(nats).await.unwrap()) };
    let node = app.start().await.unwrap();
    node.ready(PATIENCE).await.unwrap();
    for reader in READERS.into_iter().filter(|reader| roles.contains(reader)) {
        database.execute(query("INSERT INTO started VALUES ($1)").bind(reader)).await.unwrap();
    }
    TestProcess::say_ready();
    let mediator = node.mediator();
    let load = tokio::spawn(async move {
        for number in (0..COMMANDS_MAX).filter(|_| roles.contains("web")) {
            let _ = mediator.send(Count(number % 3)).local().await; // `owed` shows which have committed
            sleep(Duration::from_millis(40)).await; // a pace, not a wait
        }
    });
    TestProcess::hung_up().await;
    load.abort();
    node.stop().await;
    std::process::exit(0);
}

async fn mix(url: &str, nats: &str) {
    let fallback = || if is_soak() { rand::random() } else { 1 };
    let seed = env::var("CONVOKE_SEED").map_or_else(|_| fallback(), |seed| seed.parse().unwrap());
    println!("replay this run with CONVOKE_SEED={seed}");
    let (mut rng, database) = (StdRng::seed_from_u64(seed), Database::connect(url).await.unwrap());
    database.migrate("mixed", &[Migration::new("tables", TABLES)]).await.unwrap();
    let start = async |node: &str, roles: &str| {
        TestProcess::start("mixed_processes::node_process", TOLD.into_iter().zip([url, nats, node, roles]))
            .await
    };
    let committed = async || {
        database.fetch_one::<(i64,)>(query("SELECT CAST(sum(n) AS BIGINT) FROM counters")).await.unwrap().0
    };
    let mut roles =
        ["mail", "audit totals", "", "web mail audit", "web totals"].repeat(if is_soak() { 8 } else { 1 });
    roles.shuffle(&mut rng);
    let mut running = Vec::new();
    for (round, roles) in roles.into_iter().enumerate() {
        running.push(start(&format!("mixed{round}"), roles).await);
        let enough = committed().await + rng.random_range(5..20);
        running.push(start(&format!("web{round}"), "web").await);
        eventually_within(PATIENCE, "events commit", async || committed().await >= enough).await;
        running.shuffle(&mut rng);
        for process in running.split_off(1) {
            if rng.random() { process.end().await } else { drop(process) }
        }
    }
    drop(running);
    let _all = start("last", &READERS.join(" ")).await;
    check(&database).await;
}

async fn check(database: &Database) {
    let rows =
        async |text: &'static str| database.fetch_all::<(String, i64, i64)>(query(text)).await.unwrap();
    eventually_within(PATIENCE, "each reader has its events", async || {
        let missing = rows("SELECT * FROM owed EXCEPT SELECT reader, k, n FROM got").await;
        if missing.is_empty() { Ok(()) } else { Err(missing) }
    })
    .await;
    let mut last = BTreeMap::new();
    for (reader, k, n) in rows("SELECT reader, k, n FROM got ORDER BY place").await {
        let before = last.insert((reader.clone(), k), n);
        assert!(before < Some(n), "{reader} got event {n} of key {k} after {before:?}");
    }
    assert!(READERS.iter().all(|reader| last.keys().any(|(one, _)| one == reader)), "{last:?}");
}

async fn postgres() -> Option<PostgresServer> {
    PostgresServer::builder().option("fsync", "off").start_or_skip("mixed processes").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_sqlite_each_reader_gets_every_event_since_its_first_start_once_and_in_order() {
    let folder = tempfile::tempdir().unwrap();
    mix(&format!("sqlite://{}/mixed.db", folder.path().display()), "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_postgres_each_reader_gets_every_event_since_its_first_start_once_and_in_order() {
    let Some(postgres) = postgres().await else { return };
    mix(&postgres.url(), "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_nats_each_reader_gets_every_event_since_its_first_start_once_and_in_order() {
    let Some((postgres, nats)) = postgres().await.zip(NatsServer::start_or_skip("mixed processes").await)
    else {
        return;
    };
    mix(&postgres.url(), &nats.url()).await;
}
