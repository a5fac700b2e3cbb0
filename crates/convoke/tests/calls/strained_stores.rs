//! Stores that are slow, pause or run short of room.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use convoke::{
    App, Command, Executed, Node, Outcome, SendError,
    backend::store::{
        Claim, ClaimHolder, ClaimKey, ClaimStatus, Claimed, IdempotencyStore, StoreError, StoredOutcome,
    },
    handler,
    in_process::{InProcessStores, stores_in_process},
};
use convoke_testing::hooks::{Call, Hooks, hooked_stores};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use uuid::Uuid;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "strained.toil.v1", reply = u64, idempotent)]
struct Toil(u64);

#[handler]
async fn toil(Toil(millis): Toil) -> Outcome<Toil> {
    sleep(ms(millis)).await;
    Ok(millis)
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[derive(Default)]
struct Strain {
    delay_ms: AtomicU64,
    is_away: AtomicBool,
    claims: AtomicU64,
}

impl Hooks for Strain {
    async fn store<T: Send>(&self, call: Call<'_, T>) -> Result<T, StoreError> {
        sleep(ms(self.delay_ms.load(SeqCst))).await;
        if self.is_away.load(SeqCst) { Err(StoreError::unavailable("too slow")) } else { call.await }
    }

    async fn claim(&self, _: &ClaimKey, _: Claim, call: Call<'_, Claimed>) -> Result<Claimed, StoreError> {
        self.claims.fetch_add(1, SeqCst);
        self.store(call).await
    }
}

async fn start() -> (Node, Arc<Strain>) {
    let strain = Arc::new(Strain::default());
    let stores = hooked_stores(stores_in_process(), strain.clone());
    let node = App::new("strained").node("n1").stores(stores).function(toil).start().await.unwrap();
    node.ready(ms(5000)).await.unwrap();
    (node, strain)
}

#[tokio::test(start_paused = true)]
async fn one_of_many_duplicates_asks_the_store_for_all() {
    let (node, strain) = start().await;
    strain.delay_ms.store(15, SeqCst);
    let mediator = node.mediator();
    let send = async |millis| mediator.send(Toil(millis)).idempotency_key("same").await;
    let other_payload = async {
        sleep(ms(100)).await;
        tokio::time::timeout(ms(100), send(1)).await.expect("it does not wait with the duplicates")
    };
    let (replies, other) = tokio::join!(join_all((0..200).map(|_| send(2000))), other_payload);
    assert!(replies.iter().all(|reply| matches!(reply, Ok(2000))), "{replies:?}");
    assert!(matches!(other, Err(SendError::KeyReused)), "{other:?}");
    assert!(strain.claims.load(SeqCst) <= 10, "{:?} claims", strain.claims);
}

#[tokio::test(start_paused = true)]
async fn duplicates_learn_together_that_the_store_is_unavailable() {
    let (node, strain) = start().await;
    strain.delay_ms.store(2000, SeqCst);
    strain.is_away.store(true, SeqCst);
    let mediator = node.mediator();
    let send = async |_| mediator.send(Toil(1)).idempotency_key("same").timeout(ms(5000)).await;
    let (since, replies) = (tokio::time::Instant::now(), join_all((0..20).map(send)).await);
    for reply in &replies {
        assert!(reply.as_ref().is_err_and(|error| error.executed() == Executed::No), "{reply:?}");
    }
    let with_cause = replies.iter().filter(|reply| format!("{reply:?}").contains("too slow")).count();
    assert_eq!(with_cause, 20, "after {:?}: {replies:?}", since.elapsed());
}

#[tokio::test(start_paused = true)]
async fn duplicates_that_wait_in_vain_are_told_that_the_key_is_in_progress() {
    let (node, _strain) = start().await;
    let mediator = node.mediator();
    let send = async |within| mediator.send(Toil(3000)).idempotency_key("same").timeout(ms(within)).await;
    let replies = join_all([9000, 9000, 1000, 500].map(send)).await;
    let in_progress = |reply| matches!(reply, &Err(SendError::InProgress));
    assert_eq!(
        replies.iter().map(in_progress).collect::<Vec<_>>(),
        [false, false, true, true],
        "{replies:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_degrades_a_node_and_leaves_it_ready_at_any_probe_period() {
    for period in [100, 1000, 5000, 60_000] {
        let (node, strain) = start().await;
        strain.delay_ms.store(1200, SeqCst);
        for _ in 0..20 {
            sleep(ms(period)).await;
            let health = node.health().await;
            assert!(health.is_ready() && health.to_string().contains("no response"), "{period}: {health}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_rarely_probed_node_outlasts_each_short_outage_and_no_long_one() {
    let (node, strain) = start().await;
    for _ in 0..3 {
        sleep(ms(10_000)).await;
        strain.is_away.store(true, SeqCst);
        assert!(node.health().await.is_ready());
        sleep(ms(1500)).await;
        strain.is_away.store(false, SeqCst);
    }
    sleep(ms(10_000)).await;
    strain.is_away.store(true, SeqCst);
    assert!(node.health().await.is_ready());
    sleep(ms(3000)).await;
    assert!(!node.health().await.is_ready());
}

#[tokio::test(start_paused = true)]
async fn a_caller_whose_attempt_lost_its_claim_gets_the_stores_error() {
    let strain = Arc::new(Strain::default());
    let outage = async {
        sleep(ms(100)).await;
        strain.is_away.store(true, SeqCst);
    };
    let mut config = convoke::Config::default();
    config.lease = ms(900);
    let stores = hooked_stores(stores_in_process(), strain.clone());
    let node = App::new("strained").config(config).stores(stores).function(toil).start().await.unwrap();
    let (sent, ()) = tokio::join!(async { node.mediator().send(Toil(3000)).await }, outage);
    let error = sent.unwrap_err();
    assert!(error.executed() == Executed::Unknown && error.to_string().ends_with("too slow"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn groups_in_the_process_give_up_their_oldest_claims_and_no_commands() {
    let store = InProcessStores::default().claims_max(100);
    let key = |scope: &str, at: u32| ClaimKey { scope: scope.into(), key: at.to_string() };
    let complete = async |key: ClaimKey, fingerprint| {
        let claim = Claim { owner: Uuid::now_v7(), message_id: Uuid::now_v7(), fingerprint, lease: ms(1000) };
        let Ok(Claimed::Owned { fence, .. }) = store.claim(&key, claim).await else { panic!("{key:?}") };
        let outcome = StoredOutcome { rejected: false, answer: "done".into() };
        store.complete(&key, ClaimHolder { owner: claim.owner, fence }, outcome, ms(900_000)).await.unwrap();
    };
    let (command, group) = ("ns:toil.v1::acme", "ns:mail:billing:book");
    for at in 0..400 {
        complete(key(group, at), 0).await;
        if at % 10 == 0 {
            complete(key(command, at), 7).await;
        }
        sleep(ms(1000)).await;
    }
    let is_known = async |scope, at| store.look(&key(scope, at)).await.unwrap() != ClaimStatus::Absent;
    assert_eq!([is_known(group, 0).await, is_known(group, 380).await], [false, true]);
    assert!(is_known(command, 0).await);
    assert!(store.warning().is_some_and(|warning| warning.contains("groups remember")));
}
