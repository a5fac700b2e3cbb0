//! What a database, its neighbours and its failures do to the stores of a node.
use std::time::Duration;

use convoke_core::backend::store::{
    Claim, ClaimHolder, ClaimKey, Claimed, IdempotencyStore, StoreError, StoredOutcome,
};
use convoke_sql::{
    Stores,
    sqlx::{self, Executor as _, PgPool, Postgres, postgres::PgPoolOptions, raw_sql},
};
use convoke_testing::{eventually, servers::PostgresServer};
use futures_util::future::select_all;
use tokio::time::timeout;
use uuid::Uuid;

use crate::support::stores;

/// Claims a key for a message, which has this id when the key is one.
async fn claim(stores: &Stores<Postgres>, key: &str, lease: Duration) -> Result<Claimed, StoreError> {
    let message_id = key.parse().unwrap_or_else(|_| Uuid::now_v7());
    let key = ClaimKey { scope: "failures".into(), key: key.into() };
    let claim = Claim { owner: Uuid::now_v7(), message_id, fingerprint: 1, lease };
    stores.claim(&key, claim).await
}

async fn fence(stores: &Stores<Postgres>, key: &str, lease: Duration) -> Result<u64, String> {
    match claim(stores, key, lease).await {
        Ok(Claimed::Owned { fence, .. }) => Ok(fence),
        other => Err(format!("{other:?}")),
    }
}

const LONG: Duration = Duration::from_secs(60);

#[tokio::test]
async fn the_stores_are_in_the_schema_that_the_pool_chooses() {
    let test = "the_stores_are_in_the_schema_that_the_pool_chooses";
    let Some(server) = PostgresServer::start_or_skip(test).await else { return };
    let others = PgPool::connect(&server.url()).await.expect("it answers");
    let _others = stores(&others).await; // another service, in `public`
    raw_sql("CREATE SCHEMA ours").execute(&others).await.expect("it is made");
    let ours = PgPoolOptions::new().after_connect(|connection, _| {
        Box::pin(async move { connection.execute("SET search_path = ours").await.map(drop) })
    });
    let ours = ours.connect(&server.url()).await.expect("it answers");
    fence(&stores(&ours).await, "k", LONG).await.expect("it is free");
    let count = async |query: &'static str| -> i64 {
        sqlx::query_scalar(query).fetch_one(&others).await.expect("it answers")
    };
    assert_eq!(count("SELECT count(*) FROM ours.convoke_claims").await, 1);
    assert_eq!(count("SELECT count(*) FROM public.convoke_claims").await, 0);
}

#[tokio::test]
async fn a_node_that_starts_waits_for_no_transaction_and_holds_up_no_claim() {
    let test = "a_node_that_starts_waits_for_no_transaction_and_holds_up_no_claim";
    let Some(server) = PostgresServer::start_or_skip(test).await else { return };
    let pool = PgPool::connect(&server.url()).await.expect("it answers");
    let stores = stores(&pool).await;
    fence(&stores, "k", LONG).await.expect("it is free");
    let mut open = pool.begin().await.expect("it answers");
    open.execute("UPDATE convoke_claims SET state = 1").await.expect("it answers");
    let migrated = timeout(Duration::from_secs(10), Stores::migrate(&pool)).await;
    migrated.expect("it waits for nobody").expect("the tables are there");
    fence(&stores, "other", LONG).await.expect("it is free");
}

#[tokio::test]
async fn fences_grow_over_a_crash_of_the_database() {
    let test = "fences_grow_over_a_crash_of_the_database";
    let Some(server) = PostgresServer::start_or_skip(test).await else { return };
    let stores = stores(&PgPool::connect(&server.url()).await.expect("it answers")).await;
    let key = Uuid::now_v7().to_string();
    let before = fence(&stores, &key, Duration::from_millis(1)).await.expect("it is free");
    server.kill(); // which may lose the claim
    server.restart().await.expect("it starts");
    let after = eventually("the key is free", || fence(&stores, &key, LONG)).await;
    assert!(after > before, "{after} after {before}");
}

