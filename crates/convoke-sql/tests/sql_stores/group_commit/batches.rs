//! Claims and settlements that wait at the same time share a statement, and none suffers from another.
use std::time::Duration;

use convoke_core::backend::{
    outbox::{
        Committed, CompletionRecord, OutboxCommit, OutboxStore, RelayOwner, RelaySettings, RowResult,
        SlotLease, SlotState, StagedRow,
    },
    store::{
        Claim, ClaimHolder, ClaimKey, Claimed, IdempotencyStore, StoreError, StoreErrorKind, StoredOutcome,
    },
};
use convoke_sql::{
    Stores,
    sqlx::{AssertSqlSafe, PgPool, Postgres, query_scalar, raw_sql},
};
use convoke_testing::{eventually, servers::PostgresServer};
use futures_util::future::{join, join_all};
use uuid::Uuid;

use crate::support::{LONG, SqliteFile, claim, stores};

/// Nothing but a synced commit writes the log down before a crash.
async fn postgres(test: &str) -> Option<(PostgresServer, PgPool, Stores<Postgres>)> {
    let server = PostgresServer::builder().option("wal_writer_delay", "10s").start_or_skip(test).await?;
    let pool = PgPool::connect(&server.url()).await.expect("it responds");
    let stores = stores(&pool).await;
    Some((server, pool, stores))
}

async fn number(pool: &PgPool, query: &str) -> i64 {
    query_scalar(AssertSqlSafe(query)).fetch_one(pool).await.expect("it responds")
}

fn key(key: impl ToString) -> ClaimKey {
    ClaimKey { scope: "tests".into(), key: key.to_string() }
}

/// Claims the keys `0`, `1` and so on, all at once.
async fn claim_all(stores: &Stores<Postgres>, count: usize) -> Vec<Result<Claimed, StoreError>> {
    join_all((0..count).map(async |key| claim(stores, &key.to_string()).await)).await
}

fn is_owned(claimed: &Result<Claimed, StoreError>, expected: u32) -> bool {
    matches!(claimed, Ok(Claimed::Owned { attempt, .. }) if *attempt == expected)
}

#[tokio::test]
async fn new_and_released_keys_are_claimed_together() {
    let Some((_server, pool, stores)) = postgres("claims together").await else { return };
    for attempt in 1..=2 {
        assert!(claim_all(&stores, 40).await.iter().all(|claimed| is_owned(claimed, attempt)));
        assert!(number(&pool, "SELECT count(DISTINCT xmin::text) FROM convoke_claims").await <= 4);
        raw_sql("UPDATE convoke_claims SET owner = '', lease_until = 0")
            .execute(&pool)
            .await
            .expect("a release");
    }
}

#[tokio::test]
async fn one_of_several_claims_of_a_key_in_a_batch_gets_it() {
    let Some((_server, _, stores)) = postgres("equal claims together").await else { return };
    let claims = join_all(["first", "k", "k", "k"].map(|key| claim(&stores, key))).await;
    assert_eq!(claims.iter().filter(|claimed| is_owned(claimed, 1)).count(), 2, "{claims:?}");
    assert_eq!(claims.iter().filter(|claimed| matches!(claimed, Ok(Claimed::Busy { .. }))).count(), 2);
}

#[tokio::test]
async fn a_key_that_is_locked_or_refused_fails_no_other_claim() {
    let Some((_server, pool, stores)) = postgres("a bad claim in a batch").await else { return };
    claim(&stores, "2").await.expect("it is free");
    raw_sql("UPDATE convoke_claims SET lease_until = 0").execute(&pool).await.expect("it expires");
    let _lock = pool.begin_with("BEGIN; UPDATE convoke_claims SET state = 1").await.expect("the lock");
    let claims = claim_all(&stores, 5).await;
    assert!((0..5).all(|at| is_owned(&claims[at], 1) == (at != 2)), "{claims:?}");
    let batch = "SELECT count(DISTINCT xmin::text) FROM convoke_claims WHERE key IN ('1', '3', '4')";
    assert_eq!(number(&pool, batch).await, 1, "the batch did not wait for the lock");

    let claims = join_all(["a", "b", "no text has \0", "c"].map(|key| claim(&stores, key))).await;
    assert!((0..4).all(|at| is_owned(&claims[at], 1) == (at != 2)), "{claims:?}");
}

