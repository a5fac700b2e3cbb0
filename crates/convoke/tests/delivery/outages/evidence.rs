//! Which successes end an outage, and which count against a failing message.
use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
};

use convoke::{Context, Failure, Handled, Outcome, State, Tick, handler};
use tokio::time::sleep;

use super::{BAD, Charge, MINUTE, Provider, SECOND, app, dead_letters, enqueue, job, problems};

/// Only odd keys need the provider.
#[handler]
async fn branching(Charge(key): Charge, cx: &Context, State(provider): State<Provider>) -> Outcome<Charge> {
    cx.once("save", |_| async { io::Result::Ok(()) }).await?;
    if key % 2 == 1 {
        cx.once("notify", |_| provider.call(key, 0)).await?;
    }
    Ok(())
}

/// Is postponed after its first step, so that it completes with a stored result. Only bad keys get a refund.
#[handler]
async fn resuming(Charge(key): Charge, cx: &Context, State(provider): State<Provider>) -> Outcome<Charge> {
    let is_first_run = AtomicBool::new(false);
    cx.once("reserve", |_| async { io::Result::Ok(is_first_run.swap(true, Ordering::Relaxed)) }).await?;
    if is_first_run.into_inner() {
        return Err(Failure::later(SECOND));
    }
    cx.once(if key >= BAD { "refund" } else { "ship" }, |_| provider.call(key, 0)).await?;
    Ok(())
}

#[handler(rate = "1/m")]
async fn rated(Charge(key): Charge, State(provider): State<Provider>) -> Outcome<Charge> {
    Ok(provider.call(key, 0).await?)
}

#[handler(every = "1m", exclusive = "sync")]
async fn sync(_: Tick, State(provider): State<Provider>) -> Handled {
    Ok(provider.call(0, 0).await?)
}

#[tokio::test(start_paused = true)]
async fn a_failing_step_is_not_blamed_on_its_messages_and_does_not_slow_the_runs_that_skip_it() {
    let provider = Provider::down();
    let node = app(&provider).function(branching).start().await.unwrap();
    for key in 0..30 {
        enqueue(&node, [key]).await;
        sleep(MINUTE / 2).await;
    }
    provider.state().is_down = false;
    sleep(2 * MINUTE).await;
    assert_eq!((provider.accepted(), dead_letters(&node).await), (15, 0));

    let provider = Provider::default();
    provider.state().latency = 2 * SECOND;
    let node = app(&provider).function(resuming).start().await.unwrap();
    for second in 0..60 {
        let bad = (second % 5 == 4 && second < 30).then_some(BAD + second);
        enqueue(&node, (3 * second..3 * second + 3).chain(bad)).await;
        sleep(SECOND).await;
    }
    sleep(10 * SECOND).await;
    assert_eq!(provider.accepted(), 180);
}

#[tokio::test(start_paused = true)]
async fn a_bad_job_is_dead_lettered_behind_a_backlog_and_among_rare_successes() {
    let provider = Provider::default();
    let mut backlog = app(&provider).function(rated);
    (backlog.config_mut().in_flight_max, backlog.config_mut().lease) = (12, 2 * MINUTE);
    let node = backlog.start().await.unwrap();
    enqueue(&node, [BAD].into_iter().chain(0..11)).await;
    for key in 11..121 {
        sleep(MINUTE).await;
        enqueue(&node, [key]).await;
    }
    assert_eq!(dead_letters(&node).await, 1);

    let node = app(&provider).function(job).start().await.unwrap();
    enqueue(&node, [BAD]).await;
    for key in 0..6 {
        sleep(11 * MINUTE).await;
        enqueue(&node, [key]).await;
    }
    assert_eq!(dead_letters(&node).await, 1);
}

#[tokio::test(start_paused = true)]
async fn brief_recoveries_in_a_long_outage_make_no_dead_letter() {
    let provider = Provider::default();
    let node = app(&provider).function(job).start().await.unwrap();
    enqueue(&node, BAD..BAD + 6).await;
    for key in 0..7 {
        sleep(11 * MINUTE).await;
        enqueue(&node, [key]).await;
    }
    sleep(MINUTE).await;
    assert_eq!((provider.accepted(), dead_letters(&node).await), (7, 0));
}

#[tokio::test(start_paused = true)]
async fn a_tick_that_a_later_one_replaces_does_not_end_an_outage() {
    let node = app(&Provider::down()).function(sync).start().await.unwrap();
    sleep(3 * MINUTE).await;
    for _ in 0..30 {
        assert_eq!(problems(&node).await.0, ["handler_failing"]);
        sleep(7 * SECOND).await;
    }
}
