//! In edition 2027, a handler waits for an outage to end, and dead-letters only the messages that are the problem.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(all(feature = "nats", feature = "postgres", feature = "redis", feature = "sqlite"))]
mod bursts;
mod evidence;
mod interruptions;
mod isolation;
#[cfg(feature = "nats")]
mod on_nats;

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use convoke::{
    App, Command, Config, Context, Event, Failure, Handled, InProcess, Node, Outcome, State,
    dead_letter::DeadLetterFilter, handler, stores_in_process,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
/// The provider never accepts a key from this one on.
const BAD: u32 = 1_000_000;

#[derive(Clone, Default)]
struct Provider(Arc<Mutex<ProviderState>>);

#[derive(Default)]
struct ProviderState {
    is_down: bool,
    /// True if a failing call never returns.
    hangs: bool,
    latency: Duration,
    calls: Vec<Instant>,
    accepted: Vec<(u32, u32)>,
}

impl Provider {
    fn down() -> Self {
        Self(Arc::new(Mutex::new(ProviderState { is_down: true, ..ProviderState::default() })))
    }

    fn state(&self) -> MutexGuard<'_, ProviderState> {
        self.0.lock().unwrap()
    }

    fn accepted(&self) -> usize {
        self.state().accepted.len()
    }

    async fn call(&self, key: u32, number: u32) -> io::Result<()> {
        let (fails, hangs, latency) = {
            let mut state = self.state();
            state.calls.push(Instant::now());
            (state.is_down || key >= BAD, state.hangs, state.latency)
        };
        if fails && hangs {
            std::future::pending::<()>().await;
        }
        if fails {
            return Err(io::Error::other("the provider failed"));
        }
        sleep(latency).await;
        self.state().accepted.push((key, number));
        Ok(())
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "outages.placed.v1", key = key)]
struct Placed {
    key: u32,
    number: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "outages.charge.v1", idempotent)]
struct Charge(u32);

#[handler]
async fn on_node(event: Placed, State(provider): State<Provider>) -> Handled {
    Ok(provider.call(event.key, event.number).await?)
}

#[handler(group = "mails")]
async fn in_group(event: Placed, State(provider): State<Provider>) -> Handled {
    Ok(provider.call(event.key, event.number).await?)
}

#[handler(view)]
async fn in_view(event: Placed, State(provider): State<Provider>) -> Handled {
    Ok(provider.call(event.key, event.number).await?)
}

#[handler(attempts = 3)]
async fn three_times(event: Placed, State(provider): State<Provider>) -> Handled {
    Ok(provider.call(event.key, event.number).await?)
}

#[handler]
async fn job(Charge(key): Charge, State(provider): State<Provider>) -> Outcome<Charge> {
    Ok(provider.call(key, 0).await?)
}

/// Calls the provider between two other steps, and is then suspended until its second run.
#[handler]
async fn workflow(Charge(key): Charge, cx: &Context, State(provider): State<Provider>) -> Outcome<Charge> {
    let started = cx.once("reserve", |_| async { io::Result::Ok(provider.state().calls.len()) }).await?;
    cx.once("charge", |_| provider.call(key, 0)).await?;
    if key < 100 && provider.state().calls.len() < started + 300 + 20 * key as usize {
        return Err(Failure::later(MINUTE));
    }
    Ok(())
}

fn app(provider: &Provider) -> App {
    App::new("outages").edition(2027).state(provider.clone())
}

async fn publish(node: &Node, keys: impl IntoIterator<Item = u32>, number: u32) {
    for key in keys {
        node.mediator().publish(Placed { key, number }).await.unwrap();
    }
}

async fn enqueue(node: &Node, keys: impl IntoIterator<Item = u32>) {
    for key in keys {
        node.mediator().enqueue(Charge(key)).await.unwrap();
    }
}

async fn dead_letters(node: &Node) -> usize {
    let (letters, all) = (node.dead_letters().unwrap(), DeadLetterFilter::default());
    letters.list(&all, 0, 1000, Instant::now() + 10 * SECOND).await.unwrap().letters.len()
}

