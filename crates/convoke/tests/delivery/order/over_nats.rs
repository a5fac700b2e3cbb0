//! The same over a real NATS, with nodes as processes: one is killed and one is cut off while the events are published.
use std::{
    env,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use convoke::{
    App, Config, Handled, Node, State, handler,
    nats::{Transport, async_nats},
};
use convoke_conformance::TcpProxy;
use convoke_testing::{TestProcess, eventually_within, servers::NatsServer};

use crate::order::{Book, Changed, EVENTS, STEPS, Started, TURNS, Who, app, publish, runs, said_of_views};

const TOLD: [&str; 4] =
    ["CONVOKE_ORDER_NATS", "CONVOKE_ORDER_NAMESPACE", "CONVOKE_ORDER_BOOK", "CONVOKE_ORDER_LIFE"];
const PATIENCE: Duration = Duration::from_secs(30);

async fn start(app: App, url: &str, namespace: &str) -> Node {
    let mut config = Config::default();
    config.namespace = namespace.to_owned();
    start_with(app, url, config).await
}

async fn start_with(app: App, url: &str, config: Config) -> Node {
    let transport = Transport::connect(url).await.expect("an address");
    let stores = transport.stores();
    let node = app.config(config).transport(transport).stores(stores).start().await.expect("it starts");
    node.ready(PATIENCE).await.expect("its server is there");
    node
}

/// A process of the test below. It ends when its standard input does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the other test starts it"]
async fn node_process() {
    let [url, namespace, book, life] = TOLD.map(|name| env::var(name).expect("the other test tells it"));
    let (node, _) = life.split_once('/').expect("a node and a number");
    let node = start(app(node, &Book::open(Path::new(&book), &life)), &url, &namespace).await;
    TestProcess::say_ready();
    TestProcess::hung_up().await;
    node.stop().await;
}

async fn run(server: &NatsServer, namespace: &str) {
    let folder = tempfile::tempdir().expect("a folder");
    let (path, url) = (folder.path().join("book"), server.url());
    let link = TcpProxy::to_port(server.port()).await.expect("a port");
    let through_link = format!("nats://{}", link.address());
    let begin = |url: &str, life: &str| {
        let told = [url.to_owned(), namespace.to_owned(), path.display().to_string(), life.to_owned()];
        TestProcess::start("order::over_nats::node_process", TOLD.into_iter().zip(told))
    };
    let (first, _second, _third) =
        tokio::join!(begin(&url, "n1/1"), begin(&through_link, "n2/1"), begin(&url, "n3/1"));
    let publisher = start(App::new("publisher").node("p1"), &url, namespace).await;
    // in the midst of a turn: the slow key has an event in hand and others to come
    let turn = |number: usize| number * TURNS * STEPS + 2;
    publish(&publisher.mediator(), 0..turn(10)).await;
    drop(first);
    publish(&publisher.mediator(), turn(10)..turn(15)).await;
    let _first = begin(&url, "n1/2").await;
    publish(&publisher.mediator(), turn(15)..turn(20)).await;
    link.cut();
    publish(&publisher.mediator(), turn(20)..EVENTS).await;
    let _fourth = begin(&url, "n4/1").await; // its view is replayed
    let book = Book::open(&path, "reader");
    let (nodes, views) = (["n1", "n2", "n3"], ["n1", "n2", "n3", "n4"]);
    let all = nodes.map(|node| (Who::Node, node)).into_iter().chain(views.map(|node| (Who::View, node)));
    let all: Vec<_> = all.chain([(Who::Group, "")]).collect();
    eventually_within(PATIENCE, "every subscription has handled every event", || async {
        let behind = all.iter().map(|(who, node)| (who, node, book.handled(*who, node)));
        let behind: Vec<_> = behind.filter(|(_, _, handled)| *handled < EVENTS).collect();
        if behind.is_empty() { Ok(()) } else { Err(format!("{behind:?}")) }
    })
    .await;
    all.iter().for_each(|(who, node)| book.check(*who, node));
    publisher.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn over_nats_they_are_in_order_also_when_a_node_is_killed_and_a_link_is_cut() {
    // Each round's namespace reserves storage that it never uses. By default, the free disk space limits reservations.
    let server = NatsServer::builder().config_text("jetstream { max_file_store: 1TB }");
    let Some(server) = server.start_or_skip("order").await else { return };
    for number in 0..runs() {
        run(&server, &format!("order{number}")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_of_a_nats_stream_that_has_dropped_its_beginning_says_so() {
    let Some(server) = NatsServer::start_or_skip("a stream without its beginning").await else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let view = |node: &str| {
        let book = Book::open(&folder.path().join("book"), node);
        App::new("order").node(node).state(book).function(crate::order::saw_started)
    };
    let one = start(view("n1"), &server.url(), "convoke").await;
    publish(&one.mediator(), 0..3).await;
    assert_eq!(said_of_views(&one).await, None);
    let client = async_nats::connect(server.url()).await.expect("a client");
    let stream = async_nats::jetstream::new(client).get_stream("CONVOKE_EVENTS").await.expect("a stream");
    stream.purge().sequence(3).await.expect("the first two are dropped");
    let two = start(view("n2"), &server.url(), "convoke").await;
    let said = said_of_views(&two).await.expect("it lacks two events");
    assert!(said.contains("events published before 20"), "{said}");
    one.stop().await;
    two.stop().await;
}

/// Events that are handled behind a slow one: more than a node's record has ranges for.
const BEHIND: usize = 1200;

/// Never ends with the first event.
#[handler]
async fn hangs(event: Started, State(handled): State<Arc<AtomicUsize>>) -> Handled {
    if event.key == 0 {
        std::future::pending::<()>().await;
    }
    handled.fetch_add(1, Ordering::SeqCst);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_handled_behind_a_slow_event_does_not_run_again_after_a_restart() {
    let Some(server) = NatsServer::start_or_skip("behind a slow event").await else { return };
    let handled = Arc::new(AtomicUsize::new(0));
    let mut config = Config::default();
    config.leave_timeout = Duration::from_secs(1);
    let begin = async || {
        let app = App::new("order").node("n1").state(handled.clone()).function(hangs);
        start_with(app, &server.url(), config.clone()).await
    };
    let one = begin().await;
    let mediator = one.mediator();
    mediator.publish(Started { key: 0 }).await.expect("it is stored");
    for key in 1..=BEHIND {
        mediator.publish(Started { key }).await.expect("it is stored");
        mediator.publish(Changed { key }).await.expect("it is stored"); // of no handler here
    }
    let counted = |most: usize| {
        let handled = handled.clone();
        move || std::future::ready(if handled.load(Ordering::SeqCst) >= most { Ok(()) } else { Err(most) })
    };
    eventually_within(PATIENCE, "all others are handled", counted(BEHIND)).await;
    one.stop().await;
    let two = begin().await;
    two.mediator().publish(Started { key: BEHIND + 1 }).await.expect("it is stored");
    eventually_within(PATIENCE, "the newest one is handled", counted(BEHIND + 1)).await;
    assert_eq!(handled.load(Ordering::SeqCst), BEHIND + 1, "and none of the others again");
    two.stop().await;
}
