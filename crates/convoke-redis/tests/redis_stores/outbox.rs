//! What is particular to the outbox in Redis: lost answers, other types, and what people see of it.

use std::time::Duration;

use convoke_core::backend::{
    outbox::{
        CommitReceipt, Committed, CompletionRecord, OutboxAdmin as _, OutboxCommit as Recording, OutboxPart,
        OutboxStore, RelayOwner, RelaySettings, RoutingKey, RowResult, SlotLease, StagedRow, Writes,
    },
    store::{Claimed, IdempotencyStore, StoreError, StoreErrorKind},
};
use convoke_redis::{Commit, Config, Slot, Stores, redis};
use convoke_testing::eventually;
use convoke_testing::servers::RedisServer;
use uuid::Uuid;

use crate::support::{LONG, claim, connect, done, key, own, proxied};

fn outbox() -> RelaySettings {
    RelaySettings {
        scope: "convoke:it".into(),
        relay: Uuid::now_v7(),
        lease: LONG,
        rows_max: 1000,
        batch_max: 100,
    }
}

fn rows(count: usize) -> Vec<StagedRow> {
    (0..count).map(|at| StagedRow { id: Uuid::now_v7(), bytes: at.to_string().into() }).collect()
}

async fn append(stores: &Stores, outbox: &RelaySettings, group: &str, rows: &[StagedRow]) -> CommitReceipt {
    let record = CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: group };
    match stores.commit(outbox, Recording { record, rows, writes: &[] }).await.expect("the store answers") {
        Committed::Stored(stored) => stored,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_commit_that_lost_its_answer_records_its_rows_once() {
    let test = "a_commit_that_lost_its_answer_records_its_rows_once";
    let Some(server) = RedisServer::start_or_skip(test).await else { return };
    let (proxy, url) = proxied(&server).await;
    let hasty = Duration::from_millis(300);
    let stores = connect(Config::new(url).command_timeout(hasty).attempt_timeout(hasty / 3)).await;
    let (outbox, rows, claimed, outcome) = (outbox(), rows(2), key("k"), done());
    append(&stores, &outbox, "teaches the script", &[]).await;
    let holder = own(&stores, &claimed, LONG).await;
    let records = [
        CompletionRecord::Claim { key: &claimed, holder, outcome: &outcome, retention: LONG },
        CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: "x" },
    ];
    for record in records {
        let commit = Recording { record, rows: &rows, writes: &[] };
        proxy.drop_replies();
        let error = stores.commit(&outbox, commit).await.expect_err("its answer was dropped");
        assert_eq!(error.kind(), StoreErrorKind::Unavailable, "{error}");
        proxy.heal();
        let again = async || stores.commit(&outbox, commit).await;
        eventually("redis is back", again).await;
        let Committed::Stored(stored) = again().await.expect("the store answers") else {
            panic!("{record:?}")
        };
        assert_eq!((stored.waiting, stored.relay), (2, RelayOwner::Take));
    }
}

#[tokio::test]
async fn what_was_put_aside_is_listed_in_pages_and_can_wait_again() {
    let test = "what_was_put_aside_is_listed_in_pages_and_can_wait_again";
    let Some(server) = RedisServer::start_or_skip(test).await else { return };
    let stores = connect(Config::new(server.url())).await;
    let (outbox, admin) = (outbox(), stores.outbox("convoke", "it"));
    for near in 0..7 {
        let rows = rows(2);
        let stored = append(&stores, &outbox, &near.to_string(), &rows).await;
        let taken = stores.take(&outbox, stored.slot).await.expect("the store answers");
        let batch = taken.batch.expect("there are rows");
        let (place, _) = batch.rows.last().expect("there are rows");
        let aside = RowResult { place: place.clone(), set_aside: Some("too \u{1f4e6} large".into()) };
        let hold = SlotLease { slot: stored.slot, fence: batch.fence };
        stores.settle(&outbox, hold, &[aside]).await.expect("the store answers");
    }
    assert_eq!(admin.count().await.expect("the store answers"), [7, 7]);
    let (mut after, mut places) = (None, Vec::new());
    loop {
        let page = admin.page(OutboxPart::SetAside, after.as_deref(), 3).await.expect("the store answers");
        assert!(
            page.rows.iter().all(|row| row.problem.as_deref() == Some("too \u{1f4e6} large")),
            "{page:?}"
        );
        places.extend(page.rows.into_iter().map(|row| row.place));
        let Some(next) = page.next else { break };
        after = Some(next);
    }
    assert_eq!(places.len(), 7);
    for place in &places {
        assert!(admin.retry(place).await.expect("the store answers"), "{place}");
        assert!(!admin.retry(place).await.expect("the store answers"), "{place} was there twice");
    }
    assert_eq!(admin.count().await.expect("the store answers"), [14, 0]);
    let waiting = admin.page(OutboxPart::Waiting, None, 1000).await.expect("the store answers");
    assert!(waiting.rows.iter().all(|row| row.problem.is_none()) && waiting.next.is_none());
    for wrong in ["", "1", "x:1-1", "1:", "1:*", "64:1-1"] {
        let error = admin.retry(wrong).await.expect_err("it is no place");
        assert_eq!(error.kind(), StoreErrorKind::Refused, "{wrong:?}: {error}");
    }
}

