//! A slow database delays the stores, and causes no storm of connections.
use std::time::Duration;

use convoke_conformance::TcpProxy;
use convoke_core::backend::store::{Claim, ClaimHolder, ClaimKey, Claimed, IdempotencyStore as _};
use convoke_sql::{
    Stores,
    sqlx::{PgPool, Postgres, query_scalar, raw_sql},
};
use convoke_testing::{eventually, eventually_within, servers::PostgresServer};
use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::support::{LONG, claim, migrated, stores};

/// The connections of the stores for claims.
const CLAIM_CONNECTIONS: u64 = 8;
const CALLERS: u32 = 256;

async fn proxied(server: &PostgresServer) -> (TcpProxy, Stores<Postgres>) {
    let proxy = TcpProxy::to_port(server.port()).await.expect("a port");
    let pool = PgPool::connect_lazy(&format!("postgres://convoke@{}/convoke", proxy.address()));
    let stores = stores(&pool.expect("a URL")).await;
    (proxy, stores)
}

/// Each caller asks again after `patience`, until the database responds.
async fn claim_all(stores: &Stores<Postgres>, patience: Duration) {
    let caller = async |number: u32| {
        while !matches!(timeout(patience, claim(stores, &number.to_string())).await, Ok(Ok(_))) {
            sleep(Duration::from_millis(200)).await;
        }
    };
    timeout(Duration::from_secs(60), join_all((0..CALLERS).map(caller))).await.expect("the stores recover");
}

async fn held(stores: &Stores<Postgres>, key: &str) -> (ClaimKey, ClaimHolder) {
    let (key, owner) = (ClaimKey { scope: "tests".into(), key: key.into() }, Uuid::now_v7());
    let claimed = stores.claim(&key, Claim { owner, message_id: owner, fingerprint: 1, lease: LONG }).await;
    let Ok(Claimed::Owned { fence, .. }) = claimed else { panic!("the key is free: {claimed:?}") };
    (key, ClaimHolder { owner, fence })
}

#[tokio::test]
async fn the_stores_keep_four_connections_once_a_slow_phase_is_over() {
    let Some(server) = PostgresServer::start_or_skip("extra connections").await else { return };
    let admin = migrated(&server).await;
    let pool = PgPool::connect_lazy(&format!("{}?application_name=node", server.url())).expect("a URL");
    let stores = stores(&pool).await;
    pool.close().await; // only the stores' own connections are counted
    let open = async || -> i64 {
        let count = query_scalar("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'node'");
        count.fetch_one(&admin).await.expect("a count")
    };
    let mut lock = admin.begin().await.expect("a transaction");
    raw_sql("LOCK TABLE convoke_claims").execute(&mut *lock).await.expect("the lock");
    let unlock = async {
        eventually("the stores open more connections", async || open().await >= 7).await;
        lock.rollback().await.expect("the lock ends");
    };
    join(claim_all(&stores, LONG), unlock).await;
    // This is before an idle connection's timeout.
    eventually_within(Duration::from_secs(25), "the extra ones are closed", async || open().await <= 4).await;
}

#[tokio::test]
async fn a_locked_table_replaces_each_connection_at_most_once() {
    let Some(server) = PostgresServer::start_or_skip("a locked table").await else { return };
    let admin = migrated(&server).await;
    let (proxy, stores) = proxied(&server).await;
    let before = proxy.connections();
    let mut lock = admin.begin().await.expect("a transaction");
    raw_sql("LOCK TABLE convoke_claims").execute(&mut *lock).await.expect("the lock");
    let seconds = if convoke_conformance::is_soak() { 30 } else { 6 };
    let unlock = async {
        sleep(Duration::from_secs(seconds)).await;
        lock.rollback().await.expect("the lock ends");
    };
    join(claim_all(&stores, LONG), unlock).await;
    let opened = proxy.connections() - before;
    // Between two waves of callers, the stores may close all but three connections. They do so at most every 12 s.
    let reopened = seconds / 12 * (CLAIM_CONNECTIONS - 3);
    assert!(opened <= 2 * CLAIM_CONNECTIONS + 2 + reopened, "{opened} connections were opened");
}

#[tokio::test]
async fn callers_that_give_up_cancel_no_connect() {
    let Some(server) = PostgresServer::start_or_skip("callers that give up").await else { return };
    let (proxy, stores) = proxied(&server).await;
    let before = proxy.connections();
    proxy.blackhole();
    let slow_handshakes = async {
        sleep(Duration::from_secs(1)).await;
        let opened = proxy.connections() - before;
        proxy.heal();
        opened
    };
    let impatient = async {
        let until = Instant::now() + Duration::from_secs(1);
        while Instant::now() < until {
            let call = async |_| timeout(Duration::from_millis(50), claim(&stores, "k")).await;
            join_all((0..CALLERS).map(call)).await;
        }
    };
    let (opened, ()) = join(slow_handshakes, impatient).await;
    // One more reads the version of the tables.
    assert!(opened <= CLAIM_CONNECTIONS + 1, "{opened} connections were opened");
    claim_all(&stores, LONG).await;
}

#[tokio::test]
async fn a_server_that_hangs_up_is_asked_again_with_backoff() {
    let Some(server) = PostgresServer::start_or_skip("a server that hangs up").await else { return };
    let (proxy, stores) = proxied(&server).await;
    let (before, began) = (proxy.connections(), Instant::now());
    proxy.refuse();
    let outage = async {
        sleep(Duration::from_secs(2)).await;
        proxy.heal();
        (proxy.connections() - before, began.elapsed().as_secs())
    };
    let ((), (opened, seconds)) = join(claim_all(&stores, LONG), outage).await;
    assert!(opened <= CLAIM_CONNECTIONS * (2 * seconds + 4), "{opened} connections in {seconds} s");
}

#[tokio::test]
async fn renewals_and_health_work_while_other_calls_wait_for_a_locked_claim() {
    let Some(server) = PostgresServer::start_or_skip("renewals and health").await else { return };
    let admin = migrated(&server).await;
    let stores = stores(&admin).await;
    let (running, locked) = (held(&stores, "running").await, held(&stores, "locked").await);
    let mut lock = admin.begin().await.expect("a transaction");
    raw_sql("SELECT FROM convoke_claims WHERE key = 'locked' FOR UPDATE")
        .execute(&mut *lock)
        .await
        .expect("the lock");
    let stalled = async |number: u32| loop {
        // Neither may succeed, and a locked claim is not lost.
        if number.is_multiple_of(2) {
            claim(&stores, "locked").await.expect_err("the row is locked");
        } else {
            stores.renew(&locked.0, locked.1, LONG).await.expect_err("the row is locked");
        }
    };
    let others = async {
        eventually("claims wait on all their connections", async || {
            let waiting =
                query_scalar("SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'");
            waiting.fetch_one(&admin).await.is_ok_and(|waiting: i64| waiting >= 8)
        })
        .await;
        for _ in 0..5 {
            assert!(stores.renew(&running.0, running.1, LONG).await.expect("a connection is free"));
        }
        stores.ping().await.expect("a connection is free");
    };
    tokio::select! {
        _ = join_all((0..40).map(stalled)) => {}
        () = others => {}
    }
}
