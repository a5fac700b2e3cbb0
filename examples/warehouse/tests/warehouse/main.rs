//! The three services together: in this process, and as processes that die and are replaced.
#![cfg(unix)]

mod node;
mod servers;
mod service;

use std::{
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    time::Duration,
};

use convoke::{App, SendError, in_process::InProcess, redis::Stores};
use convoke_testing::{eventually_within, servers::RedisServer};
use futures_util::future::{join, join_all};
use node::Node;
use servers::Servers;
use service::ServiceClient;
use warehouse::{checkout, payments, stock};
use warehouse_contracts::{
    AddStock, Balance, CheckoutEnded, CheckoutStatus, GetBalance, GetCheckout, GetStock, ReserveStock,
    RunCheckout,
};

/// How long a step may take while nodes die, on a busy machine.
const WITHIN: Duration = Duration::from_secs(30);

#[test]
fn each_service_describes_itself_without_a_server() {
    for (program, message) in [
        (env!("CARGO_BIN_EXE_stock"), "stock.reserve.v1"),
        (env!("CARGO_BIN_EXE_payments"), "payments.charge.v1"),
        (env!("CARGO_BIN_EXE_checkout"), "checkouts.run.v1"),
    ] {
        let said = std::process::Command::new(program).arg("describe").output().expect("it runs");
        let text = String::from_utf8_lossy(&said.stdout);
        assert!(said.status.success() && text.contains(message), "{program}: {said:?}");
    }
}

#[tokio::test]
async fn a_checkout_is_paid_or_refused_and_a_refused_one_gives_the_goods_back() {
    let Some(redis) = RedisServer::start_or_skip("three services in one process").await else { return };
    let redis = Stores::connect(redis.url()).await.expect("redis is there");
    let bus = InProcess::new();
    bus.bus().encode_always();
    let nodes = [stock::app(), payments::app(), checkout::app()].map(|app| {
        let name = app.name().to_owned();
        let app = app.node(name).transport(bus.another_node());
        app.state(redis.connection()).stores(redis.clone()).start()
    });
    let nodes = join_all(nodes).await.into_iter().collect::<Result<Vec<_>, _>>().expect("they start");
    let shop = nodes[0].mediator();

    shop.send(AddStock { sku: "tea".into(), quantity: 5 }).await.expect("there is room");
    for (order, quantity, cents) in [(1, 2, 900), (2, 4, 900), (3, 3, 900_000)] {
        for _a_second_time in [false, true] {
            let run = RunCheckout { order, sku: "tea".into(), quantity, cents };
            shop.enqueue(run).idempotency_key(order.to_string()).await.expect("it is stored");
        }
        bus.bus().settled().await;
    }
    let refused = |reason: &str| CheckoutStatus::Refused { reason: reason.into() };
    for (order, expected) in [
        (1, CheckoutStatus::Paid),
        (2, refused("4 requested, but only 3 in stock")),
        (3, refused("the amount exceeds the bank's limit")),
        (4, CheckoutStatus::Pending),
    ] {
        assert_eq!(shop.query(GetCheckout { order }).await.expect("an answer"), expected, "{order}");
    }
    assert_eq!(shop.query(GetStock { sku: "tea".into() }).await.expect("an answer"), 3);
    assert_eq!(shop.query(GetBalance {}).await.expect("an answer"), Balance { charges: 1, cents: 900 });
}

/// There is much tea and little saffron, and the bank refuses each tenth order.
const DELIVERED: [(&str, u32); 2] = [("tea", 100_000), ("saffron", 50)];

fn cart(order: u64) -> RunCheckout {
    let sku = if order.is_multiple_of(3) { "saffron" } else { "tea" };
    let cents = if order.is_multiple_of(10) { 900_000 } else { 900 };
    RunCheckout { order, sku: sku.into(), quantity: 2, cents }
}

