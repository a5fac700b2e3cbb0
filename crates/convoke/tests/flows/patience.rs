//! How long a workflow waits for a service that is unavailable.
use std::{future::pending, time::Duration};

use convoke::{App, Command, Context, Failure, Node, Outcome, State, handler};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::lab::{Ended, Lab, ORDER, Paid, World, flow, minutes};

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "patience.ship.v1", idempotent)]
struct Ship(u32);

#[derive(Clone)]
struct IsFrozen(bool);

#[handler(timeout = "1m")]
async fn ship(_: Ship, State(IsFrozen(is_frozen)): State<IsFrozen>) -> Outcome<Ship> {
    if is_frozen { pending().await } else { Ok(()) }
}

async fn start_shipping(lab: &Lab, node: &str, is_frozen: bool) -> Node {
    let app = App::new("shipping").node(node).state(IsFrozen(is_frozen)).function(ship);
    app.on(lab.place.another_node(), lab.stores.clone()).start().await.unwrap()
}

pub(crate) async fn shipped(cx: &Context, _: &World) -> Ended {
    let Ok(()) = cx.call(Ship(1)).await?;
    Ok("shipped".into())
}

#[tokio::test(start_paused = true)]
async fn a_workflow_outlasts_a_stopped_service_however_often_it_has_waited() {
    async fn body(cx: &Context, world: &World) -> Ended {
        for _ in 0..20 {
            cx.wait::<Paid>(ORDER, Duration::from_secs(1)).await?;
        }
        shipped(cx, world).await
    }
    let lab = flow!(body).start().await;
    minutes(60).await;
    assert!(lab.bus().dead_letters().is_empty(), "{}", lab.end().await);
    let _shipping = start_shipping(&lab, "s1", false).await;
    minutes(1).await;
    lab.assert_ended("shipped", &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_workflow_outlasts_a_frozen_service_whichever_timeout_ends_its_call() {
    for handler_timeout in [30, 2] {
        let mut setup = flow!(shipped);
        setup.config.handler_timeout = Duration::from_secs(handler_timeout);
        let lab = setup.nodes().await;
        let frozen = start_shipping(&lab, "s1", true).await;
        lab.begin().await;
        minutes(30).await;
        assert!(lab.bus().dead_letters().is_empty(), "{}", lab.end().await);
        drop(frozen);
        let _shipping = start_shipping(&lab, "s2", false).await;
        minutes(2).await;
        lab.assert_ended("shipped", &[]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_reports_its_timeout_after_the_handlers_uses_no_attempt() {
    async fn body(cx: &Context, _: &World) -> Ended {
        let mut call = cx.call(Ship(1)).into_future();
        if timeout(Duration::from_secs(1), &mut call).await.is_err() {
            // Transports have their own timers, so the handler's can fire first. Here it always does.
            sleep(Duration::from_mins(1)).await;
        }
        Ok("shipped".into())
    }
    let lab = flow!(body).nodes().await;
    let frozen = start_shipping(&lab, "s1", true).await;
    lab.begin().await;
    minutes(30).await;
    assert!(lab.bus().dead_letters().is_empty(), "{}", lab.end().await);
    drop(frozen);
}

#[tokio::test(start_paused = true)]
async fn a_step_that_finishes_between_two_outages_renews_the_patience() {
    #[derive(Debug, Clone, Serialize, Deserialize, Command)]
    #[command(name = "patience.unserved.v1", idempotent)]
    struct Unserved {}

    async fn body(cx: &Context, _: &World) -> Ended {
        let Ok(()) = cx.call(Ship(1)).await?;
        let Ok(()) = cx.call(Unserved {}).await?;
        Ok("served".into())
    }
    let mut setup = flow!(body);
    setup.config.patience = Duration::from_mins(20);
    let lab = setup.start().await;
    minutes(14).await;
    let _shipping = start_shipping(&lab, "s1", false).await;
    minutes(18).await;
    assert!(lab.bus().dead_letters().is_empty(), "{}", lab.end().await);
    minutes(5).await;
    let end = lab.end().await;
    assert!(end.starts_with("gave up") && end.contains("patience.unserved.v1"), "{end}");
}

#[tokio::test(start_paused = true)]
async fn patience_counts_from_the_last_progress_and_again_after_a_replay() {
    async fn body(cx: &Context, world: &World) -> Ended {
        let Ok(()) = cx.call(Ship(1)).await?;
        cx.wait::<Paid>(ORDER, Duration::from_mins(5)).await?;
        world.effect(cx, "waited").await?;
        let Ok(()) = cx.call(Ship(2)).await?;
        Ok("shipped".into())
    }
    let mut setup = flow!(body);
    setup.config.patience = Duration::from_mins(20);
    let lab = setup.start().await;
    minutes(14).await;
    let shipping = start_shipping(&lab, "s1", false).await;
    minutes(1).await;
    shipping.stop().await;
    minutes(22).await;
    assert_eq!((lab.world.effects(), lab.bus().dead_letters().len()), (vec!["waited".to_owned()], 0));
    minutes(5).await;
    let end = lab.end().await;
    assert!(end.starts_with("gave up") && end.contains("`patience`") && end.contains("no handler"), "{end}");

    lab.bus().letters().replay(1, Instant::now() + Duration::from_secs(1)).await.unwrap();
    minutes(15).await;
    let _shipping = start_shipping(&lab, "s2", false).await;
    minutes(1).await;
    lab.assert_ended("shipped", &["waited"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_long_postponement_holds_no_claim_and_counts_towards_patience_across_a_crash() {
    async fn body(cx: &Context, world: &World) -> Ended {
        world.record(cx.node(), uuid::Uuid::now_v7());
        let Failure::<()>::Faulted(later) = Failure::later(Duration::from_mins(6)) else { unreachable!() };
        Err(later)
    }
    let mut setup = flow!(body);
    setup.config.patience = Duration::from_mins(20);
    let successor = setup.app().node("successor");
    let lab = setup.start().await;
    assert_eq!(lab.end().await, "Retrying");
    minutes(6).await;
    lab.crash();
    let _successor = successor.on(lab.place.another_node(), lab.stores.clone()).start().await.unwrap();
    minutes(12).await;
    let gave_up = "gave up: the handler postponed the message for longer than `patience` (1200s)";
    lab.assert_ended(gave_up, &["worker", "worker", "successor", "successor"]).await;
}
