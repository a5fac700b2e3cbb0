//! The handlers on a `TestApp`, with a real database and without a broker.
use std::time::Duration;

use convoke::{Mediator, SendError};
use convoke_testing::{Faults, TestApp, eventually_within};
use futures_util::future::join_all;
use ledger::{
    MIGRATIONS, app,
    messages::{Deposit, EntryPosted, GetBalance, ListEntries, Transfer},
};

async fn start() -> (TestApp, Mediator) {
    let app = TestApp::of(app).sqlite(MIGRATIONS).start().await;
    let acme = app.with_header("tenant", "acme");
    (app, acme)
}

fn deposit(account: &str, cents: i64) -> Deposit {
    Deposit { account: account.into(), cents }
}

fn transfer(from: &str, to: &str, cents: i64) -> Transfer {
    Transfer { from: from.into(), to: to.into(), cents }
}

/// Returns `None` for an unknown account.
async fn balance(tenant: &Mediator, account: &str) -> Option<i64> {
    match tenant.query(GetBalance { account: account.into() }).await {
        Ok(balance) => Some(balance.cents),
        Err(SendError::Rejected(_)) => None,
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn a_deposit_opens_the_account_and_its_retry_adds_nothing() {
    let (_app, acme) = start().await;
    assert_eq!(balance(&acme, "ann").await, None);
    for _ in 0..2 {
        assert_eq!(acme.send(deposit("ann", 100)).idempotency_key("k").await.unwrap().cents, 100);
        assert_eq!(balance(&acme, "ann").await, Some(100));
    }
}

#[tokio::test]
async fn a_transfer_changes_both_accounts_or_neither() {
    let (app, acme) = start().await;
    acme.send(deposit("bob", 100)).await.unwrap();
    for (from, to) in [("bob", "ann"), ("bob", "cy"), ("nobody", "bob")] {
        assert!(matches!(acme.send(transfer(from, to, 101)).await, Err(SendError::Rejected(_))));
    }
    assert_eq!((balance(&acme, "ann").await, balance(&acme, "nobody").await), (None, None));
    assert_eq!(acme.send(transfer("bob", "ann", 30)).await.unwrap().cents, 70);
    assert_eq!((balance(&acme, "ann").await, balance(&acme, "bob").await), (Some(30), Some(70)));
    app.settled().await;
    assert_eq!(app.published::<EntryPosted>().len(), 3);
}

#[tokio::test]
async fn invalid_amounts_and_accounts_are_rejected() {
    let (_app, acme) = start().await;
    for (wrong, field) in [
        (transfer("ann", "bob", 0), "cents"),
        (transfer("ann", "bob", -1), "cents"),
        (transfer("ann", "bob", i64::MAX), "cents"),
        (transfer("ann", "ann", 1), "to"),
        (transfer("", "bob", 1), "from"),
        (transfer("ann", "b\0b", 1), "to"),
    ] {
        let Err(SendError::Invalid(invalid)) = acme.send(wrong).await else { panic!("{field} was accepted") };
        assert_eq!(invalid.violations[0].field, field);
    }
    assert!(matches!(acme.send(deposit("ann", -1)).await, Err(SendError::Invalid(_))));
}

#[tokio::test]
async fn entries_come_in_pages_that_new_entries_do_not_shift() {
    let (_app, acme) = start().await;
    for cents in 1..=4 {
        acme.send(deposit("ann", cents)).await.unwrap();
    }
    let page = async |before| {
        let page = acme.query(ListEntries { account: "ann".into(), before, limit: 2 }).await.unwrap();
        (page.entries.iter().map(|entry| (entry.cents, entry.balance)).collect::<Vec<_>>(), page.next)
    };
    assert_eq!(page(None).await, (vec![(4, 10), (3, 6)], Some(3)));
    acme.send(deposit("ann", 5)).await.unwrap();
    assert_eq!(page(Some(3)).await, (vec![(2, 3), (1, 1)], None));
}

#[tokio::test]
async fn each_deposit_counts_once_while_messages_are_lost_and_duplicated() {
    let app =
        TestApp::of(app).sqlite(MIGRATIONS).faults(Faults::seeded().drop(0.05).duplicate(0.2)).start().await;
    let acme = app.with_header("tenant", "acme");
    // A call that is lost silently ends at its timeout, so that must be much shorter than the wait.
    let (timeout, patience) = (Duration::from_secs(2), Duration::from_secs(60));
    for number in 1..=10 {
        let key = format!("k{number}");
        let sent =
            || acme.send(deposit("ann", 1)).idempotency_key(key.clone()).timeout(timeout).into_future();
        eventually_within(patience, "the deposit is answered", sent).await;
        let asked = || acme.query(GetBalance { account: "ann".into() }).timeout(timeout).into_future();
        assert_eq!(eventually_within(patience, "the query is answered", asked).await.cents, number);
    }
}

#[tokio::test]
async fn concurrent_transfers_on_postgres_neither_deadlock_nor_overdraw() {
    let Some(app) = TestApp::of(app).postgres(MIGRATIONS).start_or_skip("concurrent transfers").await else {
        return;
    };
    let acme = app.with_header("tenant", "acme");
    for account in ["ann", "bob"] {
        acme.send(deposit(account, 100)).await.unwrap();
    }
    let both_ways = (0..10).flat_map(|_| [transfer("ann", "bob", 1), transfer("bob", "ann", 1)]);
    assert!(acme.send_all(both_ways).await.iter().all(Result::is_ok));
    let racing = join_all((0..10).map(|_| acme.send(transfer("ann", "bob", 30)).into_future())).await;
    assert_eq!(racing.iter().filter(|sent| sent.is_ok()).count(), 3);
    assert_eq!((balance(&acme, "ann").await, balance(&acme, "bob").await), (Some(10), Some(190)));
}