#[tokio::test]
async fn a_batch_is_synced_if_one_claim_has_a_key_of_its_caller() {
    let Some((server, _, stores)) = postgres("a synced batch").await else { return };
    let claim = async |own_key: Option<&str>| {
        let (id, lease) = (Uuid::now_v7(), Duration::from_millis(1));
        let key = own_key.map_or_else(|| key(id), key);
        match stores.claim(&key, Claim { owner: id, message_id: id, fingerprint: 1, lease }).await {
            Ok(Claimed::Owned { message_id, .. }) => Ok(message_id),
            other => Err(format!("{other:?}")),
        }
    };
    let first = join_all([None, None, Some("k"), None].map(&claim)).await.remove(2).expect("it is free");
    server.kill();
    server.restart().await.expect("it starts");
    assert_eq!(eventually("the key is free", || claim(Some("k"))).await, first);
}

#[tokio::test]
async fn a_claim_in_an_unknown_state_is_neither_taken_nor_read_as_a_reply() {
    let file = SqliteFile::new();
    let pool = file.pool().await;
    let stores = stores(&pool).await;
    claim(&stores, "k").await.expect("it is free");
    raw_sql("UPDATE convoke_claims SET state = 3, lease_until = 0")
        .execute(&pool)
        .await
        .expect("a newer node");
    for error in [claim(&stores, "k").await.err(), stores.look(&key("k")).await.err()] {
        assert_eq!(error.map(|error| error.kind()), Some(StoreErrorKind::NewerFormat));
    }
}

fn relay() -> RelaySettings {
    RelaySettings {
        scope: "batches".into(),
        relay: Uuid::now_v7(),
        lease: LONG,
        rows_max: 100,
        batch_max: 100,
    }
}

/// Commits one row.
async fn commit(stores: &impl OutboxStore, relay: &RelaySettings, record: CompletionRecord<'_>) -> Committed {
    let rows = [StagedRow { id: Uuid::now_v7(), bytes: "row".into() }];
    stores.commit(relay, OutboxCommit { record, rows: &rows, writes: &[] }).await.expect("it responds")
}

/// Fills a slot for each count with so many rows, and returns their leases.
async fn filled_slots(stores: &impl OutboxStore, relay: &RelaySettings, counts: &[usize]) -> Vec<SlotLease> {
    let mut leases = Vec::new();
    for (at, &count) in counts.iter().enumerate() {
        for _ in 0..count {
            let record = CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: &format!("slot {at}") };
            if let Committed::Stored(receipt) = commit(stores, relay, record).await
                && let RelayOwner::Yours { fence, .. } = receipt.relay
            {
                leases.push(SlotLease { slot: receipt.slot, fence });
            }
        }
    }
    assert_eq!(leases.len(), counts.len(), "the keys have different slots");
    leases
}

/// Settles one row of each slot, all at once, and returns how many wait and the places of the next batch.
async fn settle_all(
    stores: &impl OutboxStore,
    relay: &RelaySettings,
    rows: &[(SlotLease, &str)],
) -> Vec<(u64, Vec<String>)> {
    let settle = async |&(lease, place): &(SlotLease, &str)| {
        let rows = [RowResult { place: place.into(), set_aside: None }];
        let SlotState { waiting, batch, .. } = stores.settle(relay, lease, &rows).await.expect("it responds");
        (waiting, batch.into_iter().flat_map(|batch| batch.rows).map(|(place, _)| place).collect())
    };
    join_all(rows.iter().map(settle)).await
}

