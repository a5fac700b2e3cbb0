//! Two processes on one Postgres database have different groups.
use convoke::{App, Event, Handled, State, handler};
use serde::{Deserialize, Serialize};

use super::{Moved, Shop, WAITING, World, announce, announce_all, ready};

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "alone.halted.v1", key = key)]
struct Halted {
    key: String,
    number: i64,
}

#[handler(group = "followers")]
async fn follow_halt(event: Halted, State(world): State<World>) -> Handled {
    world.followed.lock().unwrap().push(event.number);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_gets_the_events_of_a_process_that_lacks_it_until_it_stops() {
    let Some(shop) = Shop::postgres().await else { return };
    let (world, without) = (World::open(), || shop.database.add_to(App::new("shop").function(announce)));
    let old = ready(without().node("old")).await;
    let new = shop.start(&world).await;
    announce_all(&old, 0..5).await;
    world.has_followed(0..5).await;
    shop.counts(WAITING, 0).await;
    new.stop().await;

    let next = ready(without().node("next")).await;
    next.mediator().publish(Moved { key: "a".into(), number: 5 }).await.unwrap();
    assert_eq!(shop.count(WAITING).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_keeps_its_order_while_one_process_lacks_a_type() {
    let Some(shop) = Shop::postgres().await else { return };
    let world = World::open();
    let old = shop.start(&world).await;
    let _new = ready(shop.app("shop", &world).node("n2").function(follow_halt)).await;
    for number in (0..10).step_by(2) {
        old.mediator().publish(Halted { key: "a".into(), number }).await.unwrap();
        old.mediator().publish(Moved { key: "a".into(), number: number + 1 }).await.unwrap();
    }
    world.has_followed(0..10).await;
}
