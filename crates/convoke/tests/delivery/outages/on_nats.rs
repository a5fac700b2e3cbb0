//! Waiting for an outage does not use up the server's deliveries.
use convoke::{App, Node, nats};
use convoke_testing::{eventually, servers::NatsServer};

use super::{
    BAD, Charge, MINUTE, Provider, SECOND, app, dead_letters, enqueue, job, on_node, problems, publish,
};

async fn start(app: App, config: nats::Config) -> Node {
    let transport = nats::Transport::connect_with(config).await.unwrap();
    let stores = transport.stores();
    let node = app.node("n1").transport(transport).stores(stores).start().await.unwrap();
    node.ready(20 * SECOND).await.unwrap();
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn graceful_restarts_during_an_outage_do_not_use_up_the_deliveries_of_a_job() {
    let Some(server) = NatsServer::start_or_skip("outages").await else { return };
    let provider = Provider::down();
    let restart = || start(quick_retries(&provider), nats::Config::new(server.url()).deliveries_max(4));
    let mut node = restart().await;
    enqueue(&node, [1]).await;
    for _ in 0..6 {
        let calls = provider.state().calls.len();
        eventually("the job is retried", || async { provider.state().calls.len() >= calls + 2 }).await;
        node.stop().await;
        node = restart().await;
    }
    provider.state().is_down = false;
    eventually("the job is done", || async { provider.accepted() == 1 }).await;
    assert_eq!(dead_letters(&node).await, 0);
}

fn quick_retries(provider: &Provider) -> App {
    let mut app = app(provider).function(job);
    (app.config_mut().backoff_max, app.config_mut().in_flight_max) = (SECOND / 4, 2);
    app
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_leave_room_for_delayed_jobs_and_the_rest_wait_on_the_node() {
    let Some(server) = NatsServer::start_or_skip("outages").await else { return };
    let (provider, mut config) = (Provider::down(), nats::Config::new(server.url()));
    config.jobs.scheduled_max = 8;
    let node = start(quick_retries(&provider), config).await;
    let delay = async || node.mediator().enqueue(Charge(99)).after(60 * MINUTE).await.unwrap();
    for _ in 0..4 {
        delay().await;
    }
    enqueue(&node, (BAD..BAD + 10).chain(0..10)).await;
    eventually("the jobs are retried", || async { provider.state().calls.len() >= 60 }).await;
    for _ in 0..4 {
        delay().await;
    }
    provider.state().is_down = false;
    eventually("the good jobs are done", || async { provider.accepted() == 10 }).await;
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
