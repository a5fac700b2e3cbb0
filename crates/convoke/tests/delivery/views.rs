//! Commands and queries while a node replays its views: none sees only a part of them.
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering},
};
use std::time::Duration;

use convoke::{
    App, Command, Context, Event, Executed, Handled, Node, Outcome, Query, SendError, State, handler,
    in_process::InProcess,
};
use convoke_testing::eventually;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

/// Events that the views are replayed from.
const SOLD: usize = 5;
/// The ones among them that a view which is held up has handled.
const PART: usize = 2;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "views.sold.v1")]
struct Sold;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "views.sell.v1", reply = String)]
struct Sell;

/// Answered with the node and what its view counted.
#[derive(Debug, Clone, Serialize, Deserialize, Query)]
#[query(name = "views.count-sold.v1", reply = (String, usize))]
struct CountSold;

/// Notes what the view of its node has counted.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "views.audit.v1")]
struct Audit;

/// What a node keeps in memory.
#[derive(Clone)]
struct Shop {
    counted: Arc<AtomicUsize>,
    heard: Arc<AtomicUsize>,
    audits: Arc<Mutex<Vec<usize>>>,
    /// Events that the view may still handle.
    gate: Arc<Semaphore>,
}

impl Shop {
    fn new(events: usize) -> Self {
        Self {
            counted: Arc::default(),
            heard: Arc::default(),
            audits: Arc::default(),
            gate: Arc::new(Semaphore::new(events)),
        }
    }

    fn audits(&self) -> Vec<usize> {
        self.audits.lock().expect("no handler panics").clone()
    }

    fn open(&self) {
        self.gate.add_permits(10 * SOLD);
    }

    async fn has_counted(&self, events: usize) {
        eventually("the view counts", || async { self.counted.load(Ordering::SeqCst) == events }).await;
    }
}

#[handler(view)]
async fn count(_: Sold, State(shop): State<Shop>) -> Handled {
    shop.gate.acquire().await?.forget();
    shop.counted.fetch_add(1, Ordering::SeqCst);
    Ok(())
}

#[handler]
async fn hear(_: Sold, State(shop): State<Shop>) -> Handled {
    shop.heard.fetch_add(1, Ordering::SeqCst);
    Ok(())
}

#[handler]
async fn sell(_: Sell, cx: &Context) -> Outcome<Sell> {
    cx.publish(Sold);
    Ok(cx.node().to_owned())
}

#[handler]
async fn count_sold(_: CountSold, cx: &Context, State(shop): State<Shop>) -> Outcome<CountSold> {
    Ok((cx.node().to_owned(), shop.counted.load(Ordering::SeqCst)))
}

#[handler]
async fn audit(_: Audit, State(shop): State<Shop>) -> Outcome<Audit> {
    shop.audits.lock().expect("no handler panics").push(shop.counted.load(Ordering::SeqCst));
    Ok(())
}

/// Sends `Sell` once its node is stopping.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "views.close.v1", reply = String)]
struct Close;

#[handler]
async fn close(_: Close, cx: &Context) -> Outcome<Close> {
    tokio::time::sleep(Duration::from_secs(2)).await;
    Ok(cx.mediator().send(Sell).await.unwrap_or_else(|error| error.to_string()))
}

async fn start(app: App, shop: &Shop) -> Node {
    app.state(shop.clone())
        .function(count)
        .function(hear)
        .function(sell)
        .function(audit)
        .function(count_sold)
        .start()
        .await
        .expect("it starts")
}

/// A node that has seen all there is, on a bus of its own or a server's.
async fn start_first(app: App) -> Node {
    let shop = Shop::new(10 * SOLD);
    let node = start(app.node("first"), &shop).await;
    node.ready(Duration::from_secs(20)).await.expect("its views are whole");
    for _ in 0..SOLD {
        node.mediator().publish(Sold).await.expect("it is stored");
    }
    shop.has_counted(SOLD).await;
    node
}

/// Starts a second node whose replay is held up, and asks both.
async fn check_two_nodes(app: impl AsyncFn() -> App) {
    let first = start_first(app().await).await;
    let shop = Shop::new(PART);
    let second = start(app().await.node("second"), &shop).await;
    shop.has_counted(PART).await;
    for caller in [&first, &second] {
        for _ in 0..20 {
            let answer = caller.mediator().query(CountSold).await.expect("the first node answers");
            assert_eq!(answer, ("first".to_owned(), SOLD));
        }
    }
    let sold = 2 * SOLD;
    for _ in SOLD..sold {
        assert_eq!(second.mediator().send(Sell).await.expect("the first node takes it"), "first");
    }
    eventually("events go on", || async { shop.heard.load(Ordering::SeqCst) == sold - SOLD }).await;
    shop.open();
    second.ready(Duration::from_secs(20)).await.expect("its views are whole");
    shop.has_counted(sold).await;
    let ask = async || second.mediator().query(CountSold).await.expect("both answer");
    eventually("it answers itself again", || async { ask().await == ("second".to_owned(), sold) }).await;
}

