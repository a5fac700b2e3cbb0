//! A node that is not ready leaves commands and queries to the nodes that are.
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use convoke::{App, Command, Context, Node, Outcome, Query, State, handler, in_process::InProcess};
#[cfg(feature = "nats")]
use convoke_testing::servers::NatsServer;
use convoke_testing::{eventually, eventually_within};
use serde::{Deserialize, Serialize};

const PATIENCE: Duration = Duration::from_secs(30);
const ROUNDS: usize = 8;

/// Replies with the node that ran it.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "unready.print.v1", reply = String)]
struct Print;

#[derive(Debug, Clone, Serialize, Deserialize, Query)]
#[query(name = "unready.who.v1", reply = String)]
struct Who;

/// A command that only the new version handles.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "unready.staple.v1")]
struct Staple;

/// The node of each run of `print`.
type Printed = Arc<Mutex<Vec<String>>>;

#[handler]
async fn print(_: Print, cx: &Context, State(printed): State<Printed>) -> Outcome<Print> {
    printed.lock().expect("no handler panics").push(cx.node().to_owned());
    Ok(cx.node().to_owned())
}

#[handler]
async fn who(_: Who, cx: &Context) -> Outcome<Who> {
    Ok(cx.node().to_owned())
}

#[handler]
async fn staple(_: Staple) -> Outcome<Staple> {
    Ok(())
}

/// Starts a node whose health check passes while `has_paper` is true.
async fn start(app: App, printed: &Printed, has_paper: &Arc<AtomicBool>) -> Node {
    let has_paper = has_paper.clone();
    let check = move || std::future::ready(has_paper.load(Ordering::SeqCst).then_some(()).ok_or("no paper"));
    let app = app.state(printed.clone()).function(print).function(who).health_check("printer", check);
    app.start().await.expect("it starts")
}

