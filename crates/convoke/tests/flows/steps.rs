//! Steps of a handler.
use std::{sync::atomic::Ordering, time::Duration};

use convoke::{App, Context, Handled, Outcome, State, dead_letter::DeadLetterFilter, handler};
use convoke_testing::{Subject, TestApp, assert_idempotent};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::shop::{Charge, Fulfil, Fulfilled, OrderFulfilled, Release, Reserve, Shop, app};

#[handler(timeout = "1m")]
async fn fulfil(cmd: Fulfil, cx: &Context, State(shop): State<Shop>) -> Outcome<Fulfil> {
    let order = cmd.order;
    let stock = cx.call(Reserve { order }).await??;
    if let Err(refusal) = cx.call(Charge { order, cents: cmd.cents }).await? {
        cx.enqueue(Release { order, stock }); // leaves with the outcome
        return Ok(Fulfilled::No { why: refusal.code });
    }
    let label = async |id| {
        shop.print()?;
        shop.note("label", order, id).await;
        Ok::<_, std::io::Error>(())
    };
    cx.once("label", label).await?;
    cx.publish(OrderFulfilled { order });
    Ok(Fulfilled::Yes)
}

fn with(flow: fn(App) -> App) -> Subject<Shop> {
    let all = ["reserved", "charged", "label", "released"];
    Subject::new(async || Shop::default(), async move |shop| flow(app(shop, "n1")))
        .probe(async move |shop| shop.counts(all))
}

#[tokio::test(start_paused = true)]
async fn a_flow_goes_through_its_steps() {
    let shop = Shop::default();
    let node = TestApp::start(app(&shop, "n1").function(fulfil)).await;
    let fulfil =
        async |order, cents| node.send(Fulfil { order, cents }).timeout(Duration::from_secs(30)).await;
    assert_eq!(fulfil(1, 50).await.unwrap(), Fulfilled::Yes);
    assert_eq!(fulfil(2, 500).await.unwrap(), Fulfilled::No { why: "declined".into() });
    node.settled().await;
    assert_eq!(shop.counts(["reserved", "charged", "released"]), [(2, 1), (1, 1), (1, 1)]);
}

/// Its node dies before and after each call outside, and at each await of the flow and of its steps.
#[test]
fn a_flow_that_dies_anywhere_has_each_effect_once() {
    assert_idempotent(with(|app| app.function(fulfil)), Fulfil { order: 1, cents: 50 });
}

#[test]
fn a_refused_flow_that_dies_anywhere_compensates_once() {
    assert_idempotent(with(|app| app.function(fulfil)), Fulfil { order: 1, cents: 500 });
}

/// The same flow without steps: what it sent before it died is sent again under another id.
mod plain {
    use super::*;

    #[handler(timeout = "1m")]
    pub(super) async fn fulfil(cmd: Fulfil, cx: &Context) -> Outcome<Fulfil> {
        let (mediator, order) = (cx.mediator(), cmd.order);
        mediator.send(Reserve { order }).await?;
        mediator.send(Charge { order, cents: cmd.cents }).await?;
        Ok(Fulfilled::Yes)
    }
}

#[test]
#[should_panic(expected = "`orders.fulfil.v1` is not idempotent")]
fn without_steps_a_flow_that_dies_charges_twice() {
    assert_idempotent(with(|app| app.function(plain::fulfil)), Fulfil { order: 1, cents: 50 });
}

/// Steps side by side, one of them in a race against a timer.
mod side_by_side {
    use super::*;

    #[handler(timeout = "1m")]
    pub(super) async fn fulfil(cmd: Fulfil, cx: &Context) -> Outcome<Fulfil> {
        let reserve = |order| cx.call(Reserve { order }).into_future();
        let (stock, other) = tokio::join!(reserve(cmd.order), reserve(cmd.order + 1));
        assert_ne!(stock??, other??);
        let charge = cx.call(Charge { order: cmd.order, cents: cmd.cents }).into_future();
        tokio::time::timeout(Duration::from_secs(20), charge).await???;
        Ok(Fulfilled::Yes)
    }
}

