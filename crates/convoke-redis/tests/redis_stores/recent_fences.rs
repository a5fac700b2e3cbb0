//! New keys share a recent fence of their slot, and the fences of each key still grow.

use std::time::Duration;

use convoke_core::backend::store::{ClaimHolder, ClaimKey, Claimed, IdempotencyStore};
use convoke_redis::{Config, Stores};
use convoke_testing::{eventually, servers::RedisServer};
use uuid::Uuid;

use crate::support::{LONG, claim, connect, done, key, own, proxied};

/// Stores whose keys all have one slot, and whose calls are not repeated.
async fn one_slot(url: String) -> Stores {
    connect(Config::new(url).partitions(1).command_timeout(LONG).attempt_timeout(LONG)).await
}

/// Claims new keys until one has the fence of the one before it, which shows that no script claimed it.
async fn own_with_a_shared_fence(stores: &Stores) -> (ClaimKey, ClaimHolder) {
    eventually("two new keys share a fence", async || {
        let [first, second] = [Uuid::now_v7(), Uuid::now_v7()].map(|id| key(&id.to_string()));
        let (before, holder) = (own(stores, &first, LONG).await, own(stores, &second, LONG).await);
        if before.fence == holder.fence { Ok((second, holder)) } else { Err((before, holder)) }
    })
    .await
}

#[tokio::test]
async fn a_key_with_a_shared_fence_is_held_and_completed_like_any_other() {
    let Some(server) = RedisServer::start_or_skip("a_key_with_a_shared_fence").await else { return };
    let stores = one_slot(server.url()).await;
    let (key, holder) = own_with_a_shared_fence(&stores).await;
    let repeat = async || stores.claim(&key, claim(LONG)).await.expect("the store answers");
    let busy = repeat().await;
    assert!(
        matches!(busy, Claimed::Busy { remaining } if (LONG / 2..=LONG).contains(&remaining)),
        "{busy:?}"
    );
    assert!(stores.renew(&key, holder, LONG).await.expect("the store answers"));
    assert!(stores.complete(&key, holder, done(), LONG).await.expect("the store answers"));
    assert_eq!(repeat().await, Claimed::Done(done()));
}

#[tokio::test]
async fn a_claim_that_is_held_up_beyond_another_record_of_its_key_gets_a_higher_fence() {
    let Some(server) = RedisServer::start_or_skip("a_claim_that_is_held_up").await else { return };
    let (proxy, url) = proxied(&server).await;
    let (held_up, other, key) = (one_slot(url).await, one_slot(server.url()).await, key("contested"));
    own_with_a_shared_fence(&held_up).await;
    proxy.blackhole();
    let run_and_expire = async {
        let holder = own(&other, &key, LONG).await;
        assert!(other.complete(&key, holder, done(), Duration::ZERO).await.expect("the store answers"));
        let mut find = convoke_redis::redis::cmd("KEYS");
        find.arg("*contested");
        let records =
            async || other.connection().query::<Vec<String>>(&find).await.expect("the server answers");
        eventually("the record has expired", async || records().await.is_empty()).await;
        proxy.heal();
        holder.fence
    };
    let (claimed, earlier) = tokio::join!(held_up.claim(&key, claim(LONG)), run_and_expire);
    assert!(
        matches!(claimed, Ok(Claimed::Owned { fence, attempt: 1, .. }) if fence > earlier),
        "{claimed:?} after {earlier}"
    );
}

#[tokio::test]
async fn the_fence_of_a_key_grows_when_the_counter_was_lost() {
    let Some(server) = RedisServer::start_or_skip("the_fence_of_a_key_grows").await else { return };
    let stores = one_slot(server.url()).await;
    own_with_a_shared_fence(&stores).await;
    server.ask("FLUSHALL").await.expect("the server answers");
    let first = own(&stores, &key("k"), LONG).await;
    stores.release(&key("k"), first, LONG).await.expect("the store answers");
    assert!(own(&stores, &key("k"), LONG).await.fence > first.fence);
}

#[tokio::test]
async fn a_redis_that_has_just_become_full_tells_a_stored_outcome() {
    let Some(server) = RedisServer::start_or_skip("a_redis_that_has_just_become_full").await else { return };
    let stores = one_slot(server.url()).await;
    let (key, holder) = own_with_a_shared_fence(&stores).await;
    assert!(stores.complete(&key, holder, done(), LONG).await.expect("the store answers"));
    server.ask("CONFIG SET maxmemory 1").await.expect("the server answers");
    assert_eq!(stores.claim(&key, claim(LONG)).await.expect("the store answers"), Claimed::Done(done()));
}

#[tokio::test]
async fn the_fence_of_an_exclusive_key_grows_after_redis_was_emptied() {
    let Some(server) = RedisServer::start_or_skip("the fence of an exclusive key").await else { return };
    let stores = one_slot(server.url()).await;
    let key = ClaimKey { scope: "convoke:exclusive:it".into(), key: "k".into() };
    let mut fences = Vec::new();
    for _ in 0..5 {
        fences.push(own(&stores, &key, LONG).await.fence);
        server.ask("FLUSHALL").await.expect("the server answers");
    }
    assert!(fences.is_sorted_by(|earlier, later| earlier < later), "{fences:?}");
}