#[tokio::test]
async fn a_server_without_memory_takes_claims_back_and_lets_its_outbox_be_emptied() {
    let test = "a_server_without_memory_takes_claims_back_and_lets_its_outbox_be_emptied";
    let Some(server) = RedisServer::start_or_skip(test).await else { return };
    let stores = connect(Config::new(server.url())).await;
    let (outbox, [released, completed]) = (outbox(), [key("released"), key("completed")]);
    let stored = append(&stores, &outbox, "x", &rows(3)).await;
    let holders = [own(&stores, &released, LONG).await, own(&stores, &completed, LONG).await];
    server.ask("CONFIG SET maxmemory 1").await.expect("it can be asked");
    stores.claim(&key("new"), claim(LONG)).await.expect_err("there is no memory");
    stores.release(&released, holders[0], Duration::ZERO).await.expect("it frees memory");
    assert!(stores.complete(&completed, holders[1], done(), LONG).await.expect("its handler has run"));
    let batch =
        stores.take(&outbox, stored.slot).await.expect("the store answers").batch.expect("there are rows");
    let settled = |(place, _): &(String, _)| RowResult { place: place.clone(), set_aside: None };
    let gone: Vec<_> = batch.rows.iter().map(settled).collect();
    let lease = SlotLease { slot: stored.slot, fence: batch.fence };
    assert_eq!(stores.settle(&outbox, lease, &gone[..1]).await.expect("the store answers").waiting, 2);
    assert_eq!(stores.settle(&outbox, lease, &gone).await.expect("the store answers").waiting, 0);
}

#[tokio::test]
async fn an_outcome_can_be_kept_for_ever() {
    let test = "an_outcome_can_be_kept_for_ever";
    let Some(server) = RedisServer::start_or_skip(test).await else { return };
    let stores = connect(Config::new(server.url())).await;
    let ([plain, staged], outcome) = ([key("plain"), key("staged")], done());
    let holder = own(&stores, &plain, LONG).await;
    assert!(stores.complete(&plain, holder, done(), Duration::MAX).await.expect("the store answers"));
    let holder = own(&stores, &staged, LONG).await;
    let record =
        CompletionRecord::Claim { key: &staged, holder, outcome: &outcome, retention: Duration::MAX };
    let committed = stores.commit(&outbox(), Recording { record, rows: &rows(1), writes: &[] }).await;
    assert!(matches!(committed, Ok(Committed::Stored(_))), "{committed:?}");
    for key in [&plain, &staged] {
        let claimed = stores.claim(key, claim(LONG)).await.expect("the store answers");
        assert_eq!(claimed, Claimed::Done(done()));
    }
}

/// Makes writes beside a row.
async fn make(stores: &Stores, outbox: &RelaySettings, commit: Commit) -> Result<Committed, StoreError> {
    let writes = [Writes::new(commit)];
    OutboxStore::check(stores, &writes[0], RoutingKey::Text("anything")).expect("they are fine");
    let record = CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: "anything" };
    stores.commit(outbox, Recording { record, rows: &rows(1), writes: &writes }).await
}

