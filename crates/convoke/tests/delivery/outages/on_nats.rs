//! Waiting for an outage does not use up the server's deliveries.
use convoke::{App, Node, nats};
use convoke_testing::{eventually, servers::NatsServer};

use super::{Provider, SECOND, app, dead_letters, enqueue, job, on_node, problems, publish};

async fn start(app: App, config: nats::Config) -> Node {
    let transport = nats::Transport::connect_with(config).await.unwrap();
    let stores = transport.stores();
    let node = app.node("n1").transport(transport).stores(stores).start().await.unwrap();
    node.ready(20 * SECOND).await.unwrap();
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_node_leaves_most_new_jobs_at_the_server() {
    let Some(server) = NatsServer::start_or_skip("outages").await else { return };
    let provider = Provider::down();
    let node = start(app(&provider).function(job), nats::Config::new(server.url())).await;
    enqueue(&node, 0..6).await;
    eventually("the circuit opens", || async { problems(&node).await.0 == ["handler_failing"] }).await;
    enqueue(&node, 6..200).await;
    let calls = provider.state().calls.len();
    eventually("two more trials run", || async { provider.state().calls.len() >= calls + 2 }).await;
    let text = problems(&node).await.1;
    let waiting: u32 =
        text.split("on this node: ").nth(1).unwrap().split(';').next().unwrap().parse().unwrap();
    assert!(waiting < 60, "{text}");
    provider.state().is_down = false;
    eventually("all jobs are done", || async { provider.accepted() == 200 }).await;
    assert_eq!(dead_letters(&node).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn graceful_restarts_of_a_node_do_not_count_as_crashes_of_its_waiting_event() {
    let Some(server) = NatsServer::start_or_skip("outages").await else { return };
    let provider = Provider::down();
    let restart =
        || start(app(&provider).function(on_node), nats::Config::new(server.url()).deliveries_max(4));
    let mut node = restart().await;
    publish(&node, [1], 1).await;
    for _ in 0..6 {
        eventually("the event is retried", || async { problems(&node).await.0 == ["handler_retrying"] })
            .await;
        node.stop().await;
        node = restart().await;
    }
    provider.state().is_down = false;
    eventually("the event is handled", || async { provider.accepted() == 1 }).await;
    assert_eq!(dead_letters(&node).await, 0);
}
