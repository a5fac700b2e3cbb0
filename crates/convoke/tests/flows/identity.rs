//! When two deliveries are the same command, and when a reply is a replay.
use std::{
    collections::{HashSet, hash_map::DefaultHasher},
    hash::BuildHasherDefault,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, SystemTime},
};

use convoke::{
    App, Command, Context, Event, Message, Node, Outcome, SendError, State, Stores,
    backend::store::{Claim, ClaimHolder, ClaimKey, Claimed, StoredOutcome},
    codec::{Codec, fingerprint},
    handler,
    in_process::{InProcess, stores_in_process},
    wiring::kind,
};
use convoke_testing::TestApp;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;
use uuid::Uuid;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "identity.grant.v1", reply = u32, idempotent)]
struct Grant {
    users: HashSet<u32>,
    seconds: u64,
}

fn grant_of(seconds: u64) -> Grant {
    Grant { users: (0..20).collect(), seconds }
}

/// Iterates in the same order in every process.
type StableSet = HashSet<u32, BuildHasherDefault<DefaultHasher>>;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "identity.note.v1", reply = u32, idempotent)]
struct Note {
    text: String,
    #[serde(default = "now")]
    at: u64,
    #[serde(default)]
    tags: StableSet,
}

/// Seconds on the paused clock, so that two decodings in a row agree.
fn now() -> u64 {
    thread_local!(static START: tokio::time::Instant = tokio::time::Instant::now());
    1_700_000_000 + START.with(|start| start.elapsed().as_secs())
}

/// A [`Note`] from another client, in MessagePack or JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Foreign<const JSON: bool>(serde_json::Value);

impl<const JSON: bool> Message for Foreign<JSON> {
    const NAME: &'static str = Note::NAME;
    const CODEC: Codec = if JSON { Codec::Json } else { Codec::MessagePack };
    type Kind = kind::Command;
    type Reply = u32;
    type Error = <Note as Message>::Error;
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "identity.onboard.v1")]
struct Onboard {
    users: HashSet<u32>,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "identity.approved.v1", key = team)]
struct Approved {
    team: u32,
}

#[derive(Clone, Default)]
struct Runs(Arc<AtomicU32>);

impl Runs {
    fn add(&self) -> u32 {
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }

    fn count(&self) -> u32 {
        self.0.load(Ordering::SeqCst)
    }
}

#[handler]
async fn grant(command: Grant, State(runs): State<Runs>) -> Outcome<Grant> {
    sleep(Duration::from_secs(command.seconds)).await;
    Ok(runs.add())
}

#[handler]
async fn note(_: Note, State(runs): State<Runs>) -> Outcome<Note> {
    Ok(runs.add())
}

#[handler]
async fn onboard(command: Onboard, cx: &Context, State(runs): State<Runs>) -> Outcome<Onboard> {
    cx.call(Grant { users: command.users, seconds: 0 }).await??;
    cx.wait::<Approved>(1, Duration::from_hours(1)).await?;
    runs.add();
    Ok(())
}

fn app(runs: &Runs) -> App {
    let app = App::new("identity").node("n1").state(runs.clone());
    app.function(grant).function(note).function(onboard).awaits::<Approved>()
}

