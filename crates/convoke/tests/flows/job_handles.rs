//! Inspecting and cancelling jobs.
use std::{sync::Arc, time::Duration};

use convoke::{
    App, Context,
    job::{JobErrorKind, JobState},
};
use convoke_testing::outside::{CrashPoint, Life, each_crash_point};
use tokio::time::{Instant, sleep};

use crate::lab::{
    Act, Ended, Flow, JOB_KEY, Lab, ORDER, PERIOD, Paid, World, crashing_anywhere, flow, minutes, paused,
};

async fn compensating(cx: &Context, world: &World) -> Ended {
    world.effect(cx, "reserve").await?;
    let end = match cx.wait::<Paid>(ORDER, PERIOD).await {
        Err(fault) if fault.is_cancelled() => "release",
        paid => paid?.map_or("expire", |_| "ship"),
    };
    world.effect(cx, end).await?;
    world.hiccup("end")?;
    Ok(end.into())
}

#[tokio::test(start_paused = true)]
async fn a_job_is_unknown_running_waiting_and_done() {
    async fn body(cx: &Context, world: &World) -> Ended {
        let Ok(()) = cx.call(Act { what: "check".into(), seconds: 2 }).named("verify").await?;
        compensating(cx, world).await
    }
    let lab = flow!(body).nodes().await;
    assert_eq!(lab.job().state().await.unwrap(), JobState::Unknown);
    lab.begin().await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(lab.job().state().await.unwrap(), JobState::Running);
    minutes(1).await;
    let JobState::Waiting { event, key, until, waits, .. } = lab.job().state().await.unwrap() else {
        panic!("{}", lab.end().await)
    };
    assert_eq!((&*event, &*key, waits.len()), ("lab.paid.v1", "1", 1));
    let steps = lab.job().steps().await.unwrap();
    assert_eq!(steps.iter().map(|step| &*step.name).collect::<Vec<_>>(), ["verify", "reserve"]);
    let waited = until.duration_since(steps[1].finished.unwrap()).unwrap();
    assert!(waited.abs_diff(PERIOD) < Duration::from_secs(30), "{waited:?}");
    lab.pay(1).await;
    minutes(1).await;
    assert_eq!(lab.job().state().await.unwrap(), JobState::Done(Ok("ship".to_owned())));
    let untyped = lab.mediator().job_by_name("lab.flow.v1", JOB_KEY).state().await.unwrap();
    assert!(matches!(untyped, JobState::Done(outcome) if !outcome.rejected));
}

#[tokio::test(start_paused = true)]
async fn bad_input_gets_an_error_and_changes_nothing() {
    let lab = flow!(compensating).start().await;
    let mediator = lab.mediator();
    for (cancelled, kind) in [
        (mediator.job::<Flow>("order-2").cancel().await, JobErrorKind::Unknown),
        (mediator.job::<Act>(JOB_KEY).cancel().await, JobErrorKind::Unknown),
        (mediator.job::<Flow>("two words").cancel().await, JobErrorKind::InvalidKey),
        (mediator.job_by_name("lab:waits:x", JOB_KEY).cancel().await, JobErrorKind::InvalidKey),
    ] {
        assert_eq!(cancelled.unwrap_err().kind(), kind);
    }
    minutes(10).await;
    assert_eq!(lab.job().cancel().await.unwrap_err().kind(), JobErrorKind::Finished);
    lab.assert_ended("expire", &["reserve", "expire"]).await;
}

#[test]
fn a_cancelled_flow_that_dies_anywhere_compensates_once() {
    crashing_anywhere(async |crash| {
        let lab = flow!(compensating).crashing(crash).start().await;
        lab.job().cancel().await.unwrap();
        minutes(1).await;
        lab.pay(1).await;
        minutes(1).await;
        lab.assert_ended("release", &["reserve", "release"]).await;
        lab
    });
}

/// Cancels, and tolerates that the job has already finished.
async fn cancel(lab: &Lab) {
    if let Err(error) = lab.job().cancel().await {
        assert_eq!(error.kind(), JobErrorKind::Finished, "{error}");
    }
}