async fn check_each_slot_gets_its_own_rows(stores: &impl OutboxStore) {
    let relay = relay();
    let slots = filled_slots(stores, &relay, &[1, 1, 3, 3, 11, 2]).await;
    let stale = SlotLease { fence: slots[5].fence + 1, ..slots[5] };
    let rows =
        [(slots[0], "1"), (slots[1], "1"), (slots[2], "1"), (slots[3], "2"), (slots[4], "1"), (stale, "1")];
    let expected =
        [(0, vec![]), (0, vec![]), (2, vec![2, 3]), (2, vec![1, 3]), (10, (2..=11).collect()), (2, vec![])];
    let expected = expected.map(|(waiting, places)| (waiting, places.iter().map(u8::to_string).collect()));
    assert_eq!(settle_all(stores, &relay, &rows).await, expected);
    assert_eq!(settle_all(stores, &relay, &rows).await, expected, "a repeat subtracts nothing");
}

#[tokio::test]
async fn each_slot_of_a_batch_gets_its_own_next_rows() {
    let file = SqliteFile::new();
    check_each_slot_gets_its_own_rows(&stores(&file.pool().await).await).await;
    let Some((_server, _, stores)) = postgres("slots together").await else { return };
    check_each_slot_gets_its_own_rows(&stores).await;
}

#[tokio::test]
async fn a_locked_slot_holds_up_no_other_settlement() {
    let Some((_server, pool, stores)) = postgres("a locked slot in a batch").await else { return };
    let relay = relay();
    let slots: Vec<_> =
        filled_slots(&stores, &relay, &[1; 4]).await.into_iter().map(|slot| (slot, "1")).collect();
    let lock = format!("BEGIN; SELECT FROM convoke_slots WHERE slot = {} FOR UPDATE", slots[2].0.slot);
    let lock = pool.begin_with(AssertSqlSafe(lock)).await.expect("the lock");
    let unlock = async {
        let left = async || number(&pool, "SELECT count(*) FROM convoke_outbox").await == 1;
        eventually("the other slots are settled", left).await;
        lock.rollback().await.expect("the lock ends");
    };
    assert_eq!(join(settle_all(&stores, &relay, &slots), unlock).await.0, vec![(0, vec![]); 4]);
    assert!(number(&pool, "SELECT count(DISTINCT xmin::text) FROM convoke_slots").await < 4);
}

async fn check_an_outcome_needs_room(stores: &(impl OutboxStore + IdempotencyStore)) {
    let (relay, key) = (RelaySettings { rows_max: 1, ..relay() }, key("k"));
    let outcome = StoredOutcome { rejected: false, answer: "done".into() };
    let mut results = Vec::new();
    for _ in 0..2 {
        // The second claim follows the expired first one, and so has the same slot.
        let (owner, retention) = (Uuid::now_v7(), Duration::ZERO);
        let claimed =
            stores.claim(&key, Claim { owner, message_id: owner, fingerprint: 1, lease: LONG }).await;
        let Ok(Claimed::Owned { fence, .. }) = claimed else { panic!("the key is free: {claimed:?}") };
        for fence in [fence - 1, fence] {
            let holder = ClaimHolder { owner, fence };
            let record = CompletionRecord::Claim { key: &key, holder, outcome: &outcome, retention };
            results.push(commit(stores, &relay, record).await);
        }
    }
    assert!(
        matches!(results[..], [Committed::Fenced, Committed::Stored(_), Committed::Fenced, Committed::Full]),
        "{results:?}"
    );
    assert!(matches!(claim(stores, "k").await, Ok(Claimed::Busy { .. })), "a full slot stores no outcome");
}

#[tokio::test]
async fn an_outcome_and_its_one_row_are_stored_together_or_not_at_all() {
    let file = SqliteFile::new();
    check_an_outcome_needs_room(&stores(&file.pool().await).await).await;
    let Some((_server, _, stores)) = postgres("an outcome and its row").await else { return };
    check_an_outcome_needs_room(&stores).await;
}