#[tokio::test(start_paused = true)]
async fn a_command_with_a_set_equals_itself_however_the_set_was_built() {
    let runs = Runs::default();
    let (encoded, typed) = (TestApp::start(app(&runs)).await, app(&runs).start().await.unwrap());
    for (mediator, reply) in [(encoded.node().mediator(), 1), (typed.mediator(), 2)] {
        for _ in 0..3 {
            assert_eq!(mediator.send(grant_of(0)).idempotency_key("k").await.unwrap(), reply);
        }
        let other = mediator.send(Grant { users: (1..21).collect(), seconds: 0 }).idempotency_key("k").await;
        assert!(matches!(other, Err(SendError::KeyReused)), "{other:?}");
    }
    encoded.enqueue(grant_of(0)).idempotency_key("k").await.unwrap();
    encoded.settled().await;
    assert_eq!((runs.count(), encoded.dead_letters().len()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_default_of_the_current_time_is_not_part_of_the_command() {
    async fn check<const JSON: bool>() {
        let node = TestApp::start(app(&Runs::default())).await;
        let send = |text| node.send(Foreign::<JSON>(json!({ "text": text }))).idempotency_key("k");
        assert_eq!(send("a").await.unwrap(), 1);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(send("a").await.unwrap(), 1);
        assert!(matches!(send("b").await, Err(SendError::KeyReused)));
    }
    check::<false>().await;
    check::<true>().await;
}

#[tokio::test(start_paused = true)]
async fn a_command_is_the_same_in_json_and_in_message_pack() {
    let node = TestApp::start(app(&Runs::default())).await;
    let json = Foreign::<true>(json!({ "text": "a", "at": 1_700_000_000 }));
    assert_eq!(node.send(json).idempotency_key("k").await.unwrap(), 1);
    let typed = Note { text: "a".to_owned(), at: 1_700_000_000, tags: StableSet::default() };
    assert_eq!(node.send(typed).idempotency_key("k").await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_woken_workflow_repeats_a_step_with_a_set() {
    let runs = Runs::default();
    let node = TestApp::start(app(&runs)).await;
    node.enqueue(Onboard { users: (0..20).collect() }).await.unwrap();
    node.settled().await;
    node.publish(Approved { team: 1 }).await.unwrap();
    node.settled().await;
    assert_eq!((runs.count(), node.dead_letters().len()), (2, 0));
}

async fn node_with_stores(runs: &Runs) -> (Node, Stores) {
    let (bus, stores) = (InProcess::new(), stores_in_process());
    bus.bus().encode_always();
    (app(runs).on(bus, stores.clone()).start().await.unwrap(), stores)
}

/// Claims a key as earlier releases do: with the fingerprint of the decoded command, encoded again.
async fn claim_as_before<C: Command>(
    stores: &Stores,
    key: &str,
    message_id: Uuid,
    command: &C,
) -> (ClaimKey, ClaimHolder) {
    let key = ClaimKey { scope: format!("convoke:{}", C::NAME), key: key.to_owned() };
    let fingerprint = fingerprint(C::NAME, &Codec::MessagePack.encode(command).unwrap());
    let claim = Claim { owner: Uuid::now_v7(), message_id, fingerprint, lease: Duration::from_secs(10) };
    let Ok(Claimed::Owned { fence, .. }) = stores.idempotency.claim(&key, claim).await else {
        panic!("it is taken")
    };
    (key, ClaimHolder { owner: claim.owner, fence })
}

#[tokio::test(start_paused = true)]
async fn a_fingerprint_that_an_earlier_release_stored_still_matches() {
    let runs = Runs::default();
    let (node, stores) = node_with_stores(&runs).await;
    let mediator = node.mediator();
    for (key, request) in [
        ("omits-a-field", json!({ "text": "a", "at": 1 })),
        ("has-a-set", json!({ "text": "a", "at": 1, "tags": [0, 1, 2, 3, 4, 5, 6, 7, 8, 9] })),
    ] {
        let decoded: Note = serde_json::from_value(request.clone()).unwrap();
        let (record, holder) = claim_as_before(&stores, key, Uuid::now_v7(), &decoded).await;
        let outcome = StoredOutcome { rejected: false, answer: Codec::MessagePack.encode(&7).unwrap() };
        assert!(
            stores.idempotency.complete(&record, holder, outcome, Duration::from_hours(1)).await.unwrap()
        );
        assert_eq!(mediator.send(Foreign::<false>(request.clone())).idempotency_key(key).await.unwrap(), 7);
        assert_eq!(mediator.send(Foreign::<true>(request.clone())).idempotency_key(key).await.unwrap(), 7);
        mediator.enqueue(Foreign::<false>(request)).idempotency_key(key).await.unwrap();
    }
    sleep(Duration::from_mins(1)).await;
    let (all, soon) =
        (convoke::dead_letter::DeadLetterFilter::all(), tokio::time::Instant::now() + Duration::from_secs(1));
    let dead = node.dead_letters().unwrap().list(&all, 0, 10, soon).await.unwrap().letters;
    assert_eq!((runs.count(), dead.len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_job_takes_over_its_own_claim_whatever_its_fingerprint() {
    let runs = Runs::default();
    let (node, stores) = node_with_stores(&runs).await;
    let due = SystemTime::now() + Duration::from_secs(5);
    let job = node.mediator().enqueue(grant_of(0)).at(due).await.unwrap();
    claim_as_before(&stores, &job.id.to_string(), job.id, &grant_of(0)).await;
    sleep(Duration::from_mins(1)).await;
    assert_eq!(runs.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_the_caller_that_did_not_run_a_slow_command_gets_a_replay() {
    let runs = Runs::default();
    let node = TestApp::start(app(&runs)).await;
    let send = || node.send(grant_of(8)).timeout(Duration::from_secs(20));
    let second = async {
        sleep(Duration::from_secs(1)).await;
        send().idempotency_key("k").detailed().await
    };
    let (first, second) = tokio::join!(send().idempotency_key("k").detailed(), second);
    assert_eq!((first.unwrap().replayed, second.unwrap().replayed, runs.count()), (false, true, 1));
    assert!(!send().detailed().await.unwrap().replayed, "without a key");
}