#[test]
fn a_cancel_and_its_event_in_every_order_leave_one_end() {
    let run = |(cancels_first, yields, crash): (bool, u32, Option<CrashPoint>)| {
        paused(async {
            let lab = flow!(compensating).crashing(crash).start().await;
            if cancels_first {
                cancel(&lab).await
            } else {
                lab.pay(1).await
            }
            for _ in 0..yields {
                tokio::task::yield_now().await;
            }
            if cancels_first {
                lab.pay(1).await
            } else {
                cancel(&lab).await
            }
            minutes(1).await;
            let end = lab.end().await;
            assert!(end == "ship" || end == "release", "{end}: {cancels_first} {yields} {crash:?}");
            lab.assert_ended(&end, &["reserve", &end]).await;
            (end, lab.life.has_ended())
        })
    };
    // With each number of yields between the two, the second falls at another point of what the first causes.
    let cases = (0..40).flat_map(|yields| [(true, yields, None), (false, yields, None)]);
    let mut ends: Vec<_> = cases.map(|case| run(case).0).collect();
    ends.sort();
    ends.dedup();
    assert_eq!(ends, ["release", "ship"]);
    for cancels_first in [true, false] {
        each_crash_point(|crash| run((cancels_first, 0, Some(crash))).1);
    }
}

#[test]
fn a_cancel_is_not_lost_while_the_workflow_is_being_suspended() {
    for yields in 0..30 {
        paused(async {
            let lab = flow!(compensating).nodes().await;
            lab.begin().await;
            while lab.job().state().await.unwrap() == JobState::Unknown {
                tokio::task::yield_now().await;
            }
            for _ in 0..yields {
                tokio::task::yield_now().await;
            }
            lab.job().cancel().await.unwrap();
            minutes(1).await;
            lab.assert_ended("release", &["reserve", "release"]).await;
        });
    }
}

#[test]
fn a_caller_that_dies_anywhere_in_cancel_can_repeat_it() {
    each_crash_point(|crash| {
        paused(async {
            let lab = flow!(compensating).start().await;
            let life = Arc::new(Life::new(Arc::default()).until(Some(crash)));
            let caller = App::new("caller").node("caller").discover_in(&[]).stores(life.stores(&lab.stores));
            let cancel = async {
                let node = caller.transport(life.transport(lab.place.another_node())).start().await.unwrap();
                node.mediator().job::<Flow>(JOB_KEY).cancel().await.unwrap();
            };
            tokio::select! {
                biased;
                () = life.ended() => self::cancel(&lab).await,
                () = cancel => {}
            }
            minutes(1).await;
            lab.assert_ended("release", &["reserve", "release"]).await;
            life.has_ended()
        })
    });
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_ends_every_later_wait_unless_its_event_is_there() {
    async fn body(cx: &Context, _: &World) -> Ended {
        let mut ends = Vec::new();
        for key in ["first", "1", "third"] {
            ends.push(match cx.wait::<Paid>(key, PERIOD).await {
                Err(fault) if fault.is_cancelled() => "cancelled",
                paid => paid?.map_or("none", |_| "paid"),
            });
        }
        Ok(ends.join(" "))
    }
    let lab = flow!(body).start().await;
    lab.pay(1).await;
    minutes(1).await;
    lab.job().cancel().await.unwrap();
    minutes(1).await;
    lab.assert_ended("cancelled paid cancelled", &[]).await;
    assert!(!lab.bus().has_scheduled());
}

#[tokio::test(start_paused = true)]
async fn a_propagated_cancellation_is_one_dead_letter() {
    async fn body(cx: &Context, _: &World) -> Ended {
        Ok(format!("{:?}", cx.wait::<Paid>(ORDER, PERIOD).await?))
    }
    let lab = flow!(body).start().await;
    for _ in 0..2 {
        lab.job().cancel().await.unwrap();
        minutes(10).await;
    }
    let state = lab.job().state().await.unwrap();
    assert!(
        matches!(&state, JobState::GaveUp { error, is_cancelled: true, .. } if error.contains("cancelled")),
        "{state:?}"
    );
    assert_eq!(lab.bus().dead_letters().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_dead_lettered_job_sees_a_cancellation_when_it_is_replayed() {
    // Its first step has begun, and has no result.
    async fn body(cx: &Context, world: &World) -> Ended {
        let is_mended = world.effects().contains(&"mended".to_owned());
        cx.once("print", async |_| if is_mended { Ok(()) } else { Err("no paper") }).await?;
        compensating(cx, world).await
    }
    let lab = flow!(body).start().await;
    let end = lab.end().await;
    assert!(end.starts_with("gave up") && end.ends_with("no paper"), "{end}");
    lab.job().cancel().await.unwrap();
    lab.world.record("mended", uuid::Uuid::nil());
    lab.bus().letters().replay(1, Instant::now() + PERIOD).await.unwrap();
    minutes(1).await;
    lab.assert_ended("release", &["mended", "reserve", "release"]).await;
}