/// The codes and the text of the handlers' problems.
async fn problems(node: &Node) -> (Vec<&'static str>, String) {
    let health = node.health().await;
    let entry = health.dependencies.into_iter().find(|entry| entry.name.starts_with("handler "));
    entry.map(|entry| (entry.codes, entry.problem.unwrap())).unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn an_outage_makes_no_dead_letter_and_keeps_each_key_in_order() {
    let kinds: [fn(App) -> App; 3] =
        [|app| app.function(on_node), |app| app.function(in_group), |app| app.function(in_view)];
    for kind in kinds {
        let provider = Provider::down();
        let node = kind(app(&provider)).start().await.unwrap();
        publish(&node, 0..40, 1).await;
        publish(&node, 0..40, 2).await;
        sleep(20 * MINUTE).await;
        let calls = provider.state().calls.len();
        assert!((25..=40 * 50).contains(&calls), "{calls} calls");
        let (codes, text) = problems(&node).await;
        assert_eq!(codes, ["handler_failing"]);
        assert!(text.contains("waiting on this node: 80") && text.ends_with("the provider failed"), "{text}");
        assert!(node.health().await.is_ready());

        provider.state().is_down = false;
        sleep(3 * MINUTE).await;
        let mut accepted = provider.state().accepted.clone();
        accepted.sort_by_key(|(key, _)| *key);
        assert_eq!(accepted, (0..40).flat_map(|key| [(key, 1), (key, 2)]).collect::<Vec<_>>());
        assert_eq!((dead_letters(&node).await, problems(&node).await.0), (0, vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_that_time_out_wait_for_the_outage_to_end() {
    let provider = Provider::down();
    provider.state().hangs = true;
    let node = app(&provider).function(job).start().await.unwrap();
    enqueue(&node, 0..10).await;
    sleep(30 * MINUTE).await;
    assert!(provider.state().calls.len() <= 10 * 30);
    assert_eq!(problems(&node).await.0, ["handler_failing"]);
    provider.state().is_down = false;
    sleep(5 * MINUTE).await; // a timeout and a backoff
    assert_eq!((provider.accepted(), dead_letters(&node).await), (10, 0));
}

#[tokio::test(start_paused = true)]
async fn a_bad_message_waits_on_a_quiet_handler_and_is_dead_lettered_once_others_succeed() {
    for hangs in [false, true] {
        let provider = Provider::default();
        provider.state().hangs = hangs;
        let node = app(&provider).function(in_group).start().await.unwrap();
        publish(&node, [0, BAD], 1).await;
        sleep(30 * MINUTE).await;
        assert_eq!(dead_letters(&node).await, 0);
        for key in 1..=14 {
            publish(&node, [key], 1).await;
            sleep(SECOND / 10).await;
            assert_eq!(provider.accepted(), key as usize + 1, "a new message does not wait");
            if key == 2 {
                assert_eq!(problems(&node).await.0, ["handler_retrying"]);
            }
            sleep(MINUTE).await;
        }
        assert_eq!(dead_letters(&node).await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_bad_messages_barely_delays_the_good_ones_behind_it() {
    let provider = Provider::default();
    let node = app(&provider).function(in_group).start().await.unwrap();
    publish(&node, (BAD..BAD + 12).chain(0..200), 1).await;
    sleep(10 * SECOND).await;
    assert_eq!(provider.accepted(), 200);
}

#[tokio::test(start_paused = true)]
async fn bad_messages_that_take_all_places_do_not_stop_the_handler_for_good() {
    let provider = Provider::default();
    let mut app = app(&provider).function(on_node);
    app.config_mut().in_flight_max = 8;
    let node = app.start().await.unwrap();
    for key in 0..100 {
        publish(&node, (key < 10).then_some(BAD + key).into_iter().chain([key]), 1).await;
        sleep(SECOND / 20).await;
    }
    sleep(SECOND).await;
    assert_eq!(provider.accepted(), 100);
}

#[tokio::test(start_paused = true)]
async fn workflows_that_finish_other_steps_or_replay_the_failing_one_do_not_hide_an_outage() {
    let provider = Provider::default();
    let node = app(&provider).function(workflow).start().await.unwrap();
    enqueue(&node, 0..40).await;
    sleep(SECOND).await;
    provider.state().is_down = true;
    for key in 100..140 {
        enqueue(&node, [key]).await;
        sleep(MINUTE / 2).await;
    }
    assert_eq!(problems(&node).await.0, ["handler_failing"]);
    provider.state().is_down = false;
    sleep(3 * MINUTE).await;
    assert_eq!((provider.accepted(), dead_letters(&node).await), (80, 0));
}

#[tokio::test(start_paused = true)]
async fn explicit_attempts_and_programs_without_the_edition_count_every_failure() {
    let provider = Provider::down();
    let mut four_times = app(&provider).function(on_node);
    four_times.config_mut().attempts_max = 4;
    let original = App::new("outages").state(provider.clone()).function(on_node);
    for (app, attempts) in [(app(&provider).function(three_times), 3), (four_times, 4), (original, 5)] {
        provider.state().calls.clear();
        let node = app.start().await.unwrap();
        publish(&node, 0..20, 1).await;
        sleep(4 * SECOND).await;
        assert_eq!(dead_letters(&node).await, 20);
        assert_eq!(provider.state().calls.len(), 20 * attempts);
    }
}

#[tokio::test(start_paused = true)]
async fn health_warns_at_half_of_patience_and_messages_are_dead_lettered_at_its_end() {
    let (provider, mut config) = (Provider::down(), Config::default());
    config.patience = 20 * MINUTE;
    let node = app(&provider).config(config).function(job).start().await.unwrap();
    enqueue(&node, 0..3).await;
    sleep(9 * MINUTE).await;
    assert_eq!(problems(&node).await.0, ["handler_failing"]);
    sleep(10 * MINUTE).await;
    assert_eq!(problems(&node).await.0, ["handler_backlog_expiring", "handler_failing"]);
    assert_eq!(dead_letters(&node).await, 0);
    sleep(2 * MINUTE).await;
    assert_eq!((dead_letters(&node).await, problems(&node).await.0), (3, vec![]));
}

#[tokio::test(start_paused = true)]
async fn restarts_and_kills_during_an_outage_do_not_use_up_the_claims_of_a_group() {
    let (provider, bus, stores) = (Provider::down(), InProcess::new(), stores_in_process());
    let start = || app(&provider).on(bus.another_node(), stores.clone()).function(in_group).start();
    let mut node = start().await.unwrap();
    publish(&node, 0..3, 1).await;
    for restart in 0..45 {
        sleep(10 * SECOND).await;
        let stopping = Instant::now();
        if restart % 2 == 0 {
            node.stop().await;
        } else {
            drop(node);
        }
        assert!(stopping.elapsed() < SECOND, "a stop does not wait for the outage");
        node = start().await.unwrap();
    }
    provider.state().is_down = false;
    sleep(MINUTE).await;
    assert_eq!((provider.accepted(), dead_letters(&node).await), (3, 0));
}