#[test]
fn steps_run_side_by_side_and_in_races() {
    assert_idempotent(with(|app| app.function(side_by_side::fulfil)), Fulfil { order: 1, cents: 50 });
}

/// What it sends is another content in each run.
mod unsteady {
    use super::*;

    #[handler(timeout = "1m")]
    pub(super) async fn fulfil(cmd: Fulfil, cx: &Context) -> Outcome<Fulfil> {
        let order = cmd.order;
        cx.call(Release { order, stock: Uuid::now_v7() }).named("give back").await??;
        Ok(Fulfilled::Yes)
    }
}

#[test]
#[should_panic(expected = "step `give back` was sent with a different payload by an earlier attempt")]
fn a_step_with_a_new_id_in_each_run_is_named() {
    assert_idempotent(with(|app| app.function(unsteady::fulfil)), Fulfil { order: 1, cents: 50 });
}

/// The next version of the flow: a step is new, one is gone, and the rest has another order.
mod next {
    use super::*;

    #[handler(timeout = "1m")]
    pub(super) async fn fulfil(cmd: Fulfil, cx: &Context) -> Outcome<Fulfil> {
        let order = cmd.order;
        cx.once("check", async |_| Ok::<_, std::io::Error>(())).await?;
        cx.call(Charge { order, cents: cmd.cents }).await??;
        cx.call(Reserve { order }).await??;
        cx.publish(OrderFulfilled { order });
        Ok(Fulfilled::Yes)
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_flow_goes_on_where_it_stopped_when_a_later_version_is_replayed() {
    let shop = Shop::default();
    shop.printer_is_broken.store(true, Ordering::SeqCst);
    let node = TestApp::start(app(&shop, "n1").function(fulfil)).await;
    node.enqueue(Fulfil { order: 1, cents: 50 }).await.unwrap();
    node.settled().await;
    assert_eq!(node.dead_letters().len(), 1);
    assert_eq!(shop.counts(["reserved", "charged"]), [(1, 1), (1, 1)]);

    sleep(Duration::from_hours(20 * 24)).await;
    let node = node.restart(app(&shop, "n1").function(next::fulfil)).await;
    let letters = node.node().dead_letters().unwrap();
    let soon = || Instant::now() + Duration::from_secs(5);
    for letter in letters.list(&DeadLetterFilter::all(), 0, 10, soon()).await.unwrap().letters {
        assert!(letters.replay(letter.number, soon()).await.unwrap());
    }
    node.settled().await;
    assert_eq!(shop.counts(["reserved", "charged", "fulfilled"]), [(1, 1), (1, 1), (1, 1)]);
}

/// Every node has steps of its own for an event.
#[handler]
async fn warm(event: OrderFulfilled, cx: &Context, State(shop): State<Shop>) -> Handled {
    let warm = async |id| {
        shop.note("warmed", event.order, id).await;
        Ok::<_, std::io::Error>(())
    };
    Ok(cx.once("warm", warm).await?)
}

#[tokio::test(start_paused = true)]
async fn a_handler_of_every_node_has_steps_on_every_node() {
    let shop = Shop::default();
    let app = |node: &str| App::new("flows").node(node).state(shop.clone()).function(warm);
    let one = TestApp::start(app("n1")).await;
    let _two = one.start_beside(app("n2")).await;
    one.publish(OrderFulfilled { order: 1 }).await.unwrap();
    one.settled().await;
    assert_eq!(shop.count("warmed"), (1, 2));
}

mod loops {
    use super::*;

    #[handler]
    pub(super) async fn fulfil(cmd: Fulfil, cx: &Context) -> Outcome<Fulfil> {
        for _parcel in 0..2 {
            cx.once("label", async |_| Ok::<_, std::io::Error>(())).await?;
        }
        cx.publish(OrderFulfilled { order: cmd.order });
        Ok(Fulfilled::Yes)
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_step_of_the_same_name_is_refused() {
    let node = TestApp::start(app(&Shop::default(), "n1").function(loops::fulfil)).await;
    node.enqueue(Fulfil { order: 1, cents: 50 }).await.unwrap();
    node.settled().await;
    let letters = node.dead_letters();
    assert!(letters[0].errors[0].starts_with("two steps of one handler are named `label`"), "{letters:?}");
}
