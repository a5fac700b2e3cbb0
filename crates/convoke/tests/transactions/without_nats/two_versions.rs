//! Two processes on one Postgres database have different types in a group.
use convoke::{Event, Handled, State, handler};
use serde::{Deserialize, Serialize};

use super::{Moved, Shop, World, ready};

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