#[tokio::test]
async fn while_a_node_replays_its_views_another_one_answers() {
    let bus = InProcess::new();
    check_two_nodes(async || App::new("views").transport(bus.another_node())).await;
}

#[tokio::test]
async fn while_a_node_replays_its_views_another_one_answers_what_travels() {
    let bus = InProcess::new();
    bus.bus().encode_always();
    check_two_nodes(async || App::new("views").transport(bus.another_node())).await;
}

#[cfg(feature = "nats")]
#[tokio::test(flavor = "multi_thread")]
async fn while_a_node_replays_its_views_another_one_answers_over_nats() {
    use convoke::nats::Transport;
    use convoke_testing::servers::NatsServer;

    let Some(server) = NatsServer::start_or_skip("queries while views are replayed").await else { return };
    check_two_nodes(async || {
        let transport = Transport::connect(server.url()).await.expect("the server is there");
        let stores = transport.stores();
        App::new("views").transport(transport).stores(stores)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_lone_node_runs_sent_and_enqueued_commands_only_after_its_replay() {
    let bus = InProcess::new();
    start_first(App::new("views").transport(bus.another_node())).await.stop().await;
    let shop = Shop::new(PART);
    let node = start(App::new("views").node("second").transport(bus.another_node()), &shop).await;
    let mediator = node.mediator();
    mediator.enqueue(Audit).await.expect("it is stored");
    let refused = mediator.send(Audit).await.expect_err("the replay is held up");
    assert!(matches!(refused, SendError::NotReady), "{refused:?}");
    shop.open();
    mediator.send(Audit).await.expect("it is retried");
    eventually("the job runs", || async { shop.audits().len() == 2 }).await;
    assert_eq!(shop.audits(), [SOLD; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_command_right_after_the_start_needs_no_retry() {
    let node = start(App::new("views"), &Shop::new(0)).await;
    node.mediator().send(Audit).timeout(Duration::from_millis(1)).await.expect("the views are ready");
}

#[tokio::test(start_paused = true)]
async fn a_node_alone_answers_when_its_views_are_whole_and_says_so_before() {
    let bus = InProcess::new();
    start_first(App::new("views").transport(bus.another_node())).await.stop().await;
    let shop = Shop::new(PART);
    let node = start(App::new("views").node("second").transport(bus.another_node()), &shop).await;
    shop.has_counted(PART).await;
    let mediator = node.mediator();
    let refused = mediator.query(CountSold).timeout(Duration::from_secs(2)).await.expect_err("a part");
    assert!(matches!(refused, SendError::NotReady), "{refused:?}");
    assert_eq!(refused.executed(), Executed::No);
    assert_eq!(
        refused.to_string(),
        "not ready: the node is unhealthy, or its read model is incomplete or behind"
    );
    let waiting = tokio::spawn(async move { mediator.query(CountSold).await });
    tokio::task::yield_now().await; // it asks before the views are whole
    shop.open();
    assert_eq!(waiting.await.expect("no panic").expect("it waited"), ("second".to_owned(), SOLD));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_node_calls_its_own_handlers_while_the_only_other_node_replays() {
    let bus = InProcess::new();
    let first = start_first(App::new("views").transport(bus.another_node()).function(close)).await;
    let second =
        start(App::new("views").node("second").transport(bus.another_node()), &Shop::new(PART)).await;
    let stop = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        first.stop().await
    };
    let mediator = second.mediator();
    let (seller, _) = tokio::join!(mediator.send(Close).into_future(), stop);
    assert_eq!(seller.expect("it finishes"), "first");
}

#[cfg(feature = "nats")]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_takes_the_lease_only_after_its_replay() {
    use convoke::nats::{Lease, Transport};
    use convoke_testing::servers::NatsServer;

    #[handler(leader)]
    async fn lead(_: Close, cx: &Context) -> Outcome<Close> {
        Ok(cx.node().to_owned())
    }

    let Some(server) = NatsServer::start_or_skip("a lease during a replay").await else { return };
    let app = async || {
        let transport = Transport::connect(server.url()).await.expect("the server is there");
        let app = App::new("views").stores(transport.stores()).transport(transport);
        app.cluster(Lease::new().ttl(Duration::from_secs(2))).function(lead)
    };
    let leader = async |node: &Node| node.mediator().send(Close).timeout(Duration::from_secs(30)).await;
    let (first, shop) = (start_first(app().await).await, Shop::new(PART));
    let replaying = start(app().await.node("replaying"), &shop).await;
    shop.has_counted(PART).await;
    first.stop().await;
    let third = start(app().await.node("third"), &Shop::new(SOLD)).await;
    third.ready(Duration::from_secs(20)).await.expect("it has a leader");
    assert_eq!(leader(&third).await.expect("the leader can run it"), "third");

    third.stop().await;
    shop.open();
    replaying.ready(Duration::from_secs(20)).await.expect("a lone node leads after its replay");
    assert_eq!(leader(&replaying).await.expect("it leads"), "replaying");
}
