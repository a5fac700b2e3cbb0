//! A claims bucket that is short of room.

use std::time::Duration;

use convoke_core::backend::store::{
    Claim, ClaimHolder, ClaimKey, ClaimStatus, Claimed, IdempotencyStore, StoredOutcome,
};
use convoke_nats::{Auth, Config, Stores, StoresConfig};
use convoke_testing::{eventually_within, servers::NatsServer};
use futures_util::future::join_all;
use uuid::Uuid;

use crate::stores::support::{LONG, claim, connect, done, key, own, works};

const DAY: Duration = Duration::from_secs(86_400);

fn reply(bytes: usize) -> StoredOutcome {
    StoredOutcome { rejected: false, answer: vec![1; bytes].into() }
}

fn event(group: usize) -> ClaimKey {
    ClaimKey { scope: format!("convoke:service{group}:billing:Books::book"), key: Uuid::now_v7().to_string() }
}

/// Claims an event as a group does, which waits for the store.
async fn take(stores: &Stores, key: &ClaimKey) -> ClaimHolder {
    let claim = Claim { fingerprint: 0, ..claim(DAY) };
    let taken = async || match stores.claim(key, claim).await {
        Ok(Claimed::Owned { fence, .. }) => Ok(ClaimHolder { owner: claim.owner, fence }),
        other => Err(other),
    };
    eventually_within(Duration::from_secs(30), "a group gets its claim", taken).await
}

async fn handle(stores: &Stores, group: usize) -> ClaimKey {
    let key = event(group);
    let holder = take(stores, &key).await;
    assert!(stores.complete(&key, holder, done(), DAY).await.expect("the outcome fits"));
    key
}

#[tokio::test]
async fn a_bucket_warns_and_then_rejects_new_keys_while_running_ones_still_complete() {
    let Some(server) = NatsServer::start_or_skip("a_bucket_warns_and_then_rejects").await else { return };
    let stores = connect(server.url(), StoresConfig::default().claims_bytes_max(1 << 20)).await;
    let running = own(&stores, &key("running"), LONG).await;
    let mut first_warning = None;
    for at in 0.. {
        let (key, claim) = (key(&at.to_string()), claim(LONG));
        let Ok(Claimed::Owned { fence, .. }) = stores.claim(&key, claim).await else { break };
        let holder = ClaimHolder { owner: claim.owner, fence };
        assert!(stores.complete(&key, holder, reply(8000), DAY).await.expect("an admitted key completes"));
        first_warning = first_warning.or_else(|| stores.warning());
    }
    let warning = first_warning.expect("a warning came first");
    assert!(warning.contains("CLAIMS is 8") && warning.contains("no room is left in"), "{warning}");
    assert!(stores.complete(&key("running"), running, reply(30_000), DAY).await.expect("it has room"));
    assert!(stores.claim(&key("0"), claim(LONG)).await.expect("a known key") == Claimed::Done(reply(8000)));
    assert!(stores.ping().await.expect_err("it is full").to_string().contains("claims_bytes_max"));
}

#[tokio::test]
async fn a_full_bucket_stays_closed_while_its_level_cannot_be_read() {
    let user = r#"authorization { users: [ { user: ann, password: secret, include "ann.conf" } ] }"#;
    let server = NatsServer::builder().config_text(user).file("ann.conf", "");
    let Some(server) = server.start_or_skip("a_full_bucket_stays_closed").await else { return };
    let config =
        Config::new(server.url()).auth(Auth::UserPassword { user: "ann".into(), password: "secret".into() });
    let stores = Stores::connect_with(config, StoresConfig::default().claims_bytes_max(1 << 20));
    let stores = stores.await.expect("the stores connect");
    let running = own(&stores, &key("running"), LONG).await;
    for at in 0..5 {
        let key = key(&at.to_string());
        let holder = own(&stores, &key, LONG).await;
        assert!(stores.complete(&key, holder, reply(190_000), DAY).await.expect("it fits"));
    }
    assert!(stores.complete(&key("running"), running, reply(60_000), DAY).await.expect("it fits"));
    stores.claim(&key("new"), claim(LONG)).await.expect_err("it is full");
    let denied = r#"permissions: { publish: { deny: "$JS.API.STREAM.INFO.>" } }"#;
    server.reload("ann.conf", denied).expect("it is written");
    let error = stores.claim(&key("new"), claim(LONG)).await.expect_err("it is still full");
    assert!(error.to_string().contains("claims_bytes_max"), "{error}");
}

#[tokio::test]
async fn groups_give_up_their_oldest_completed_claims_and_stop_nobody() {
    let Some(server) = NatsServer::start_or_skip("groups_give_up_their_oldest").await else { return };
    let config = StoresConfig::default().claims_bytes_max(1 << 17);
    let nodes = join_all((0..3).map(|_| connect(server.url(), config.clone()))).await;
    let (shop, unfinished) = (connect(server.url(), config).await, event(0));
    works(&shop, "first").await;
    let holder = take(&nodes[0], &unfinished).await;
    let oldest = handle(&nodes[0], 9).await;
    // Twice what the bucket holds.
    for round in 0..35 {
        join_all((0..30).map(|at| handle(&nodes[at % 3], at % 3))).await;
        works(&shop, &round.to_string()).await;
    }
    let newest = handle(&nodes[1], 1).await;
    let status = async |key| shop.look(key).await.expect("the store answers");
    assert_eq!(status(&oldest).await, ClaimStatus::Absent);
    assert_eq!(status(&newest).await, ClaimStatus::Done(done()));
    assert_eq!(status(&key("first")).await, ClaimStatus::Done(done()));
    assert!(nodes[0].complete(&unfinished, holder, done(), DAY).await.expect("the store answers"));
    eventually_within(Duration::from_secs(30), "the shorter window is reported", async || {
        handle(&nodes[1], 1).await;
        nodes[1].warning().filter(|warning| warning.contains("groups remember"))
    })
    .await;
}