async fn check_broken_release(app: impl AsyncFn() -> App) {
    let printed = Printed::default();
    let old = start(app().await.node("old"), &printed, &Arc::new(true.into())).await;
    old.ready(PATIENCE).await.expect("it has paper");
    let new = start(app().await.node("new").function(staple), &printed, &Arc::default()).await;
    let mediator = new.mediator();
    for _ in 0..ROUNDS {
        assert_eq!(mediator.send(Print).await.expect("it is retried"), "old");
        assert_eq!(mediator.query(Who).await.expect("it is retried"), "old");
        mediator.enqueue(Print).await.expect("it is stored");
    }
    let runs = || printed.lock().expect("no handler panics").clone();
    eventually("the jobs run", || async { runs().len() == 2 * ROUNDS }).await;
    assert_eq!(runs(), ["old"; 2 * ROUNDS]);
    mediator.send(Staple).await.expect("no other node has this handler");

    old.stop().await;
    mediator.enqueue(Print).await.expect("it is stored");
    assert_eq!(mediator.send(Print).timeout(PATIENCE).await.expect("the last node serves"), "new");
    eventually_within(PATIENCE, "it runs jobs too", async || runs().len() == 2 * ROUNDS + 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_never_gets_ready_takes_only_what_no_ready_node_can() {
    let bus = InProcess::new();
    check_broken_release(async || App::new("unready").transport(bus.another_node())).await;
}

#[cfg(feature = "nats")]
async fn on_nats(server: &NatsServer) -> App {
    let transport = convoke::nats::Transport::connect(server.url()).await.expect("the server is there");
    App::new("unready").stores(transport.stores()).transport(transport)
}

#[cfg(feature = "nats")]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_never_gets_ready_takes_only_what_no_ready_node_can_over_nats() {
    let Some(server) = NatsServer::start_or_skip("a node that never gets ready").await else { return };
    check_broken_release(async || on_nats(&server).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_running_node_yields_while_it_is_unready_even_if_nothing_probes_it() {
    let (bus, printed, has_paper) = (InProcess::new(), Printed::default(), Arc::new(AtomicBool::new(true)));
    let app = |node| App::new("unready").node(node).transport(bus.another_node());
    let _other = start(app("other"), &printed, &Arc::new(true.into())).await;
    let node = start(app("this"), &printed, &has_paper).await;
    let ask = async || node.mediator().query(Who).await.expect("one of them replies");
    assert_eq!(ask().await, "this");
    has_paper.store(false, Ordering::SeqCst);
    eventually_within(PATIENCE, "it yields", async || ask().await == "other").await;
    has_paper.store(true, Ordering::SeqCst);
    node.ready(PATIENCE).await.expect("it has paper again");
    assert_eq!(ask().await, "this");
}

async fn check_draining_node(app: impl AsyncFn() -> App) {
    let (printed, has_paper) = (Printed::default(), Arc::new(AtomicBool::new(true)));
    let node = start(app().await.node("this"), &printed, &has_paper).await;
    let other = start(app().await.node("other"), &printed, &has_paper).await;
    for one in [&other, &node] {
        one.ready(PATIENCE).await.expect("it has paper");
    }
    let runners = async |jobs| {
        for _ in 0..jobs {
            node.mediator().enqueue(Print).await.expect("it is stored");
        }
        let runs = || printed.lock().expect("no handler panics");
        eventually_within(PATIENCE, "the jobs run", async || runs().len() == jobs).await;
        std::mem::take(&mut *runs())
    };
    node.stop_notice().give();
    eventually_within(PATIENCE, "it yields", async || runners(ROUNDS).await == ["other"; ROUNDS]).await;
    other.stop().await;
    assert_eq!(runners(1).await, ["this"], "a request may be waiting for the job");
}

#[tokio::test(start_paused = true)]
async fn a_draining_node_takes_only_the_jobs_that_no_ready_node_can() {
    let bus = InProcess::new();
    check_draining_node(async || App::new("unready").transport(bus.another_node())).await;
}

#[cfg(feature = "nats")]
#[tokio::test(flavor = "multi_thread")]
async fn a_draining_node_takes_only_the_jobs_that_no_ready_node_can_over_nats() {
    let Some(server) = NatsServer::start_or_skip("a draining node").await else { return };
    check_draining_node(async || on_nats(&server).await).await;
}

#[cfg(feature = "nats")]
mod groups {
    use convoke::{Event, Handled};

    use super::*;

    #[derive(Debug, Clone, Serialize, Deserialize, Event)]
    #[event(name = "unready.ordered.v1", key = order)]
    struct Ordered {
        order: usize,
    }

    #[derive(Debug, Clone, Serialize, Deserialize, Event)]
    #[event(name = "unready.rang.v1")]
    struct Rang;

    #[handler(group = "labels")]
    async fn label(_: Ordered, cx: &Context, State(printed): State<Printed>) -> Handled {
        printed.lock().expect("no handler panics").push(cx.node().to_owned());
        Ok(())
    }

    #[handler(group = "labels")]
    async fn ticket(_: Rang, cx: &Context, State(printed): State<Printed>) -> Handled {
        printed.lock().expect("no handler panics").push(cx.node().to_owned());
        Ok(())
    }

    #[handler(group = "labels")]
    async fn added(_: Ordered) -> Handled {
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_node_takes_a_groups_events_only_once_it_has_passed_its_checks_or_is_alone() {
        for (adds_handler, recovers) in [(false, false), (true, true)] {
            let Some(server) = NatsServer::start_or_skip("an unready member").await else { return };
            let app = async |node| on_nats(&server).await.node(node).function(label).function(ticket);
            let (printed, has_paper) = (Printed::default(), Arc::<AtomicBool>::default());
            let old = start(app("old").await, &printed, &Arc::new(true.into())).await;
            old.ready(PATIENCE).await.expect("it has paper");
            let release = if adds_handler { app("new").await.function(added) } else { app("new").await };
            let new = start(release, &printed, &has_paper).await;
            let runners = async || {
                for order in 0..ROUNDS {
                    new.mediator().publish(Ordered { order }).await.expect("it is stored");
                    new.mediator().publish(Rang).await.expect("it is stored");
                }
                let runs = || printed.lock().expect("no handler panics");
                eventually_within(PATIENCE, "the events are handled", async || runs().len() == 2 * ROUNDS)
                    .await;
                std::mem::take(&mut *runs())
            };
            for _ in 0..ROUNDS {
                assert_eq!(runners().await, ["old"; 2 * ROUNDS]);
            }
            if recovers {
                has_paper.store(true, Ordering::SeqCst);
                new.ready(PATIENCE).await.expect("it has paper now");
            } else {
                old.stop().await;
            }
            eventually_within(PATIENCE, "it takes over", async || runners().await == ["new"; 2 * ROUNDS])
                .await;
        }
    }
}