#[tokio::test]
async fn a_repeat_after_a_crash_of_the_database_has_the_first_message_id() {
    let test = "a_repeat_after_a_crash_of_the_database_has_the_first_message_id";
    // Nobody but the claim itself writes the log down before the crash.
    let server = PostgresServer::builder().option("wal_writer_delay", "10s");
    let Some(server) = server.start_or_skip(test).await else { return };
    let stores = stores(&PgPool::connect(&server.url()).await.expect("it answers")).await;
    let message_id = async || match claim(&stores, "k", Duration::from_millis(1)).await {
        Ok(Claimed::Owned { message_id, .. }) => Ok(message_id),
        other => Err(format!("{other:?}")),
    };
    let first = message_id().await.expect("it is free");
    server.kill();
    server.restart().await.expect("it starts");
    assert_eq!(eventually("the key is free", message_id).await, first);
}

#[tokio::test]
async fn connections_to_a_server_that_only_reads_are_given_up() {
    let test = "connections_to_a_server_that_only_reads_are_given_up";
    let Some(server) = PostgresServer::start_or_skip(test).await else { return };
    let admin = PgPool::connect(&server.url()).await.expect("it answers");
    Stores::migrate(&admin).await.expect("the tables are made");
    let set = async |value: &str| {
        let set = format!("ALTER DATABASE convoke SET default_transaction_read_only = {value}");
        raw_sql(sqlx::AssertSqlSafe(set)).execute(&admin).await.expect("it answers");
    };
    set("on").await; // new connections find a replica
    let stores = Stores::connect(&PgPool::connect(&server.url()).await.expect("it answers")).await;
    let stores = stores.expect("the tables are there, or the database is away");
    claim(&stores, "k", LONG).await.expect_err("it may not write");
    set("off").await;
    eventually("claims are taken", || fence(&stores, "k", LONG)).await;
}

#[tokio::test]
async fn a_pool_recovers_after_a_read_only_phase_and_a_read_only_transaction_is_no_outage() {
    let Some(server) = PostgresServer::start_or_skip("a read-only phase").await else { return };
    let pool = PgPoolOptions::new().max_connections(1).connect(&server.url()).await.expect("it responds");
    let stores = stores(&pool).await;
    let write = "DELETE FROM convoke_claims";
    // The connection is now like one that was opened while the database was read-only.
    pool.execute("SET default_transaction_read_only = on").await.expect("the setting");
    let rejected = pool.execute(write).await.expect_err("it may not write");
    // A transparent wrapper shows only the source.
    assert!(stores.is_outage(std::error::Error::source(&rejected).expect("a source")));
    eventually("the pool has a new connection", async || pool.execute(write).await).await;

    let mut own = pool.begin_with("BEGIN READ ONLY").await.expect("a transaction");
    let rejected = own.execute(write).await.expect_err("it may not write");
    own.rollback().await.expect("it ends");
    eventually("the handler is at fault", async || !stores.is_outage(&rejected)).await;
    assert!(!stores.is_outage(&sqlx::Error::PoolTimedOut), "it may be another database's");
    assert!(!stores.is_outage(&sqlx::Error::Io(std::io::ErrorKind::ConnectionReset.into())));
}

#[tokio::test]
async fn an_outcome_is_stored_while_claims_hold_all_their_connections() {
    let test = "an_outcome_is_stored_while_claims_hold_all_their_connections";
    let Some(server) = PostgresServer::start_or_skip(test).await else { return };
    let pool = PgPool::connect(&server.url()).await.expect("it answers");
    let stores = stores(&pool).await;
    let (key, owner) = (ClaimKey { scope: "failures".into(), key: "running".into() }, Uuid::now_v7());
    let claimed = stores.claim(&key, Claim { owner, message_id: owner, fingerprint: 1, lease: LONG }).await;
    let Ok(Claimed::Owned { fence: running, .. }) = claimed else { panic!("the key is free: {claimed:?}") };

    // Each claim of a key whose row is locked keeps its connection.
    fence(&stores, "stalled", LONG).await.expect("it is free");
    let mut lock = pool.begin().await.expect("it answers");
    lock.execute("SELECT 1 FROM convoke_claims WHERE key = 'stalled' FOR UPDATE").await.expect("the lock");
    let stalled = (0..30).map(|_| Box::pin(claim(&stores, "stalled", LONG)));
    let run = async {
        let holder = ClaimHolder { owner, fence: running };
        let outcome = StoredOutcome { rejected: false, answer: "done".into() };
        assert!(stores.complete(&key, holder, outcome, LONG).await.expect("a connection is left"));
    };
    tokio::select! {
        biased;
        (claimed, ..) = select_all(stalled) => panic!("the run waited for a stalled claim: {claimed:?}"),
        () = run => {}
    }
}