/// Two nodes of a service.
async fn pair(program: &str, service: &str, servers: &Servers) -> [Node; 2] {
    let [first, second] = [format!("{service}1"), format!("{service}2")];
    join(Node::start(program, &first, servers), Node::start(program, &second, servers)).await.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn while_nodes_die_and_are_replaced_no_order_is_lost_and_nobody_is_charged_twice() {
    let Some(servers) = Servers::start_or_skip("six nodes that die and are replaced").await else { return };
    let mut services = [
        pair(env!("CARGO_BIN_EXE_stock"), "stock", &servers).await,
        pair(env!("CARGO_BIN_EXE_payments"), "payments", &servers).await,
        pair(env!("CARGO_BIN_EXE_checkout"), "checkout", &servers).await,
    ];
    let [stock, payments, checkout] = services.each_ref().map(|nodes| ServiceClient::of(nodes));
    for (sku, quantity) in DELIVERED {
        stock.post("/stock", sku, &AddStock { sku: sku.into(), quantity }).await;
    }

    let (orders, trouble_is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let customer = async || {
        while !trouble_is_over.load(Ordering::Relaxed) {
            let order = orders.fetch_add(1, Ordering::Relaxed);
            checkout.post("/checkouts", &order.to_string(), &cart(order)).await;
            until_ended(&checkout, order).await;
        }
    };
    let fifty_more = async || {
        let wanted = orders.load(Ordering::Relaxed) + 50;
        let are_there = async || orders.load(Ordering::Relaxed) >= wanted;
        eventually_within(WITHIN, "orders come in", are_there).await;
    };
    let trouble = async {
        for [first, second] in &mut services {
            fifty_more().await;
            first.crash().await;
            fifty_more().await;
            second.replace().await;
        }
        trouble_is_over.store(true, Ordering::Relaxed);
    };
    join(trouble, join_all((0..8).map(|_| customer()))).await;

    let ended = servers.published().await.checkouts();
    assert_eq!(ended.len() as u64, orders.into_inner(), "each checkout ends once");
    for CheckoutEnded { order, status } in &ended {
        let told: Vec<CheckoutStatus> = checkout.get_of_each(&format!("/checkouts/{order}")).await;
        assert!(told.iter().all(|told| told == status), "order {order} is {status:?}: {told:?}");
    }
    let paid = ended.iter().filter(|checkout| checkout.status == CheckoutStatus::Paid);
    let paid: Vec<_> = paid.map(|checkout| cart(checkout.order)).collect();
    let balance = Balance { charges: paid.len(), cents: paid.iter().map(|cart| cart.cents).sum() };
    assert_eq!(payments.get::<Balance>("/balance").await, balance, "each paid order is charged once");
    for (sku, delivered) in DELIVERED {
        let sold: u32 = paid.iter().filter(|cart| cart.sku == sku).map(|cart| cart.quantity).sum();
        check_stock(sku, i64::from(delivered - sold), &stock, &servers).await;
    }
}

async fn until_ended(checkout: &ServiceClient, order: u64) {
    let path = format!("/checkouts/{order}");
    let ended = async || checkout.get::<CheckoutStatus>(&path).await != CheckoutStatus::Pending;
    eventually_within(WITHIN, "the checkout ends", ended).await;
}

/// Redis, the view of each node and the events say the same, once the goods of refused orders are back.
async fn check_stock(sku: &str, expected: i64, stock: &ServiceClient, servers: &Servers) {
    let is_exact = async || {
        let kept = servers.quantity(sku).await;
        let told: Vec<i64> = stock.get_of_each(&format!("/stock/{sku}")).await;
        if kept == expected && told.iter().all(|&told| told == expected) { Ok(()) } else { Err((kept, told)) }
    };
    eventually_within(WITHIN, &format!("there are {expected} of {sku}"), is_exact).await;
    let changes = servers.published().await.changes(sku);
    assert_eq!(changes.iter().sum::<i64>(), expected, "the events of {sku}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_reservations_at_three_nodes_of_which_one_dies_are_exact() {
    let Some(servers) = Servers::start_or_skip("a thousand reservations").await else { return };
    let start = |name| Node::start(env!("CARGO_BIN_EXE_stock"), name, &servers);
    let mut nodes = join_all(["stock1", "stock2", "stock3"].map(start)).await;
    let stock = ServiceClient::of(&nodes);
    let shop = servers.join(App::new("shop").node("shop")).await;
    let shop = shop.mediator();
    shop.send(AddStock { sku: "tea".into(), quantity: 900 }).await.expect("there is room");

    let reserved = AtomicUsize::new(0);
    let reserve = async |number: usize| {
        let answer = async || {
            let one = ReserveStock { sku: "tea".into(), quantity: 1 };
            match shop.send(one).idempotency_key(number.to_string()).await {
                Ok(()) => Ok(true),
                Err(SendError::Rejected(_)) => Ok(false),
                Err(error) => Err(error), // whoever has a key may ask again until the answer is known
            }
        };
        if eventually_within(WITHIN, "the answer is known", answer).await {
            reserved.fetch_add(1, Ordering::Relaxed);
        }
    };
    let trouble = async {
        eventually_within(WITHIN, "reservations are under way", async || {
            reserved.load(Ordering::Relaxed) > 100
        })
        .await;
        nodes[0].crash().await;
    };
    join(trouble, join_all((0..1000).map(reserve))).await;

    assert_eq!(reserved.into_inner(), 900);
    check_stock("tea", 0, &stock, &servers).await;
    let changes = servers.published().await.changes("tea");
    assert_eq!(changes.iter().filter(|&&change| change == -1).count(), 900);
}
