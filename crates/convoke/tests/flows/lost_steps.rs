//! A workflow does not repeat the steps that its store has lost.
use convoke::Context;

use crate::{
    lab::{Ended, ORDER, PERIOD, Paid, World, flow, minutes},
    patience::shipped,
    upgrades::steps_scope,
};

async fn charges_twice(cx: &Context, world: &World) -> Ended {
    for step in ["deposit", "rest"] {
        if world.effect(cx, step).await.is_err() {
            return Ok("compensated".to_owned());
        }
        cx.wait::<Paid>(ORDER, PERIOD).await?;
    }
    Ok("done".to_owned())
}

#[tokio::test(start_paused = true)]
async fn a_workflow_whose_record_went_back_is_dead_lettered_at_its_event_or_timeout() {
    for pays in [false, true] {
        let lab = flow!(charges_twice).start().await;
        let (inbox, scope) = (&lab.stores.inbox, steps_scope());
        let (backup, _) = inbox.load(&scope).await.unwrap().unwrap();
        minutes(10).await;
        let (_, version) = inbox.load(&scope).await.unwrap().unwrap();
        inbox.save(&scope, backup, Some(version)).await.unwrap();
        if pays {
            lab.pay(1).await;
        }
        minutes(if pays { 1 } else { 10 }).await;
        assert!(lab.end().await.starts_with("gave up: the store lacks"), "{}", lab.end().await);
    }
}

async fn meets_an_outage(cx: &Context, world: &World) -> Ended {
    world.effect(cx, "charge").await?;
    shipped(cx, world).await
}

#[tokio::test(start_paused = true)]
async fn a_postponed_workflow_without_its_record_is_dead_lettered() {
    let lab = flow!(meets_an_outage).start().await;
    lab.stores.inbox.remove(&steps_scope()).await.unwrap();
    minutes(1).await;
    assert!(lab.end().await.starts_with("gave up: the store lacks"), "{}", lab.end().await);
}