#[tokio::test]
async fn each_kind_of_write_is_made_and_each_condition_asked() {
    let test = "each_kind_of_write_is_made_and_each_condition_asked";
    let Some(server) = RedisServer::builder().cluster().start_or_skip(test).await else { return };
    let stores = connect(Config::new(server.url()).cluster()).await;
    let (outbox, slot) = (outbox(), Slot::new(9));
    let name = |name: &str| format!("app:{}:{name}", slot.tag());
    let (text, hash, sorted, set) = (name("text"), name("hash"), name("sorted"), name("set"));
    let commit = async |commit| make(&stores, &outbox, commit).await;
    let made = commit(
        Commit::new()
            .if_absent(&text)
            .set(&text, "a")
            .expire(&text, LONG)
            .hash_set(&hash, &[("x", b"1"), ("y", b"\xff")])
            .sorted_add(&sorted, 1.5, "m")
            .set_add(&set, "m"),
    );
    let Committed::Stored(stored) = made.await.expect("the store answers") else {
        panic!("it should be made")
    };
    assert_eq!(stored.slot, slot.number(), "rows lie beside the writes");
    for conflict in [
        Commit::new().if_absent(&text).set(&text, "b"),
        Commit::new().if_present(&name("none")).set(&text, "b"),
        Commit::new().if_value(&text, "b").set(&text, "b"),
        Commit::new().if_field(&hash, "x", "2").set(&text, "b"),
        Commit::new().if_field(&text, "x", "1").set(&text, "b"), // no hash at all
    ] {
        assert_eq!(
            commit(conflict.clone()).await.expect("the store answers"),
            Committed::Conflict,
            "{conflict:?}"
        );
    }
    let refused = commit(Commit::new().set(&text, "b").sorted_add(&hash, 1.0, "m")).await;
    assert_eq!(refused.expect_err("another type").kind(), StoreErrorKind::Refused);
    let ask = async |command: &str, key: &str| -> Option<String> {
        stores.connection().query(redis::cmd(command).arg(key)).await.expect("redis answers")
    };
    assert_eq!(ask("GET", &text).await.as_deref(), Some("a"), "none of them was made");
    let undone = commit(
        Commit::new()
            .if_present(&text)
            .if_value(&text, "a")
            .if_field(&hash, "y", b"\xff")
            .delete(&text)
            .hash_remove(&hash, &["x", "y"])
            .sorted_remove(&sorted, "m")
            .set_remove(&set, "m"),
    );
    assert!(
        matches!(undone.await.expect("the store answers"), Committed::Stored(stored) if stored.waiting == 2)
    );
    for key in [&text, &hash, &sorted, &set] {
        let there: u64 =
            stores.connection().query(redis::cmd("EXISTS").arg(key)).await.expect("redis answers");
        assert_eq!(there, 0, "{key}");
    }
}

#[tokio::test]
async fn on_one_server_any_keys_join_a_commit_and_in_a_cluster_the_refusal_says_why() {
    let test = "on_one_server_any_keys_join_a_commit_and_in_a_cluster_the_refusal_says_why";
    let Some(server) = RedisServer::start_or_skip(test).await else { return };
    let (stores, claimed, outcome) = (connect(Config::new(server.url())).await, key("k"), done());
    let holder = own(&stores, &claimed, LONG).await;
    let writes = [Writes::new(Commit::new().add("stock:a", 3).set("note", "x"))];
    OutboxStore::check(&stores, &writes[0], RoutingKey::Claim(&claimed)).expect("any keys will do");
    let record = CompletionRecord::Claim { key: &claimed, holder, outcome: &outcome, retention: LONG };
    let made = stores.commit(&outbox(), Recording { record, rows: &[], writes: &writes }).await;
    assert!(matches!(made, Ok(Committed::Stored(_))), "{made:?}");
    let stock: u64 =
        stores.connection().query(redis::cmd("GET").arg("stock:a")).await.expect("redis answers");
    assert_eq!(stock, 3);

    let Some(server) = RedisServer::builder().cluster().start_or_skip(test).await else { return };
    let stores = connect(Config::new(server.url()).cluster()).await;
    let refused = OutboxStore::check(&stores, &writes[0], RoutingKey::Claim(&claimed)).expect_err("no tag");
    assert!(refused.to_string().contains("in a Redis Cluster"), "{refused}");
}

