//! NATS or Postgres comes back with an older state, or a stream or consumer is created again.
use std::{
    path::Path,
    process::Command,
    time::{Duration, SystemTime},
};

use convoke::{App, Command as CommandMessage, Context, Event, Handled, Outcome, handler, nats};
use futures_util::TryStreamExt as _;
use serde::{Deserialize, Serialize};

use crate::{
    ledger::{EVENTS, Ledger, PATIENCE, Posted, Viewed, gaps, in_group, in_view, on_node, reports},
    snapshots::StreamSnapshot,
};

const BACK_UP: &str =
    "CREATE TABLE old_entries AS TABLE entries; CREATE TABLE old_claims AS TABLE convoke_claims;
    CREATE TABLE old_checkpoints AS TABLE convoke_checkpoints";
const RESTORE: &str =
    "TRUNCATE entries, convoke_claims, convoke_checkpoints; INSERT INTO entries TABLE old_entries;
    INSERT INTO convoke_claims TABLE old_claims; INSERT INTO convoke_checkpoints TABLE old_checkpoints";

async fn copy_while_stopped(ledger: &Ledger, from: &Path, to: &Path) {
    ledger.nats.stop().await.unwrap();
    std::fs::remove_dir_all(to).unwrap();
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
    ledger.nats.restart().await.unwrap();
}

