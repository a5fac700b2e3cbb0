//! Outcomes that are stored at the same time share a transaction, and none suffers from another.
mod batches;

use std::time::Duration;

use convoke_core::backend::store::{
    Claim, ClaimHolder, ClaimKey, Claimed, IdempotencyStore, StoreError, StoreErrorKind, StoredOutcome,
};
use convoke_sql::{
    Stores,
    sqlx::{PgPool, Postgres, Row as _, query_scalar, raw_sql},
};
use convoke_testing::servers::PostgresServer;
use futures_util::future::join_all;
use uuid::Uuid;

use crate::support::{SqliteFile, stores};

const LONG: Duration = Duration::from_secs(600);

/// A run that holds its claim, and has an outcome to store.
struct FinishedRun {
    key: ClaimKey,
    holder: ClaimHolder,
    outcome: StoredOutcome,
}

impl FinishedRun {
    async fn complete(&self, stores: &dyn IdempotencyStore) -> Result<bool, StoreError> {
        stores.complete(&self.key, self.holder, self.outcome.clone(), LONG).await
    }
}

async fn claim(stores: &dyn IdempotencyStore, key: &ClaimKey, owner: Uuid) -> Claimed {
    let claim = Claim { owner, message_id: owner, fingerprint: 1, lease: LONG };
    stores.claim(key, claim).await.expect("the database answers")
}

/// Claims the keys `0`, `1` and so on. Each run has another answer, and every second one is a rejection.
async fn finished_runs(stores: &dyn IdempotencyStore, count: usize) -> Vec<FinishedRun> {
    let mut runs = Vec::new();
    for number in 0..count {
        let (key, owner) = (ClaimKey { scope: "batches".into(), key: number.to_string() }, Uuid::now_v7());
        let Claimed::Owned { fence, .. } = claim(stores, &key, owner).await else {
            panic!("the key is free")
        };
        let outcome = StoredOutcome { rejected: number % 2 == 1, answer: vec![0; number].into() };
        runs.push(FinishedRun { key, holder: ClaimHolder { owner, fence }, outcome });
    }
    runs
}

async fn complete_together(
    stores: &dyn IdempotencyStore,
    runs: &[FinishedRun],
) -> Vec<Result<bool, StoreErrorKind>> {
    join_all(runs.iter().map(async |run| run.complete(stores).await.map_err(|error| error.kind()))).await
}

async fn postgres(test: &str) -> Option<(PostgresServer, PgPool, Stores<Postgres>)> {
    let server = PostgresServer::start_or_skip(test).await?;
    let pool = PgPool::connect(&server.url()).await.expect("it answers");
    let stores = stores(&pool).await;
    Some((server, pool, stores))
}

/// The most outcomes that one transaction has stored.
async fn largest_batch(pool: &PgPool) -> i64 {
    let largest = "SELECT count(*) FROM convoke_claims WHERE state <> 0 GROUP BY xmin::text ORDER BY 1 DESC";
    query_scalar(largest).fetch_one(pool).await.expect("an outcome is stored")
}

async fn check_each_gets_its_own_result(stores: &dyn IdempotencyStore) {
    let mut runs = finished_runs(stores, 5).await;
    runs[1].holder.fence -= 1;
    runs[2].holder.owner = Uuid::now_v7();
    let stored = [true, false, false, true, true];
    assert_eq!(complete_together(stores, &runs).await, stored.map(Ok));
    assert_eq!(complete_together(stores, &runs).await, stored.map(Ok), "a repeat gets the same results");
    for (run, is_stored) in runs.into_iter().zip(stored) {
        let repeat = claim(stores, &run.key, Uuid::now_v7()).await;
        assert_eq!(repeat == Claimed::Done(run.outcome), is_stored, "{repeat:?}");
    }
}

#[tokio::test]
async fn claims_that_wait_together_on_sqlite_share_a_transaction() {
    let file = SqliteFile::new();
    let pool = file.pool().await;
    let stores = stores(&pool).await;
    // Each transaction appends the pages that it changed to the log.
    let logged_pages = async || {
        let mut reader = pool.acquire().await.expect("it responds");
        raw_sql("SELECT 1 FROM convoke_schema").execute(&mut *reader).await.expect("it opens the log");
        let checkpoint = raw_sql("PRAGMA wal_checkpoint(PASSIVE)").fetch_one(&mut *reader).await;
        checkpoint.expect("it responds").get::<i64, _>(1)
    };
    finished_runs(&stores, 1).await;
    logged_pages().await;
    let keys: Vec<_> =
        (0..50).map(|key| ClaimKey { scope: "together".into(), key: key.to_string() }).collect();
    let claims = join_all(keys.iter().map(|key| claim(&stores, key, Uuid::now_v7()))).await;
    assert!(claims.iter().all(|claim| matches!(claim, Claimed::Owned { .. })));
    let pages = logged_pages().await;
    assert!((1..50).contains(&pages), "{pages} pages were written");
}

