//! The move to NATS loses nothing to the broker's limits, and repeats nothing.
use std::sync::atomic::Ordering;

use convoke::{Event, Handled, Node, State, handler, nats, sql::sqlx::query};
use convoke_testing::servers::NatsServer;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::{HOUR, Moved, PATIENCE, Shop, WAITING, Work, World, ready};

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "alone.loaded.v1")]
struct Loaded(String);

#[handler(group = "haulers")]
async fn haul(_event: Loaded, State(world): State<World>) -> Handled {
    world.enter().await;
    Ok(())
}

#[handler]
async fn overhear(event: Moved, State(world): State<World>) -> Handled {
    world.followed.lock().unwrap().push(-event.number);
    Ok(())
}

async fn servers() -> Option<(Shop, NatsServer)> {
    Some((Shop::postgres().await?, NatsServer::start_or_skip("a move").await?))
}

async fn start_on(shop: &Shop, world: &World, config: nats::Config) -> Node {
    ready(shop.app("shop", world).transport(nats::Transport::connect_with(config).await.unwrap())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_fails_and_moves_nothing_if_the_waiting_events_may_not_fit_the_stream() {
    let Some((shop, server)) = servers().await else { return };
    let node = ready(shop.app("shop", &World::default()).function(haul)).await;
    for _ in 0..20 {
        node.mediator().publish(Loaded("x".repeat(100_000))).await.unwrap();
    }
    drop(node);

    let config = nats::Config::new(server.url()).events(|events| events.stream_bytes_max = 3 << 20);
    let transport = nats::Transport::connect_with(config).await.unwrap();
    let app = shop.app("shop", &World::open()).function(haul).transport(transport);
    let error = app.start().await.unwrap_err();
    assert!(error.to_string().contains("or raise `events.stream_bytes_max`"), "{error}");
    assert_eq!(shop.count(WAITING).await, 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_fails_if_another_group_may_have_forgotten_a_waiting_event() {
    const OF_REMOVED_GROUP: &str =
        "UPDATE convoke_queue SET queue = 'group:removed', stored_at = stored_at - 8 * 86400000";
    let Some((shop, server)) = servers().await else { return };
    let node = shop.start(&World::default()).await;
    node.mediator().publish(Moved { key: "a".into(), number: 1 }).await.unwrap();
    drop(node);
    shop.database.execute(query(OF_REMOVED_GROUP)).await.unwrap();

    let transport = nats::Transport::connect(server.url()).await.unwrap();
    let error = shop.app("shop", &World::open()).transport(transport).start().await.unwrap_err();
    assert!(error.to_string().contains("could repeat them in `followers`"), "{error}");
    assert_eq!(shop.count(WAITING).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_moves_to_nats_once() {
    let Some((shop, server)) = servers().await else { return };
    let world = World::open();
    let node = shop.start(&world).await;
    node.mediator().pauses().pause("work", "a bug").await.unwrap();
    drop(node);

    let node = start_on(&shop, &world, nats::Config::new(server.url())).await;
    node.mediator().enqueue(Work(0)).await.unwrap();
    assert_eq!(world.begun.load(Ordering::SeqCst), 0);
    assert!(node.mediator().pauses().resume("work").await.unwrap().is_some());
    shop.has_done_once(1).await;

    let transport = nats::Transport::connect(server.url()).await.unwrap();
    let second = ready(shop.app("shop", &world).node("n2").transport(transport)).await;
    assert!(second.mediator().pauses().resume("work").await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_that_do_not_fit_the_broker_move_as_handlers_make_room() {
    let Some((shop, server)) = servers().await else { return };
    let node = shop.start(&World::default()).await;
    let mediator = node.mediator();
    try_join_all((0..30).map(|number| mediator.enqueue(Work(number)).into_future())).await.unwrap();
    drop(node);

    let config = nats::Config::new(server.url()).jobs(|jobs| jobs.waiting_max = 20);
    let _node = start_on(&shop, &World::open(), config).await;
    shop.has_done_once(30).await;
    shop.counts(WAITING, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelling_a_job_that_has_not_moved_yet_fails() {
    let Some((shop, server)) = servers().await else { return };
    let node = shop.start(&World::open()).await;
    let mediator = node.mediator();
    // More than one page, because the broker may take a whole page beyond its limit.
    let jobs = (0..300).map(|number| mediator.enqueue(Work(number)).after(HOUR).into_future());
    try_join_all(jobs).await.unwrap();
    let last = mediator.enqueue(Work(300)).after(HOUR).await.unwrap();
    drop(node);

    let config = nats::Config::new(server.url()).jobs(|jobs| jobs.scheduled_max = 20);
    let transport = nats::Transport::connect_with(config).await.unwrap();
    let node = shop.app("shop", &World::open()).transport(transport).start().await.unwrap();
    let error = node.mediator().cancel(last.id).await.unwrap_err();
    assert!(error.to_string().contains("may not have moved"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_without_a_group_finds_no_gap_and_repeats_no_event_after_the_move() {
    let Some((shop, server)) = servers().await else { return };
    let before = World::default();
    let node = ready(shop.app("shop", &before).function(overhear)).await;
    node.mediator().publish(Moved { key: "a".into(), number: 1 }).await.unwrap();
    before.has_followed([-1].into_iter()).await;
    shop.counts("SELECT count(*) FROM convoke_checkpoints WHERE scope LIKE '%:shop:n1'", 1).await;
    drop(node);

    let (after, transport) = (World::default(), nats::Transport::connect(server.url()).await.unwrap());
    let node = ready(shop.app("shop", &after).function(overhear).transport(transport)).await;
    node.mediator().publish(Moved { key: "a".into(), number: 2 }).timeout(PATIENCE).await.unwrap();
    after.has_followed([-2].into_iter()).await;
    let health = format!("{:?}", node.health().await);
    assert!(!health.contains("lost its events"), "{health}");
}
