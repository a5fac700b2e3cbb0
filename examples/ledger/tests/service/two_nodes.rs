//! Two nodes on NATS and Postgres.
use std::cell::{Cell, RefCell};

use convoke_conformance::is_soak;
use convoke_testing::{eventually_within, servers::Browser};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::nodes::{Answer, Api, PATIENCE, Servers, cents, ledger};

/// Repeats a request while its node is down or reports that it cannot serve it yet.
async fn until_served(request: impl AsyncFn() -> Answer) -> (u16, Value) {
    let served = async || match request().await {
        Ok((status, body)) if status < 502 && body["code"] != "in-progress" => Ok((status, body)),
        unserved => Err(unserved),
    };
    eventually_within(PATIENCE, "the request is served", served).await
}

/// Deposits on one node and reads on the other. Each pair of callers shares its account and keys across two tenants.
async fn write_and_read(apis: &[Api; 2], caller: usize, rounds: usize, on_answer: impl Fn()) {
    let (tenant, amount) = [("acme", 1), ("globex", 1000)][caller % 2];
    let account = format!("account-{}", caller / 2);
    for round in 1..=rounds {
        let (writer, reader) = (&apis[(caller + round) % 2], &apis[(caller + round + 1) % 2]);
        let (key, expected) = (format!("{account}-{round}"), cents(round * amount));
        let written = until_served(async || writer.deposit(tenant, &account, &key, amount).await).await;
        assert_eq!(written, expected, "the deposit {key} of {tenant}");
        on_answer();
        let read = until_served(async || reader.balance(tenant, &account).await).await;
        assert_eq!(read, expected, "the read after the deposit {key} of {tenant}");
    }
}

#[tokio::test]
async fn no_read_is_stale_while_nodes_are_killed_and_restarted() {
    let Some(servers) = Servers::start_or_skip("no stale read").await else { return };
    let (callers, rounds, kills) = if is_soak() { (16, 625, 20) } else { (4, 15, 2) };
    let [a, b] = servers.two_nodes().await;
    let (apis, programs) = ([a.api, b.api], RefCell::new([a.program, b.program]));
    let (answered, between_kills) = (Cell::new(0), callers * rounds / (kills + 1) + 1);
    let on_answer = || {
        answered.set(answered.get() + 1);
        if answered.get() % between_kills == 0 {
            programs.borrow_mut()[answered.get() / between_kills % 2].restart();
        }
    };
    join_all((0..callers).map(|caller| write_and_read(&apis, caller, rounds, on_answer))).await;
    assert_eq!(answered.get() / between_kills, kills);
    println!("{} deposits, each read on the other node, {kills} kills, no stale read", answered.get());
}

#[tokio::test]
async fn tenants_with_the_same_accounts_and_keys_never_see_each_other() {
    let Some(servers) = Servers::start_or_skip("two tenants").await else { return };
    let [a, b] = servers.two_nodes().await;
    let (a, b) = (&a.api, &b.api);
    let (mut acme, mut globex) = (b.live("acme", "ann").await, a.live("globex", "ann").await);

    assert_eq!(a.deposit("acme", "ann", "k1", 100).await.unwrap(), cents(100));
    assert_eq!(b.balance("globex", "ann").await.unwrap().0, 404);
    let transfer = json!({ "from": "ann", "to": "bob", "cents": 60 });
    assert_eq!(b.post("globex", "/transfers", "k2", transfer.clone()).await.unwrap().0, 409);
    assert_eq!(a.post("acme", "/transfers", "k2", transfer).await.unwrap(), cents(40));
    assert_eq!(b.deposit("globex", "ann", "k1", 7).await.unwrap(), cents(7));
    assert_eq!(b.deposit("globex", "ann", "k3", 5).await.unwrap(), cents(12));
    assert_eq!(a.deposit("acme", "ann", "k3", 5).await.unwrap(), cents(45));

    assert_eq!([acme.next().await, acme.next().await, acme.next().await], [100, 40, 45].map(Some));
    assert_eq!([globex.next().await, globex.next().await], [7, 12].map(Some));
    for (tenant, amounts) in [("acme", vec![5, -60, 100]), ("globex", vec![5, 7])] {
        let (_, page) = b.get(tenant, "/accounts/ann/entries").await.unwrap();
        let listed = page["entries"].as_array().unwrap().iter().map(|entry| entry["cents"].as_i64().unwrap());
        assert_eq!(listed.collect::<Vec<_>>(), amounts);
    }
    assert_eq!(a.balance("globex", "bob").await.unwrap().0, 404);
}

#[tokio::test]
async fn the_live_page_recovers_by_itself_after_nats_restarts() {
    let Some(browser) = Browser::start_or_skip("the live page").await else { return };
    let Some(servers) = Servers::start_or_skip("the live page").await else { return };
    let node = servers.spawn("a", ledger());
    let (api, page) = (&node.api, format!("{}/?tenant=acme&account=ann", node.api.url));
    api.ready().await;
    assert_eq!(api.deposit("acme", "ann", "k1", 100).await.unwrap(), cents(100));
    browser.open(&page).await;
    browser.says("cents", "100").await;

    // The page connects while NATS is down, as it does after a proxy has dropped its stream.
    servers.nats.stop().await.unwrap();
    browser.open(&page).await;
    browser.says("state", "Reconnecting").await;
    servers.nats.restart().await.unwrap();
    assert_eq!(until_served(async || api.deposit("acme", "ann", "k2", 5).await).await, cents(105));
    browser.says("cents", "105").await;
    assert_eq!(api.deposit("acme", "ann", "k3", 2).await.unwrap(), cents(107));
    browser.says("cents", "107").await;
}