/// One turn at a connection for each would let leases run out on a slow database.
#[tokio::test]
async fn renewals_and_releases_that_wait_together_share_a_transaction() {
    let Some((_server, pool, stores)) = postgres("renewals together").await else { return };
    let runs = finished_runs(&stores, 40).await;
    let transactions = async || -> i64 {
        let count = "SELECT count(DISTINCT xmin::text) FROM convoke_claims";
        query_scalar(count).fetch_one(&pool).await.expect("it responds")
    };
    let renewed = join_all(runs.iter().map(|run| stores.renew(&run.key, run.holder, LONG))).await;
    assert!(renewed.into_iter().all(|renewed| renewed.expect("it responds")));
    assert!(transactions().await <= 4);
    assert!(matches!(claim(&stores, &runs[0].key, Uuid::now_v7()).await, Claimed::Busy { .. }));

    let released = join_all(runs.iter().map(|run| stores.release(&run.key, run.holder, LONG))).await;
    assert!(released.iter().all(Result::is_ok));
    assert!(transactions().await <= 4);
    assert!(!stores.renew(&runs[0].key, runs[0].holder, LONG).await.expect("it responds"));
    assert!(matches!(claim(&stores, &runs[0].key, Uuid::now_v7()).await, Claimed::Owned { attempt: 2, .. }));
}

#[tokio::test]
async fn each_outcome_of_a_batch_gets_its_own_result() {
    let file = SqliteFile::new();
    check_each_gets_its_own_result(&stores(&file.pool().await).await).await;
    let Some((_server, _, stores)) = postgres("each_outcome_of_a_batch").await else { return };
    check_each_gets_its_own_result(&stores).await;
}

#[tokio::test]
async fn a_transaction_stores_many_outcomes_and_at_most_128() {
    let Some((_server, pool, stores)) = postgres("a_transaction_stores_many_outcomes").await else { return };
    let runs = finished_runs(&stores, 150).await;
    assert_eq!(complete_together(&stores, &runs).await, [Ok(true); 150]);
    let largest = largest_batch(&pool).await;
    assert!((2..=128).contains(&largest), "{largest}");
}

#[tokio::test]
async fn an_answer_above_16_kib_is_stored_by_itself() {
    let Some((_server, pool, stores)) = postgres("an_answer_above_16_kib").await else { return };
    let mut runs = finished_runs(&stores, 2).await;
    runs[0].outcome.answer = vec![0; 16 * 1024 + 1].into();
    assert_eq!(complete_together(&stores, &runs).await, [Ok(true); 2]);
    assert_eq!(largest_batch(&pool).await, 1);
}

#[tokio::test]
async fn an_outcome_that_the_database_refuses_fails_no_other() {
    let Some((_server, pool, stores)) = postgres("an_outcome_that_the_database_refuses").await else {
        return;
    };
    let runs = finished_runs(&stores, 3).await;
    raw_sql("ALTER TABLE convoke_claims ADD CHECK (key <> '1' OR state = 0)")
        .execute(&pool)
        .await
        .expect("the check");
    assert_eq!(complete_together(&stores, &runs).await, [Ok(true), Err(StoreErrorKind::Refused), Ok(true)]);
}

#[tokio::test]
async fn a_locked_claim_holds_up_no_other_outcome() {
    let Some((_server, pool, stores)) = postgres("a_locked_claim_holds_up_no_other").await else { return };
    let runs = finished_runs(&stores, 3).await;
    let mut lock = pool.begin().await.expect("a transaction");
    raw_sql("SELECT FROM convoke_claims WHERE key = '1' FOR UPDATE")
        .execute(&mut *lock)
        .await
        .expect("the lock");
    assert_eq!(
        complete_together(&stores, &runs).await,
        [Ok(true), Err(StoreErrorKind::Unavailable), Ok(true)]
    );
}
