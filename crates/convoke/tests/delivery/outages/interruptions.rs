//! Failing handlers beside stalled stores, slow retries and the replay of views.
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use convoke::{
    App, Context, Handled, InProcess, OrFault as _, Outcome, State, backend::store::StoreError, handler,
    stores_in_process,
};
use convoke_testing::hooks::{Call, Hooks, hooked_stores};
use tokio::time::sleep;

use super::{
    Charge, MINUTE, Placed, Provider, SECOND, app, dead_letters, enqueue, in_group, job, problems, publish,
};

/// A store that renews no lease while this is true.
#[derive(Default)]
struct Stall(AtomicBool);

impl Hooks for Stall {
    async fn renew(&self, call: Call<'_, bool>) -> Result<bool, StoreError> {
        if self.0.load(Ordering::Relaxed) { Err(StoreError::unavailable("it stalls")) } else { call.await }
    }
}

#[handler(timeout = "10m")]
async fn slow_job(Charge(key): Charge, State(provider): State<Provider>) -> Outcome<Charge> {
    Ok(provider.call(key, 0).await?)
}

#[handler]
async fn write_to_full_disk(_: Placed) -> Handled {
    Err(StoreError::unavailable("the disk is full"))?
}

#[handler(view)]
async fn slow_view(_: Placed) -> Handled {
    sleep(20 * SECOND).await;
    Ok(())
}

#[handler]
async fn send_charge(event: Placed, cx: &Context) -> Handled {
    cx.mediator().send(Charge(event.key)).timeout(SECOND).await.or_fault()?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn leases_that_are_lost_during_an_outage_make_no_dead_letter_and_no_wave_of_calls() {
    for hangs in [false, true] {
        let (provider, stall) = (Provider::down(), Arc::new(Stall::default()));
        provider.state().hangs = hangs;
        let stores = hooked_stores(stores_in_process(), stall.clone());
        let node = app(&provider).on(InProcess::new(), stores).function(in_group).start().await.unwrap();
        publish(&node, 0..6, 1).await;
        sleep(MINUTE).await;
        provider.state().calls.clear();
        let failing = problems(&node).await;
        for _ in 0..15 {
            stall.0.store(true, Ordering::Relaxed);
            sleep(7 * SECOND).await;
            stall.0.store(false, Ordering::Relaxed);
            sleep(2 * MINUTE).await;
        }
        assert_eq!(problems(&node).await, failing, "it is failing since the same time");
        let calls = provider.state().calls.clone();
        assert!(calls.chunk_by(|a, b| a == b).all(|wave| wave.len() < 6));
        provider.state().is_down = false;
        sleep(5 * MINUTE).await;
        assert_eq!((provider.accepted(), dead_letters(&node).await), (6, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_retry_does_not_hold_up_the_other_messages() {
    let provider = Provider::down();
    provider.state().latency = 5 * MINUTE;
    let node = app(&provider).function(slow_job).start().await.unwrap();
    enqueue(&node, 0..6).await;
    sleep(MINUTE).await;
    provider.state().is_down = false;
    sleep(7 * MINUTE).await;
    assert_eq!(provider.accepted(), 6);
}

#[tokio::test(start_paused = true)]
async fn health_reports_a_message_that_keeps_waiting_for_a_store_whose_probe_succeeds() {
    let node = App::new("outages").function(write_to_full_disk).start().await.unwrap();
    publish(&node, [0], 1).await;
    sleep(5 * MINUTE).await;
    let (codes, text) = problems(&node).await;
    assert_eq!(codes, ["handler_retrying"]);
    assert!(text.contains("the disk is full"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn an_event_whose_handler_sends_a_command_outlasts_the_replay_of_its_nodes_views() {
    let (provider, bus, stores) = (Provider::default(), InProcess::new(), stores_in_process());
    let app = || App::new("outages").state(provider.clone()).on(bus.another_node(), stores.clone());
    let first = app().function(slow_view).start().await.unwrap();
    publish(&first, 0..6, 1).await;
    sleep(3 * MINUTE).await;
    first.stop().await;

    let node = app().function(slow_view).function(send_charge).function(job).start().await.unwrap();
    publish(&node, [7], 1).await;
    sleep(MINUTE).await;
    assert_eq!(provider.accepted(), 0, "the views are being replayed");
    sleep(3 * MINUTE).await;
    assert!(provider.state().accepted.contains(&(7, 0)));
    assert_eq!(dead_letters(&node).await, 0);
}
