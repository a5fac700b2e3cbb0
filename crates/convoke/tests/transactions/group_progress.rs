//! A group's claims expire after `retention`. Its record of progress outlasts them, and reveals a restored store.
//!
//! `CONVOKE_SOAK=1` asks for the long form of the test that measures the store.
use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, UNIX_EPOCH},
};

use convoke::{
    App, Config, Event, Failure, Handled, Node, State, handler, nats,
    sql::{
        Tx,
        sqlx::{self, Postgres},
    },
};
use convoke_testing::{eventually_within, servers::NatsServer};
use futures_util::{FutureExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, interval, sleep},
};

use crate::ledger::{EVENTS, Ledger, PATIENCE, Posted, enter, gaps, in_group, reports, saves_end, start};

const BACK_UP: &str =
    "CREATE TABLE old_entries AS TABLE entries; CREATE TABLE old_claims AS TABLE convoke_claims;
    CREATE TABLE old_checkpoints AS TABLE convoke_checkpoints";
const RESTORE: &str =
    "TRUNCATE entries, convoke_claims, convoke_checkpoints; INSERT INTO entries TABLE old_entries;
    INSERT INTO convoke_claims TABLE old_claims; INSERT INTO convoke_checkpoints TABLE old_checkpoints";
const RESTORED: &str = "group books: the store was restored";

/// It has no key, so the members share one consumer for it.
#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "ledger.progress-counted.v1")]
struct Counted {
    number: i64,
}

#[handler(group = "books")]
async fn count(event: Counted, tx: Tx<Postgres>) -> Handled {
    enter(tx, "unkeyed", event.number).await
}

#[handler(group = "books")]
async fn mirror(event: Posted, tx: Tx<Postgres>) -> Handled {
    enter(tx, "mirror", 1000 + event.number).await
}

fn books() -> App {
    App::new("ledger").function(in_group).function(count)
}

/// Publishes events with and without a key, and waits until all events so far are handled once.
async fn handle(ledger: &Ledger, numbers: Range<i64>) {
    ledger.post(numbers.clone()).await;
    for number in numbers.clone() {
        ledger.mediator().publish(Counted { number }).await.unwrap();
    }
    ledger.has_each_once("group", 0..numbers.end).await;
    ledger.has_each_once("unkeyed", 0..numbers.end).await;
}

async fn open(test: &str) -> Option<Ledger> {
    let mut ledger = Ledger::open(test).await?;
    ledger.config.retention = Duration::from_secs(1);
    Some(ledger)
}

/// Also removes the claims that a handler committed while its node stopped, which last longer.
async fn expire_claims(ledger: &Ledger) {
    sleep(ledger.config.retention).await; // the passing of the retention is what is tested
    ledger.run("DELETE FROM convoke_claims").await;
}

