//! The stores on a cluster of servers, which may take a write and not store it yet, or never.

use std::time::Duration;

use convoke_conformance::NatsCluster;
use convoke_conformance::is_soak;
use convoke_core::{
    Profile,
    backend::store::{Claimed, IdempotencyStore, StoreErrorKind},
};
use convoke_nats::{Config, Stores, StoresConfig, async_nats};
use convoke_testing::{eventually, eventually_within};
use futures_util::{StreamExt, future::join_all};
use tokio::time::{Instant, timeout};

use crate::stores::support::{LONG, claim, key, works};

const CLAIMS: &str = "KV_CONVOKE_CLAIMS";

async fn connect(cluster: &NatsCluster) -> Stores {
    let config = Config::new(cluster.url()).profile(Profile::Ha);
    let stores = Stores::connect_with(config, StoresConfig::default()).await.expect("the stores connect");
    eventually_within(Duration::from_secs(20), "they are ready", || stores.ping()).await;
    stores
}

#[tokio::test]
async fn on_a_cluster_each_of_many_who_claim_one_key_at_once_is_told_who_has_it() {
    let Some(cluster) = NatsCluster::start_or_skip("claims at once").await else { return };
    let stores = connect(&cluster).await;
    for round in 0..20 {
        let key = key(&format!("k{round}"));
        let claims = (0..16).map(|_| stores.claim(&key, claim(LONG)));
        let claimed: Vec<_> = join_all(claims).await.into_iter().map(|c| c.expect("it answers")).collect();
        let owners = claimed.iter().filter(|claimed| matches!(claimed, Claimed::Owned { .. })).count();
        assert_eq!(owners, 1, "{claimed:?}");
    }
}

#[tokio::test]
async fn a_leader_that_lost_its_followers_is_told_and_not_overrun() {
    let Some(cluster) = NatsCluster::start_or_skip("without followers").await else { return };
    let stores = connect(&cluster).await;
    works(&stores, "before").await;
    let leader = eventually("somebody leads", async || cluster.leader_of(CLAIMS).await).await;
    // on a node whose server is the one that is then cut off
    let config = Config::new(cluster.servers()[leader].url()).profile(Profile::Ha);
    let stores = Stores::connect_with(config, StoresConfig::default()).await.expect("the stores connect");
    works(&stores, "on the leader").await;
    let client = async_nats::connect(cluster.servers()[leader].url()).await.expect("a client");
    let mut writes = client.subscribe("$KV.CONVOKE_CLAIMS.>").await.expect("a subscription");
    client.flush().await.expect("it listens");
    cluster.isolate(leader);
    let begun = Instant::now();
    let error = stores.claim(&key("k"), claim(LONG)).await.expect_err("nobody stores it");
    assert_eq!(error.kind(), StoreErrorKind::Unavailable, "{error}");
    assert!(!is_soak() || begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    let mut written = 0;
    while timeout(Duration::from_millis(100), writes.next()).await.is_ok() {
        written += 1;
    }
    assert!((1..=20).contains(&written), "{written} writes of one claim");
    stores.ping().await.expect_err("it answers questions, and stores nothing");
    cluster.heal();
    let key = key("after");
    let claimed = || stores.claim(&key, claim(LONG));
    eventually_within(Duration::from_secs(30), "claims are stored again", claimed).await;
}
