//! Running handlers call their own service while its only node is stopping.
use std::{sync::Arc, time::Duration};

use convoke::{App, Command, Context, Event, Handled, Mediator, Node, Outcome, SendError, State, handler};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, mpsc};

/// A sent command, a job and an event.
const HANDLERS: u32 = 3;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "stopping.outer.v1")]
struct Outer;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "stopping.happened.v1")]
struct Happened;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "stopping.inner.v1")]
struct Inner;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "stopping.step.v1", idempotent)]
struct Step;

#[derive(Clone)]
struct Stage {
    entered: Arc<Semaphore>,
    go_on: Arc<Semaphore>,
    /// Gets the mediator of each handler whose calls have succeeded.
    finished: mpsc::Sender<Mediator>,
}

impl Stage {
    async fn call_later(&self, cx: &Context) -> Result<(), convoke::Fault> {
        self.entered.add_permits(1);
        self.go_on.acquire().await.unwrap().forget();
        cx.mediator().send(Inner).await.map_err(|error| convoke::Fault::new(error.to_string()))?;
        cx.call(Step).await?.unwrap();
        self.finished.try_send(cx.mediator()).unwrap();
        Ok(())
    }
}

#[handler]
async fn outer(_: Outer, cx: &Context, State(stage): State<Stage>) -> Outcome<Outer> {
    Ok(stage.call_later(cx).await?)
}

#[handler]
async fn happened(_: Happened, cx: &Context, State(stage): State<Stage>) -> Handled {
    Ok(stage.call_later(cx).await?)
}

#[handler]
async fn inner(_: Inner) -> Outcome<Inner> {
    Ok(())
}

#[handler]
async fn step(_: Step) -> Outcome<Step> {
    Ok(())
}

async fn check(start: impl AsyncFnOnce(App) -> Node) {
    let (finished, mut mediators) = mpsc::channel(HANDLERS as usize);
    let stage = Stage { entered: Arc::new(Semaphore::new(0)), go_on: Arc::new(Semaphore::new(0)), finished };
    let app = App::new("stopping").node("n1").state(stage.clone());
    let node = start(app.function(outer).function(happened).function(inner).function(step)).await;
    node.ready(Duration::from_secs(20)).await.unwrap();
    let mediator = node.mediator();
    mediator.enqueue(Outer).await.unwrap();
    mediator.publish(Happened).await.unwrap();
    let stop = async {
        stage.entered.acquire_many(HANDLERS).await.unwrap().forget();
        node.stop().await
    };
    let release = async {
        mediator.stopping().await;
        // Callers that are not handlers are turned away.
        let has_left = || async { matches!(mediator.send(Inner).await, Err(SendError::NoHandler)) };
        convoke_testing::eventually("the node has left its queue groups", has_left).await;
        stage.go_on.add_permits(HANDLERS as usize);
    };
    let (sent, report, ()) =
        tokio::join!(mediator.send(Outer).timeout(Duration::from_secs(20)), stop, release);
    sent.unwrap();
    assert_eq!((mediators.len(), report.lost, report.handed_back), (HANDLERS as usize, 0, 0));
    let late = mediators.try_recv().unwrap().send(Inner).timeout(Duration::from_secs(1)).await;
    assert!(late.is_err(), "a node that has stopped runs nothing");
}

#[tokio::test(start_paused = true)]
async fn nested_calls_succeed_while_the_only_node_stops() {
    check(async |app| app.start().await.unwrap()).await;
}

#[cfg(feature = "nats")]
#[tokio::test(flavor = "multi_thread")]
async fn on_nats_nested_calls_succeed_while_the_only_node_stops() {
    let Some(server) = convoke_testing::servers::NatsServer::start_or_skip("nested calls").await else {
        return;
    };
    let transport = convoke::nats::Transport::connect(server.url()).await.unwrap();
    let stores = transport.stores();
    check(async |app| app.transport(transport).stores(stores).start().await.unwrap()).await;
}