async fn rewind(ledger: &Ledger) {
    let transport = nats::Transport::connect(ledger.nats.url()).await.unwrap();
    transport.reach(PATIENCE).await.unwrap();
    transport.client_of("convoke").unwrap().groups().rewind("ledger", "books", UNIX_EPOCH).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_does_the_lost_work_again_after_its_store_is_restored_and_says_so() {
    let Some(ledger) = open("group restored").await else { return };
    let node = ledger.start(books()).await;
    handle(&ledger, 0..5).await;
    ledger.stop_once_saved(node).await;
    ledger.run(BACK_UP).await;
    let node = ledger.start(books()).await;
    handle(&ledger, 5..20).await;
    assert_eq!(gaps(&node).await, "");
    ledger.stop_once_saved(node).await;
    ledger.run(RESTORE).await;
    expire_claims(&ledger).await;
    let node = ledger.start(books()).await;
    reports(&node, RESTORED).await;
    handle(&ledger, 20..25).await;
    ledger.stop_once_saved(node).await;
    let node = ledger.start(books()).await;
    handle(&ledger, 25..30).await;
    assert_eq!(gaps(&node).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn running_members_do_the_lost_work_again_after_their_store_is_restored() {
    let Some(ledger) = Ledger::open("group restored under its members").await else { return };
    let first = ledger.start(books()).await;
    handle(&ledger, 0..5).await;
    first.stop().await;
    ledger.run(BACK_UP).await;
    let first = ledger.start(books()).await;
    let second = start(books().node("n2"), ledger.nats_config.clone(), &ledger.pool).await;
    handle(&ledger, 5..20).await;
    ledger.run(RESTORE).await;
    eventually_within(PATIENCE, RESTORED, async || {
        (gaps(&first).await + &gaps(&second).await).contains(RESTORED)
    })
    .await;
    handle(&ledger, 20..25).await;
    first.stop().await;
    handle(&ledger, 25..30).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_lost_its_consumers_repeats_no_event_whose_claim_has_expired() {
    let Some(ledger) = open("group consumers gone").await else { return };
    let node = ledger.start(books()).await;
    handle(&ledger, 0..20).await;
    ledger.stop_once_saved(node).await;
    expire_claims(&ledger).await;
    let stream = ledger.jetstream().await.get_stream(EVENTS).await.unwrap();
    for name in stream.consumer_names().try_collect::<Vec<_>>().await.unwrap() {
        stream.delete_consumer(&name).await.unwrap();
    }
    let _node = ledger.start(books()).await;
    handle(&ledger, 20..40).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_does_not_repeat_an_event_that_another_handler_finishes_after_its_claim_has_expired() {
    let Some(ledger) = open("one of two handlers").await else { return };
    let node = ledger.start(books().function(mirror)).await;
    ledger.run("INSERT INTO held VALUES (1000)").await;
    ledger.post(0..40).await;
    ledger.counts("SELECT count(*) FROM entries", 79).await;
    ledger.stop_once_saved(node).await;
    ledger.run("DELETE FROM held").await;
    expire_claims(&ledger).await;
    let _node = ledger.start(books().function(mirror)).await;
    ledger.has_each_once("mirror", 1000..1040).await;
    ledger.has_each_once("group", 0..40).await;
}

#[handler(group = "books")]
async fn picky(event: Posted, State(is_fixed): State<watch::Receiver<bool>>, tx: Tx<Postgres>) -> Handled {
    if event.number == 3 && !*is_fixed.borrow() {
        return Err(Failure::poison("it is not fixed yet"));
    }
    enter(tx, "picky", event.number).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewind_beyond_the_retention_runs_only_dead_letters_and_new_handlers() {
    let Some(ledger) = open("rewind beyond the retention").await else { return };
    let (fix, is_fixed) = watch::channel(false);
    let app = || books().state(is_fixed.clone()).function(picky);
    let node = ledger.start(app()).await;
    handle(&ledger, 0..20).await;
    ledger.stop_once_saved(node).await;
    expire_claims(&ledger).await;
    fix.send_replace(true);
    let _node = ledger.start(app().function(mirror)).await;
    rewind(&ledger).await;
    ledger.has_each_once("mirror", 1000..1020).await;
    ledger.has_each_once("picky", 0..20).await;
    handle(&ledger, 20..25).await;
}

/// Counts the completed claims that outlast a short retention.
const LONG_CLAIMS: &str = "SELECT count(*) FROM convoke_claims
    WHERE state <> 0 AND keep_until > extract(epoch FROM now() + interval '1 hour') * 1000";

#[tokio::test(flavor = "multi_thread")]
async fn the_claim_of_a_dead_letter_that_a_rewind_has_handled_lasts_for_its_replay() {
    let Some(ledger) = open("dead letter handled by a rewind").await else { return };
    let (fix, is_fixed) = watch::channel(false);
    let app = || App::new("ledger").state(is_fixed.clone()).function(picky);
    let node = ledger.start(app()).await;
    ledger.post(0..5).await;
    ledger.has_each_once("picky", [0, 1, 2, 4]).await;
    ledger.stop_once_saved(node).await;
    expire_claims(&ledger).await;
    fix.send_replace(true);
    rewind(&ledger).await;
    let _node = ledger.start(app()).await;
    ledger.has_each_once("picky", 0..5).await;
    ledger.counts(LONG_CLAIMS, 1).await;
}

#[handler(group = "books")]
async fn recount(event: Counted, tx: Tx<Postgres>) -> Handled {
    enter(tx, "recount", event.number).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_claims_of_an_unkeyed_event_with_two_handlers_last_for_a_replay() {
    let Some(ledger) = open("unkeyed with two handlers").await else { return };
    let _node = ledger.start(books().function(recount)).await;
    ledger.mediator().publish(Counted { number: 0 }).timeout(PATIENCE).await.unwrap();
    ledger.counts(LONG_CLAIMS, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewind_repeats_recent_work_whose_loss_the_group_has_not_noticed() {
    let Some(ledger) = Ledger::open("unnoticed loss").await else { return };
    let node = ledger.start(books()).await;
    handle(&ledger, 0..5).await;
    node.stop().await;
    ledger.run("TRUNCATE entries, convoke_claims").await;
    ledger.run("DELETE FROM convoke_checkpoints WHERE scope LIKE '%:books:progress:%'").await;
    rewind(&ledger).await;
    let _node = ledger.start(books()).await;
    handle(&ledger, 5..10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewind_repeats_no_recent_event_whose_claim_is_gone() {
    let Some(ledger) = Ledger::open("evicted claims").await else { return };
    let node = ledger.start(books()).await;
    handle(&ledger, 0..5).await;
    ledger.stop_once_saved(node).await;
    ledger.run("DELETE FROM convoke_claims").await;
    rewind(&ledger).await;
    let _node = ledger.start(books()).await;
    handle(&ledger, 5..10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_does_lost_work_again_although_it_could_not_save_its_progress_since_the_backup() {
    const REJECT_SAVES: &str = "ALTER TABLE convoke_checkpoints ADD CONSTRAINT unsaved CHECK (scope NOT LIKE '%:progress:%') NOT VALID";
    let Some(mut ledger) = Ledger::open("failed saves").await else { return };
    ledger.config.leave_timeout = Duration::from_secs(5);
    let node = ledger.start(books()).await;
    handle(&ledger, 0..5).await;
    ledger.run(REJECT_SAVES).await;
    ledger.run(BACK_UP).await;
    ledger.post(0..5).await; // the same keys, whose ranges are known to have a record
    ledger.counts("SELECT count(*) FROM entries WHERE who = 'group'", 10).await;
    ledger.settled().await;
    node.stop().await;
    ledger.run("ALTER TABLE convoke_checkpoints DROP CONSTRAINT unsaved").await;
    ledger.run(RESTORE).await;
    let _node = ledger.start(books()).await;
    ledger.counts("SELECT count(*) FROM entries WHERE who = 'group'", 10).await;
    ledger.has_each_once("group", (0..10).map(|row| row / 2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_names_a_consumer_that_cannot_load_its_progress() {
    let Some(ledger) = Ledger::open("locked progress").await else { return };
    let node = ledger.start(books()).await;
    handle(&ledger, 0..5).await;
    let shows = async |is_shown: bool| {
        eventually_within(PATIENCE, "health follows the consumers", async || {
            node.health().await.to_string().contains("failed to load its progress") == is_shown
        })
        .await;
    };
    let mut lock = ledger.pool.begin().await.unwrap();
    sqlx::raw_sql("LOCK convoke_checkpoints").execute(&mut *lock).await.unwrap();
    rewind(&ledger).await; // so that the consumers attach again
    shows(true).await;
    lock.rollback().await.unwrap();
    shows(false).await;
    handle(&ledger, 5..10).await;
}

/// How often each handler has completed each number. While `holds` is set, the first event does not complete.
#[derive(Default)]
struct Tally {
    runs: BTreeMap<(&'static str, i64), u32>,
    holds: bool,
}

#[handler(group = "keyed")]
async fn tally_keyed(event: Posted, State(tally): State<watch::Sender<Tally>>) -> Handled {
    tally.subscribe().wait_for(|tally| event.number > 0 || !tally.holds).await.map(drop).unwrap();
    tally.send_modify(|tally| *tally.runs.entry(("keyed", event.number)).or_default() += 1);
    Ok(())
}

#[handler(group = "unkeyed")]
async fn tally_unkeyed(event: Counted, State(tally): State<watch::Sender<Tally>>) -> Handled {
    tally.send_modify(|tally| *tally.runs.entry(("unkeyed", event.number)).or_default() += 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_of_busy_groups_levels_off_and_a_long_downtime_repeats_nothing() {
    let Some(server) = NatsServer::start_or_skip("groups level off").await else { return };
    let is_long = std::env::var("CONVOKE_SOAK").is_ok_and(|value| value == "1");
    let (retention, per_second) =
        if is_long { (Duration::from_secs(20), 200) } else { (Duration::from_secs(1), 40) };
    let (bucket_bytes, tally) = (8 << 20, watch::Sender::new(Tally { holds: true, ..Tally::default() }));
    let start = async || -> Node {
        let mut config = Config::default();
        (config.retention, config.leave_timeout) = (retention, Duration::from_secs(3));
        config.handler_timeout = Duration::from_hours(1); // or the held event becomes a dead letter
        let transport = nats::Transport::connect(server.url()).await.unwrap();
        let stores =
            transport.stores_with(nats::StoresConfig::new("convoke").claims_bytes_max(bucket_bytes)).unwrap();
        let app = App::new("ledger").node("n1").config(config).state(tally.clone());
        let app = app.function(tally_keyed).function(tally_unkeyed).stores(stores).transport(transport);
        let node = app.start().await.unwrap();
        node.ready(PATIENCE).await.unwrap();
        node
    };
    let jetstream = nats::async_nats::jetstream::new(nats::async_nats::connect(server.url()).await.unwrap());
    let state = async |stream: &str| jetstream.get_stream(stream).await.unwrap().cached_info().state.clone();
    let size = async |stream: &str| state(stream).map(|state| (state.bytes, state.messages)).await;
    let has_runs = async |runs: i64| {
        eventually_within(PATIENCE, "the events are handled", async || {
            i64::try_from(tally.borrow().runs.len()).unwrap() == runs
        })
        .await;
    };

    let (node, began) = (start().await, Instant::now());
    let (mut ticks, mut levels) = (interval(Duration::from_secs(1) / per_second), Vec::new());
    let per_retention = i64::from(per_second) * i64::try_from(retention.as_secs()).unwrap();
    let events = 10 * per_retention;
    for number in 0..events {
        ticks.tick().await;
        node.mediator().publish(Posted { number }).timeout(PATIENCE).await.unwrap();
        node.mediator().publish(Counted { number }).timeout(PATIENCE).await.unwrap();
        if (number + 1) % per_retention == 0 {
            levels.push(size("KV_CONVOKE_CLAIMS").await);
        }
    }
    has_runs(2 * events - 1).await;
    let (bytes, claims) = *levels.iter().max().unwrap();
    let (progress_bytes, _) = size("KV_CONVOKE_INBOX").await;
    println!(
        "{} runs in {:.0?} with a retention of {retention:?}: {} bytes per claim, a level of {bytes} bytes in {claims} \
         claims, and {progress_bytes} bytes of progress records; (bytes, claims) after each retention: {levels:?}",
        2 * events,
        began.elapsed(),
        bytes / claims
    );
    // Claims that last would reach two for each number. The level is a tenth of that, plus the server's delay in expiring them.
    assert!(claims < u64::try_from(events).unwrap() * 3 / 2, "{levels:?}");
    assert!(progress_bytes < 32 << 10, "{progress_bytes}");
    saves_end(async || state("KV_CONVOKE_INBOX").await.last_sequence).await;
    node.stop().await;

    sleep(retention).await; // the passing of the retention is what is tested
    eventually_within(PATIENCE, "the claims have expired", async || size("KV_CONVOKE_CLAIMS").await.1 < 10)
        .await;
    tally.send_modify(|tally| tally.holds = false);
    let _node = start().await;
    has_runs(2 * events).await;
    let stream = jetstream.get_stream(EVENTS).await.unwrap();
    eventually_within(PATIENCE, "all events are acknowledged", async || {
        let consumers: Vec<_> = stream.consumers().try_collect().await.unwrap();
        consumers.iter().all(|info| info.num_pending == 0 && info.num_ack_pending == 0)
    })
    .await;
    assert_eq!(tally.borrow().runs.iter().find(|(_, runs)| **runs != 1), None);
}