async fn both_have_each_once(ledger: &Ledger, numbers: impl IntoIterator<Item = i64> + Clone) {
    ledger.has_each_once("node", numbers.clone()).await;
    ledger.has_each_once("group", numbers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_handles_new_events_after_nats_is_restored_from_a_backup() {
    let Some(ledger) = Ledger::open("nats restored").await else { return };
    let (node, backup) = (ledger.node().await, tempfile::tempdir().unwrap());
    ledger.post(0..5).await;
    both_have_each_once(&ledger, 0..5).await;
    copy_while_stopped(&ledger, &ledger.nats.data_dir(), backup.path()).await;
    ledger.post(5..15).await;
    both_have_each_once(&ledger, 0..15).await;
    node.stop().await;
    copy_while_stopped(&ledger, backup.path(), &ledger.nats.data_dir()).await;
    ledger.post(15..30).await; // beyond the old end, so that only the timestamps show the restore
    let node = ledger.node().await;
    both_have_each_once(&ledger, 0..30).await;
    reports(&node, "node handlers: the stream lost its events from 6 on").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_skips_no_event_of_a_new_stream_after_nats_was_restored_with_an_empty_one() {
    const SAVED: &str = "SELECT count(*) FROM convoke_checkpoints JOIN old_checkpoints AS old USING (scope)
        WHERE scope LIKE '%:progress:%' AND convoke_checkpoints.version = old.version";
    let Some(mut ledger) = Ledger::open("empty stream restored").await else { return };
    ledger.nats_config.group_ranges = Some(1);
    ledger.config.leave_timeout = Duration::from_secs(5);
    let (app, backup) = (|| App::new("ledger").function(in_group), tempfile::tempdir().unwrap());
    let node = ledger.start(app()).await;
    ledger.post(0..3).await;
    ledger.has_each_once("group", 0..3).await;
    ledger.jetstream().await.get_stream(EVENTS).await.unwrap().purge().await.unwrap();
    copy_while_stopped(&ledger, &ledger.nats.data_dir(), backup.path()).await;
    ledger.post(3..4).await;
    ledger.has_each_once("group", 0..4).await;
    node.stop().await;
    copy_while_stopped(&ledger, backup.path(), &ledger.nats.data_dir()).await;
    ledger.run(BACK_UP).await;
    let node = ledger.start(app()).await;
    ledger.counts(SAVED, 0).await;
    node.stop().await;

    ledger.jetstream().await.delete_stream(EVENTS).await.unwrap();
    ledger.post(4..8).await;
    let _node = ledger.start(app()).await;
    ledger.has_each_once("group", 0..8).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_with_a_busy_handler_and_a_view_follows_a_restore_of_nats() {
    let Some(ledger) = Ledger::open("nats restored under a node").await else { return };
    let (viewed, backup) = (Viewed::default(), tempfile::tempdir().unwrap());
    let node = ledger
        .start(
            App::new("ledger").state(viewed.clone()).function(on_node).function(in_group).function(in_view),
        )
        .await;
    ledger.post(0..5).await;
    both_have_each_once(&ledger, 0..5).await;
    copy_while_stopped(&ledger, &ledger.nats.data_dir(), backup.path()).await;
    ledger.run("INSERT INTO held VALUES (7)").await;
    ledger.post(5..10).await;
    ledger.counts("SELECT count(*) FROM entries", 18).await;
    let mut seen = viewed.subscribe();
    tokio::time::timeout(PATIENCE, seen.wait_for(|seen| seen.len() == 10)).await.unwrap().unwrap();
    copy_while_stopped(&ledger, backup.path(), &ledger.nats.data_dir()).await;
    ledger.post(10..20).await;
    ledger.counts("SELECT count(*) FROM entries", 38).await;
    ledger.run("DELETE FROM held").await;
    both_have_each_once(&ledger, 0..20).await;
    tokio::time::timeout(PATIENCE, seen.wait_for(|seen| seen.len() >= 20)).await.unwrap().unwrap();
    assert_eq!(*viewed.borrow(), Vec::from_iter(0..20));
    reports(&node, "views: the stream lost its events from 6 on").await;
}

/// Does what `nats stream backup`, `nats stream rm` and `nats stream restore` do.
async fn back_up_and_restore_stream(ledger: &Ledger) {
    let client = ledger.client().await;
    let snapshot = StreamSnapshot::take(&client, EVENTS).await;
    ledger.jetstream().await.delete_stream(EVENTS).await.unwrap();
    snapshot.restore(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_is_restored_from_a_snapshot_repeats_no_event() {
    let Some(ledger) = Ledger::open("stream restored").await else { return };
    let node = ledger.node().await;
    ledger.post(0..5).await;
    both_have_each_once(&ledger, 0..5).await;
    node.stop().await;
    back_up_and_restore_stream(&ledger).await;
    ledger.post(5..10).await;
    let node = ledger.node().await;
    both_have_each_once(&ledger, 0..10).await;
    assert_eq!(gaps(&node).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_consumer_or_stream_is_gone_resumes_from_its_checkpoint() {
    let Some(ledger) = Ledger::open("consumer gone").await else { return };
    ledger.node().await.stop().await;
    let stream = ledger.jetstream().await.get_stream(EVENTS).await.unwrap();
    let consumers: Vec<_> = stream.consumer_names().try_collect().await.unwrap();
    stream
        .delete_consumer(consumers.iter().find(|name| name.starts_with("ledger__n1=")).unwrap())
        .await
        .unwrap();
    ledger.post(0..5).await;
    let node = ledger.node().await;
    both_have_each_once(&ledger, 0..5).await;
    node.stop().await;
    ledger.jetstream().await.delete_stream(EVENTS).await.unwrap();
    ledger.post(5..8).await;
    let node = ledger.node().await;
    both_have_each_once(&ledger, 0..8).await;
    reports(&node, "the stream lost its events from 1 on").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_outlives_its_stream_makes_the_node_skip_no_new_event() {
    let Some(ledger) = Ledger::open("handler outlives its stream").await else { return };
    let _node = ledger.start(App::new("ledger").function(on_node)).await;
    ledger.run("INSERT INTO held VALUES (4)").await;
    ledger.post(0..5).await;
    ledger.counts("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", 1).await;
    ledger.counts("SELECT count(*) FROM entries", 4).await;
    ledger.jetstream().await.delete_stream(EVENTS).await.unwrap();
    ledger.post(5..7).await;
    ledger.counts("SELECT count(*) FROM entries", 6).await;
    ledger.run("DELETE FROM held").await;
    ledger.counts("SELECT count(*) FROM entries", 7).await;
    ledger.post(7..12).await;
    ledger.has_each_once("node", 0..12).await;
}

#[derive(Debug, Clone, Serialize, Deserialize, CommandMessage)]
#[command(name = "ledger.post.v1")]
struct Post(i64);

#[handler]
async fn post(Post(number): Post, cx: &Context) -> Outcome<Post> {
    cx.publish(Posted { number });
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_handles_the_events_of_the_jobs_that_it_runs_as_it_starts() {
    let Some(ledger) = Ledger::open("first start").await else { return };
    for number in 0..50 {
        ledger.mediator().enqueue(Post(number)).await.unwrap();
    }
    let _node = ledger.start(App::new("ledger").function(post).function(in_group).function(on_node)).await;
    both_have_each_once(&ledger, 0..50).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_postgres_is_restored_a_node_catches_up_and_a_group_can_be_rewound() {
    let Some(ledger) = Ledger::open("postgres restored").await else { return };
    let (node, began) = (ledger.node().await, SystemTime::now());
    ledger.post(0..5).await;
    both_have_each_once(&ledger, 0..5).await;
    ledger.run(BACK_UP).await;
    ledger.post(5..15).await;
    both_have_each_once(&ledger, 0..15).await;
    node.stop().await;
    ledger.run(RESTORE).await;
    let transport = nats::Transport::connect(ledger.nats.url()).await.unwrap();
    transport.reach(PATIENCE).await.unwrap();
    transport.client_of("convoke").unwrap().groups().rewind("ledger", "books", began).await.unwrap();
    let node = ledger.node().await;
    both_have_each_once(&ledger, 0..15).await;
    reports(&node, "events from 6 on are handled again").await;
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "ledger.drafted.v1", key = number)]
struct Drafted {
    number: i64,
}

#[handler(group = "drafts")]
async fn post_in_group(Drafted { number }: Drafted, cx: &Context) -> Handled {
    cx.publish(Posted { number });
    Ok(())
}

#[handler]
async fn post_on_node(Drafted { number }: Drafted, cx: &Context) -> Handled {
    cx.publish(Posted { number: 100 + number });
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_that_catch_up_after_a_restore_publish_no_event_twice() {
    let window = Duration::from_secs(1);
    let Some(ledger) = Ledger::open_with("restored chain", |events| events.duplicate_window = window).await
    else {
        return;
    };
    let app = || App::new("ledger").function(post_in_group).function(post_on_node).function(on_node);
    let draft = async |numbers: std::ops::Range<i64>| {
        for number in numbers.clone() {
            ledger.mediator().publish(Drafted { number }).await.unwrap();
        }
        ledger.has_each_once("node", (0..numbers.end).chain(100..100 + numbers.end)).await;
        ledger.counts("SELECT count(*) FROM convoke_outbox", 0).await;
    };
    let (node, began) = (ledger.start(app()).await, SystemTime::now());
    draft(0..3).await;
    ledger.run(BACK_UP).await;
    draft(3..6).await;
    node.stop().await;
    ledger.run(RESTORE).await;
    tokio::time::sleep(3 * window).await; // the passing of the window is what is tested
    let transport = nats::Transport::connect(ledger.nats.url()).await.unwrap();
    transport.reach(PATIENCE).await.unwrap();
    transport.client_of("convoke").unwrap().groups().rewind("ledger", "drafts", began).await.unwrap();
    let _node = ledger.start(app()).await;
    ledger.counts("SELECT count(*) FROM convoke_claims WHERE state <> 0", 6).await;
    draft(6..7).await;
    let stream = ledger.jetstream().await.get_stream(EVENTS).await.unwrap();
    assert_eq!(stream.cached_info().state.messages, 3 * 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_catches_up_when_postgres_loses_its_latest_commits() {
    let Some(ledger) = Ledger::open("postgres restored under a node").await else { return };
    let node = ledger.start(App::new("ledger").function(on_node)).await;
    ledger.post(0..5).await;
    ledger.has_each_once("node", 0..5).await;
    ledger.run(BACK_UP).await;
    ledger.post(5..15).await;
    ledger.has_each_once("node", 0..15).await;
    ledger.run(RESTORE).await;
    ledger.post(15..20).await;
    ledger.has_each_once("node", 0..20).await;
    reports(&node, "events from 6 on are handled again").await;
}