#[tokio::test]
async fn a_number_is_changed_within_its_bounds_and_what_cannot_be_written_changes_nothing() {
    let test = "a_number_is_changed_within_its_bounds_and_what_cannot_be_written_changes_nothing";
    let Some(server) = RedisServer::start_or_skip(test).await else { return };
    let done = server.ask("ACL SETUSER small on >pw ~* &* +@all -sadd").await.expect("redis answers");
    assert!(done.contains("OK"), "{done}");
    let url = server.url().replace("redis://", "redis://small:pw@");
    let (stores, outbox) = (connect(Config::new(url)).await, outbox());
    let made = make(&stores, &outbox, Commit::new().add("n", 7).add("n", -2).set("text", "07")).await;
    assert!(matches!(made, Ok(Committed::Stored(_))), "{made:?}");
    for condition in [
        Commit::new().if_at_least("n", 6),
        Commit::new().if_at_least("none", 1),
        Commit::new().if_at_least("text", 8),
    ] {
        let made = make(&stores, &outbox, condition.set("x", "y")).await;
        assert_eq!(made.expect("redis answers"), Committed::Conflict);
    }
    // Two commits of one handler, as for two lines of an order that name one article: the second one sees the first.
    let take = || Writes::new(Commit::new().if_at_least("n", 3).add("n", -3));
    let (writes, record) =
        ([take(), take()], CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: "x" });
    let made = stores.commit(&outbox, Recording { record, rows: &[], writes: &writes }).await;
    assert_eq!(made.expect("redis answers"), Committed::Conflict);
    for (wrong, why) in [
        (Commit::new().hash_set("n", &[("x", b"1")]), "holds a value"),
        (Commit::new().set("z", "b").hash_set("z", &[("x", b"1")]), "holds a value"),
        (Commit::new().set("z", "b").add("z", 1), "holds a value"),
        (Commit::new().add("text", 1), "holds a value"), // `07` is no number to Redis
        (Commit::new().add("n", 1 << 53), "holds a value"),
        (Commit::new().set_add("set", "m"), "allow `+sadd`"),
    ] {
        let writes = [Writes::new(Commit::new().set("x", "y").add("n", 1)), Writes::new(wrong)];
        let record = CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: "anything" };
        let made = stores.commit(&outbox, Recording { record, rows: &[], writes: &writes }).await;
        let error = made.expect_err("it cannot be made");
        assert!(error.kind() == StoreErrorKind::Refused && error.to_string().contains(why), "{error}");
    }
    let kept: (Option<String>, u64) = (
        stores.connection().query(redis::cmd("GET").arg("x")).await.expect("redis answers"),
        stores.connection().query(redis::cmd("GET").arg("n")).await.expect("redis answers"),
    );
    assert_eq!(kept, (None, 5), "nothing of it was made");
}

#[tokio::test]
async fn a_commit_sets_and_removes_ten_thousand_fields_of_a_hash() {
    let Some(server) = RedisServer::start_or_skip("ten thousand fields").await else { return };
    let stores = connect(Config::new(server.url()).command_timeout(LONG).attempt_timeout(LONG)).await;
    let names = Vec::from_iter((0..10_000).map(|number| number.to_string()));
    let fields = Vec::from_iter(names.iter().map(|name| (name.as_str(), name.as_bytes())));
    let removed = Vec::from_iter(names[..9_999].iter().map(String::as_str));
    let commit = Commit::new().delete("prices").hash_set("prices", &fields).hash_remove("prices", &removed);
    let made = make(&stores, &outbox(), commit).await;
    assert!(matches!(made, Ok(Committed::Stored(_))), "{made:?}");
    let left: Vec<(String, String)> =
        stores.connection().query(redis::cmd("HGETALL").arg("prices")).await.expect("redis answers");
    assert_eq!(left, [("9999".to_owned(), "9999".to_owned())]);
    let writes = Writes::new(Commit::new().hash_set("prices", &fields.repeat(2)));
    let too_many = OutboxStore::check(&stores, &writes, RoutingKey::Text("x"));
    assert!(too_many.expect_err("it would block Redis").to_string().contains("at most 10000 fields"));
}

#[tokio::test]
async fn a_removal_from_a_missing_key_does_not_make_it_present() {
    let Some(server) = RedisServer::start_or_skip("a removal from a missing key").await else { return };
    let stores = connect(Config::new(server.url())).await;
    let writes = [Commit::new().set_remove("set", "m"), Commit::new().if_present("set").set("x", "y")]
        .map(Writes::new);
    let record = CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: "x" };
    let made = stores.commit(&outbox(), Recording { record, rows: &[], writes: &writes }).await;
    assert_eq!(made.expect("redis answers"), Committed::Conflict);
}
