//! A failing message, or a tenant over its rate, delays only itself.
use convoke::{Executed, Fault, SendError, backend::store::StoreError, job::JobState};
use futures_util::future::join_all;

use super::*;

const HOUR: Duration = Duration::from_hours(1);

#[handler(backoff = "1s")]
async fn own_backoff(Charge(key): Charge, State(provider): State<Provider>) -> Outcome<Charge> {
    Ok(provider.call(key, 0).await?)
}

#[handler]
async fn numbered(Charge(key): Charge, cx: &Context, State(provider): State<Provider>) -> Outcome<Charge> {
    Ok(provider.call(key, cx.attempt()).await?)
}

#[handler(rate_per_tenant = "1/s")]
async fn rated_request(_: Charge) -> Outcome<Charge> {
    Ok(())
}

#[handler(group = "mails", rate_per_tenant = "1/s")]
async fn rated_event(event: Placed, State(provider): State<Provider>) -> Handled {
    Ok(provider.call(event.key, event.number).await?)
}

/// Makes one call for the batch, whose number is its size. The provider takes ten calls a second.
#[handler(group = "search")]
async fn in_batches(events: &[Placed], State(provider): State<Provider>) -> Handled {
    sleep(SECOND / 20).await;
    let mut state = provider.state();
    state.calls.retain(|at| at.elapsed() < SECOND);
    if state.is_down || state.calls.len() >= 10 || events.iter().any(|event| event.key >= BAD) {
        return Err(Failure::fault("the provider failed"));
    }
    state.calls.push(Instant::now());
    state.accepted.extend(events.iter().map(|event| (event.key, events.len().try_into().unwrap())));
    Ok(())
}

fn kinds() -> [fn(App) -> App; 3] {
    [|app| app.function(job), |app| app.function(in_group), |app| app.function(on_node)]
}

