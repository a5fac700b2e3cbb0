//! Commits with messages of several keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use convoke_core::{
    backend::{
        outbox::{CommitReceipt, CompletionRecord, OutboxCommit, RelayOwner, SplitCommit, StagedRow},
        store::Claimed,
        transport::{PARTITION_UNKEYED, PARTITIONS},
    },
    codec::Codec,
};
use futures_util::future::join_all;
use uuid::Uuid;

use super::{LONG, TestRelay, batch, ending, places_in, replied, rows_in, stored, yours};
use crate::stores::{Fixture, claim, own};

/// The only part of a row that a store looks at.
#[derive(serde::Serialize)]
struct KeyedRow {
    partition: u8,
}

fn keyed(partitions: impl IntoIterator<Item = u8>) -> Vec<StagedRow> {
    let bytes = |partition| Codec::MessagePack.encode(&KeyedRow { partition }).expect("a row can be encoded");
    partitions
        .into_iter()
        .map(|partition| StagedRow { id: Uuid::now_v7(), bytes: bytes(partition) })
        .collect()
}

fn alone() -> CompletionRecord<'static> {
    CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: "k" }
}

impl TestRelay {
    async fn commit_by_key(&self, record: CompletionRecord<'_>, rows: &[StagedRow]) -> SplitCommit {
        let commit = OutboxCommit { record, rows, writes: &[] };
        self.store.commit_by_key(&self.outbox, commit).await.expect("the store answers")
    }

    async fn store_by_key(
        &self,
        record: CompletionRecord<'_>,
        rows: &[StagedRow],
    ) -> Vec<(CommitReceipt, Vec<StagedRow>)> {
        match self.commit_by_key(record, rows).await {
            SplitCommit::Stored(slots) => slots,
            other => panic!("expected the commit to be stored, but it is {other:?}"),
        }
    }

    /// Relays everything, and returns the rows of each slot in the order in which they left.
    async fn drain(&self) -> Vec<Vec<StagedRow>> {
        let mut slots = Vec::new();
        for slot in 0..self.store.slots() {
            let (mut rows, mut next) = (Vec::new(), self.take(slot).await.batch);
            while let Some(batch) = next {
                rows.extend(rows_in(&batch));
                next = self.settle(slot, batch.fence, &places_in(&batch)).await.batch;
            }
            slots.push(rows);
        }
        slots
    }
}

/// The IDs of each key's rows. Rows have equal bytes if and only if they have the same key.
fn ids_by_key<'a>(rows: impl IntoIterator<Item = &'a StagedRow>) -> BTreeMap<Bytes, Vec<Uuid>> {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for row in rows {
        keys.entry(row.bytes.clone()).or_default().push(row.id);
    }
    keys
}

/// Slots are relayed independently, so a key keeps its order only if one slot has all its rows, in commit order.
#[track_caller]
fn assert_in_order(slots: &[Vec<StagedRow>], committed: &[StagedRow]) {
    let mut expected = ids_by_key(committed);
    for (key, ids) in slots.iter().flat_map(ids_by_key) {
        assert_eq!(Some(ids), expected.remove(&key), "the rows of {key:?}");
    }
    assert!(expected.is_empty(), "rows were not relayed: {expected:?}");
}

pub async fn every_key_of_a_commit_keeps_its_order(fixture: &Fixture) {
    let (relay, outcome, checkpoint) = (TestRelay::first(fixture, LONG), replied("ok"), Bytes::from("done"));
    let mut committed = Vec::new();
    for first in 1..=8 {
        let (key, scope) = (fixture.key(&format!("k{first}")), fixture.scope(&format!("n{first}")));
        let holder = own(fixture.claims(), &key, claim(LONG)).await.holder;
        let of_node = CompletionRecord::Checkpoint { scope: &scope, record: &checkpoint, expected: None };
        for record in [ending(&key, holder, &outcome), of_node, alone()] {
            let rows = keyed([first, 0, first, 0]);
            relay.store_by_key(record, &rows).await;
            committed.extend(rows);
        }
    }
    assert_in_order(&relay.drain().await, &committed);
}

/// A node of an older version commits without splitting.
pub async fn a_key_keeps_its_order_behind_rows_of_an_unsplit_commit(fixture: &Fixture) {
    let (relay, outcome) = (TestRelay::first(fixture, LONG), replied("ok"));
    let (old, new) = (keyed(0..8), keyed(0..8));
    for row in old.chunks(1) {
        let key = fixture.key(&row[0].id.to_string());
        let holder = own(fixture.claims(), &key, claim(LONG)).await.holder;
        stored(relay.commit(ending(&key, holder, &outcome), row).await);
    }
    relay.store_by_key(alone(), &new).await;
    assert_in_order(&relay.drain().await, &[old, new].concat());
}

