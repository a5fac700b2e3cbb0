//! Links to a database that stay open and carry nothing.
use std::time::Duration;

use convoke_conformance::TcpProxy;
use convoke_core::backend::store::{Claim, ClaimKey, Claimed, IdempotencyStore as _};
use convoke_sql::sqlx::{self, PgPool, query_scalar};
use convoke_testing::{eventually, eventually_within, servers::PostgresServer};
use futures_util::future::join_all;
use uuid::Uuid;

use crate::support::stores;

/// As many as the stores have connections for claims.
const CLAIMS: i64 = 7;

#[tokio::test]
async fn stores_give_up_connections_that_carry_nothing() {
    let Some(server) = PostgresServer::start_or_skip("stores_give_up_connections").await else { return };
    let link = TcpProxy::to_port(server.port()).await.expect("a port");
    let url = format!("postgres://convoke@{}/convoke", link.address());
    let stores = stores(&PgPool::connect_lazy(&url).expect("an address")).await;
    let claim = async |number: i64| {
        let key = ClaimKey { scope: "links".into(), key: number.to_string() };
        let id = Uuid::now_v7();
        stores
            .claim(&key, Claim { owner: id, message_id: id, fingerprint: 1, lease: Duration::from_secs(1) })
            .await
    };

    let beside = PgPool::connect(&server.url()).await.expect("it is there");
    let mut lock = beside.begin().await.expect("a transaction");
    sqlx::query("LOCK TABLE convoke_claims").execute(&mut *lock).await.expect("the lock");
    let all_wait = eventually("all connections are in use", async || {
        let waiting =
            query_scalar("SELECT count(*) FROM pg_locks WHERE NOT granted").fetch_one(&beside).await;
        let waiting: i64 = waiting.expect("a count");
        if waiting == CLAIMS { Ok(()) } else { Err(waiting) }
    });
    tokio::select! {
        () = all_wait => {}
        claimed = join_all((0..CLAIMS).map(&claim)) => panic!("the table is locked: {claimed:?}"),
    }
    link.strand(); // and those who asked have gone
    lock.rollback().await.expect("the lock is gone");

    let claimed = eventually_within(Duration::from_secs(30), "claims are taken", || claim(CLAIMS)).await;
    assert!(matches!(claimed, Claimed::Owned { .. }), "{claimed:?}");
}