/// Stores a job and an event for each key. Each kind of app handles one of them.
async fn send_as(node: &Node, tenant: &str, keys: impl IntoIterator<Item = u32>) {
    let mediator = node.mediator().with_header("tenant", tenant);
    for key in keys {
        mediator.enqueue(Charge(key)).await.unwrap();
        mediator.publish(Placed { key, number: 0 }).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_tenant_delays_no_other_and_is_not_judged_by_the_others_successes() {
    for (kind, hangs) in kinds().into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        let provider = Provider::default();
        provider.state().hangs = hangs;
        let mut app = kind(app(&provider).tenant("tenant"));
        app.config_mut().in_flight_max = 8;
        let node = app.start().await.unwrap();

        send_as(&node, "dead", BAD..BAD + 20).await;
        sleep(5 * MINUTE).await;
        for key in 0..30 {
            send_as(&node, "good", [key]).await;
            sleep(3 * SECOND).await;
            assert_eq!(provider.accepted(), key as usize + 1, "hangs: {hangs}");
            sleep(MINUTE).await;
        }
        assert_eq!(dead_letters(&node).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_failing_job_runs_a_few_hundred_times_unless_it_sets_its_backoff() {
    let provider = Provider::down();
    let node = app(&provider).function(job).start().await.unwrap();
    let id = node.mediator().enqueue(Charge(1)).await.unwrap().id;
    sleep(24 * HOUR + MINUTE).await;
    let (calls, all) = (provider.state().calls.len(), DeadLetterFilter::default());
    assert!((300..600).contains(&calls), "{calls} calls");
    let page = node.dead_letters().unwrap().list(&all, 0, 2, Instant::now() + SECOND).await.unwrap();
    let [stored] = &*page.letters else { panic!("{} dead letters", page.letters.len()) };
    let envelope = &stored.letter.message.envelope;
    assert_eq!((envelope.id(), stored.letter.attempts as usize), (id, calls));
    assert!(envelope.headers.is_empty() && envelope.idempotency_key.is_none());

    let provider = Provider::down();
    let node = app(&provider).function(own_backoff).start().await.unwrap();
    enqueue(&node, [1]).await;
    sleep(HOUR).await;
    assert!(provider.state().calls.len() >= 120);
}

#[tokio::test(start_paused = true)]
async fn restarts_do_not_reset_patience_and_a_pause_does_not_use_it() {
    for (kind, handler) in kinds().into_iter().zip(["job", "in_group", "on_node"]) {
        let (provider, bus, stores) = (Provider::down(), InProcess::new(), stores_in_process());
        let start = async || {
            let mut app = kind(app(&provider).node("n1").on(bus.another_node(), stores.clone()));
            app.config_mut().patience = 20 * MINUTE;
            app.start().await.unwrap()
        };
        let mut node = start().await;
        send_as(&node, "any", [1]).await;
        sleep(MINUTE).await;
        node.mediator().pauses().pause(handler, "").await.unwrap();
        sleep(HOUR).await;
        node.mediator().pauses().resume(handler).await.unwrap();
        for dead in [0, 0, 1] {
            sleep(8 * MINUTE).await;
            assert_eq!(dead_letters(&node).await, dead, "{handler}");
            node.stop().await;
            node = start().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_requeued_job_counts_its_attempts_and_frees_its_key_after_retention() {
    let provider = Provider::down();
    let mut app = app(&provider).function(numbered);
    app.config_mut().retention = 10 * MINUTE;
    let node = app.start().await.unwrap();
    node.mediator().enqueue(Charge(1)).idempotency_key("k").await.unwrap();
    sleep(MINUTE).await;
    let failed = u32::try_from(provider.state().calls.len()).unwrap();
    provider.state().is_down = false;
    sleep(12 * MINUTE).await;
    node.mediator().enqueue(Charge(1)).idempotency_key("k").await.unwrap();
    sleep(SECOND).await;
    assert_eq!(provider.state().accepted, [(1, failed + 1), (1, 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_finds_the_outcome_of_a_duplicate_that_overtook_it() {
    let provider = Provider::down();
    let mut app = app(&provider).function(job);
    app.config_mut().retention = 2 * SECOND;
    let node = app.start().await.unwrap();
    for _ in 0..2 {
        node.mediator().enqueue(Charge(1)).idempotency_key("k").await.unwrap();
        sleep(HOUR).await;
        let calls = provider.state().calls.len();
        while provider.accepted() == 0 && provider.state().calls.len() == calls {
            sleep(SECOND).await;
        }
        provider.state().is_down = false;
    }
    assert_eq!(provider.accepted(), 1);
}

#[tokio::test(start_paused = true)]
async fn batches_stay_batches_after_an_outage_a_pause_and_a_bad_event() {
    for trouble in ["outage", "pause", "bad event"] {
        let provider = Provider::default();
        let node = app(&provider).function(in_batches).start().await.unwrap();
        for second in 0..30 {
            provider.state().is_down = trouble == "outage" && (3..8).contains(&second);
            match (trouble, second) {
                ("pause", 3) => drop(node.mediator().pauses().pause("in_batches", "").await.unwrap()),
                ("pause", 8) => drop(node.mediator().pauses().resume("in_batches").await.unwrap()),
                _ => {}
            }
            let bad = (trouble == "bad event" && second == 3).then_some(BAD);
            publish(&node, (40 * second..40 * second + 40).chain(bad), 1).await;
            sleep(SECOND).await;
        }
        assert_eq!(provider.accepted(), 1200, "{trouble}");
        let alone = provider.state().accepted.iter().filter(|(_, size)| *size == 1).count();
        assert!(alone < 100, "{trouble}: {alone} events came alone");
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenants_events_do_not_wait_for_the_rate_of_another() {
    let provider = Provider::default();
    let mut app = app(&provider).tenant("tenant").function(rated_event);
    app.config_mut().in_flight_max = 8;
    let node = app.start().await.unwrap();
    send_as(&node, "busy", 0..100).await;
    send_as(&node, "quiet", [777]).await;
    sleep(2 * SECOND).await;
    assert!(provider.state().accepted.contains(&(777, 0)) && provider.accepted() <= 4);
    sleep(2 * MINUTE).await;
    assert_eq!(provider.accepted(), 101);
}

#[tokio::test(start_paused = true)]
async fn a_tenants_requests_do_not_fill_the_queue_and_a_late_one_is_rejected_immediately() {
    let mut app = App::new("outages").tenant("tenant").function(rated_request);
    (app.config_mut().concurrency, app.config_mut().queue_max) = (4, 8);
    let node = app.start().await.unwrap();
    let send = async |tenant, after, timeout| {
        sleep(after).await;
        node.mediator().with_header("tenant", tenant).send(Charge(1)).timeout(timeout).local().await
    };
    let flood = join_all((0..40).map(|number| send("busy", SECOND / 100 * number, MINUTE)));
    tokio::join!(flood, send("quiet", SECOND / 2, SECOND / 10)).1.unwrap();

    let start = Instant::now();
    let late = send("busy", Duration::ZERO, SECOND / 2).await.unwrap_err();
    assert!(matches!(late, SendError::Overloaded) && late.executed() == Executed::No);
    assert!(start.elapsed() < SECOND / 10);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_waits_for_a_paused_handler_is_cancelled_by_its_key_even_across_a_restart() {
    let (provider, bus, stores) = (Provider::default(), InProcess::new(), stores_in_process());
    let start =
        || app(&provider).tenant("tenant").on(bus.another_node(), stores.clone()).function(job).start();
    let node = start().await.unwrap();
    let cancel = async |by: convoke::Mediator| by.jobs().cancel("outages.charge.v1", "a/k").await;
    cancel(node.mediator()).await.expect_err("the handler is not paused");
    node.mediator().pauses().pause("job", "").await.unwrap();
    for (tenant, key, number) in [("a", "k", 1), ("b", "k", 2), ("a", "other", 3)] {
        node.mediator()
            .with_header("tenant", tenant)
            .enqueue(Charge(number))
            .idempotency_key(key)
            .await
            .unwrap();
    }
    cancel(node.mediator().with_header("tenant", "a")).await.expect_err("only an operator may");
    cancel(node.mediator()).await.unwrap();
    node.stop().await;
    let node = start().await.unwrap();
    node.mediator().pauses().resume("job").await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(provider.state().accepted, [(2, 0), (3, 0)]);
    let state = node.mediator().with_header("tenant", "a").job::<Charge>("k").state().await.unwrap();
    assert!(matches!(state, JobState::GaveUp { is_cancelled: true, .. }), "{state:?}");
}

#[derive(Debug)]
struct Wrapped(StoreError);

impl std::fmt::Display for Wrapped {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("failed to charge")
    }
}

impl std::error::Error for Wrapped {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.0)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "outages.order.v1")]
struct Order;

#[handler]
async fn wrapping(Charge(key): Charge, State(provider): State<Provider>) -> Outcome<Charge> {
    Ok(provider.call(key, 0).await.map_err(|error| Fault::new(Wrapped(StoreError::unavailable(error))))?)
}

#[handler(attempts = 2)]
async fn calling(_: Order, cx: &Context) -> Outcome<Order> {
    cx.call(Charge(1)).await?.unwrap();
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_step_takes_a_wrapped_store_outage_for_an_outage() {
    let provider = Provider::down();
    let node = app(&provider).function(wrapping).function(calling).start().await.unwrap();
    node.mediator().enqueue(Order).await.unwrap();
    sleep(MINUTE).await;
    provider.state().is_down = false;
    sleep(MINUTE).await;
    assert_eq!((provider.accepted(), dead_letters(&node).await), (1, 0));
}