pub async fn each_slot_of_a_commit_has_its_own_receipt(fixture: &Fixture) {
    let (relay, other) = (TestRelay::first(fixture, LONG), TestRelay::second(fixture, LONG));
    let held = other.store_by_key(alone(), &keyed([3])).await[0].0.slot;
    let (scope, checkpoint) = (fixture.scope("n1"), Bytes::from("done"));
    let record = CompletionRecord::Checkpoint { scope: &scope, record: &checkpoint, expected: None };
    let rows = keyed([0, 1, 2, 3, 4, PARTITION_UNKEYED, 5, 6, 0]);
    let slots = relay.store_by_key(record, &rows).await;
    assert_eq!(ids_by_key(slots.iter().flat_map(|(_, rows)| rows)), ids_by_key(&rows));
    let (_, version) = fixture.inbox().load(&scope).await.expect("the store answers").expect("it is stored");
    assert!(slots.iter().any(|(receipt, _)| receipt.slot == held), "{slots:?}");
    for (receipt, rows) in slots {
        assert_eq!(receipt.version, version);
        if receipt.slot == held {
            assert_eq!((receipt.waiting, receipt.relay), (rows.len() as u64 + 1, RelayOwner::Others));
            continue;
        }
        let (fence, places) = yours(&receipt);
        let unsettled = batch(relay.settle(receipt.slot, fence, &[]).await);
        assert_eq!(receipt.waiting, rows.len() as u64);
        assert_eq!((rows_in(&unsettled), places_in(&unsettled)), (rows, places));
    }
}

pub async fn one_full_slot_rejects_the_whole_commit(fixture: &Fixture) {
    let (mut relay, key, outcome) = (TestRelay::first(fixture, LONG), fixture.key("k"), replied("ok"));
    relay.outbox.rows_max = 8;
    let holder = own(fixture.claims(), &key, claim(LONG)).await.holder;
    for full in [0, 3, 7] {
        let waiting = keyed([full; 8]);
        relay.store_by_key(alone(), &waiting).await;
        assert_eq!(
            relay.commit_by_key(ending(&key, holder, &outcome), &keyed(0..8)).await,
            SplitCommit::Full
        );
        assert_in_order(&relay.drain().await, &waiting);
    }
    let claimed = fixture.claims().claim(&key, claim(LONG)).await.expect("the store answers");
    assert!(matches!(claimed, Claimed::Busy { .. }), "{claimed:?}");
}

pub async fn a_repeated_commit_records_the_rows_of_each_key_once(fixture: &Fixture) {
    let (relay, key, outcome) = (TestRelay::first(fixture, LONG), fixture.key("k"), replied("ok"));
    let holder = own(fixture.claims(), &key, claim(LONG)).await.holder;
    for record in [ending(&key, holder, &outcome), alone()] {
        let rows = keyed(0..8);
        let (first, again) =
            (relay.store_by_key(record, &rows).await, relay.store_by_key(record, &rows).await);
        assert_eq!(again.len(), first.len());
        for ((first, _), (again, _)) in first.iter().zip(&again) {
            assert_eq!((again.slot, again.waiting), (first.slot, first.waiting));
            assert!(!matches!(again.relay, RelayOwner::Yours { .. }), "{again:?}");
        }
        assert_in_order(&relay.drain().await, &rows);
    }
}

pub async fn commits_of_the_same_keys_in_opposite_orders_do_not_deadlock(fixture: &Fixture) {
    const ROUNDS: usize = 8;
    let (mut first, mut second) = (TestRelay::first(fixture, LONG), TestRelay::second(fixture, LONG));
    (first.outbox.rows_max, second.outbox.rows_max) = (10_000, 10_000); // enough even for a store with one slot
    let ascending: Vec<u8> = (0..PARTITIONS).collect();
    let descending: Vec<u8> = (0..PARTITIONS).rev().collect();
    let writers =
        [(&first, &ascending), (&second, &descending), (&second, &ascending), (&first, &descending)];
    let commit_rounds = async |(relay, partitions): (&TestRelay, &Vec<u8>)| {
        for _ in 0..ROUNDS {
            relay.store_by_key(alone(), &keyed(partitions.iter().copied())).await;
        }
    };
    join_all(writers.map(commit_rounds)).await;
    let mut waiting = 0;
    for slot in 0..first.store.slots() {
        waiting += first.take(slot).await.waiting;
    }
    assert_eq!(waiting, (writers.len() * ROUNDS * ascending.len()) as u64);
}
