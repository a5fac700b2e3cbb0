use std::{sync::Arc, time::Duration};

use convoke::{
    Command, Event, Executed, Failure, Handled, Outcome, SendError, Service, State,
    backend::store::{Claim, ClaimKey, Claimed, StoreError},
    behavior::Retry,
    handler, handlers,
    in_process::stores_in_process,
};
use convoke_testing::{
    TestApp,
    hooks::{Call, Hooks, hooked_stores},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{SECOND, Starts};

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "limits.mail.v1")]
pub(super) struct Mail;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "limits.signed_up.v1")]
struct SignedUp;

#[handler(rate = "10/s", timeout = "1s", attempts = 1)]
pub(super) async fn mail(_: Mail, State(starts): State<Starts>) -> Outcome<Mail> {
    starts.note();
    Ok(())
}

#[handler(rate = "1/m")]
async fn mail_rarely(_: Mail, State(starts): State<Starts>) -> Outcome<Mail> {
    starts.note();
    Ok(())
}

#[handler(rate = "1/5s")]
async fn bounce(_: Mail, State(starts): State<Starts>) -> Outcome<Mail> {
    starts.note();
    Err(Failure::fault("the mailbox is full"))
}

#[derive(Service)]
struct Welcomes {
    starts: Starts,
}

#[handlers]
impl Welcomes {
    #[handler(group = "mail", rate = "200/s")]
    async fn welcome(&self, _: SignedUp) -> Handled {
        self.starts.note();
        Ok(())
    }
}

#[handler(rate = "10/s")]
async fn welcome_everywhere(_: SignedUp) -> Handled {
    Ok(())
}

/// The largest number of runs that started within one period.
pub(super) fn most_within(period: Duration, times: &[Instant]) -> usize {
    let within =
        |first: usize| times[first..].iter().take_while(|time| **time < times[first] + period).count();
    (0..times.len()).map(within).max().unwrap_or(0)
}

#[tokio::test(start_paused = true)]
async fn a_backlog_runs_at_its_rate_across_nodes_and_waiting_is_not_an_attempt() {
    let starts = Starts::default();
    let first = TestApp::start(starts.app().function(mail).node("n1")).await;
    let _second = first.start_beside(starts.app().function(mail).node("n2")).await;
    for _ in 0..100 {
        first.enqueue(Mail).await.unwrap();
    }
    starts.reach(100).await;
    first.settled().await;
    let times = starts.times();
    assert_eq!((times.len(), first.dead_letters().len()), (100, 0));
    assert_eq!(most_within(SECOND, &times), 10);
    assert!(times[99] - times[0] <= 11 * SECOND, "{:?}", times[99] - times[0]);
}

#[tokio::test(start_paused = true)]
async fn a_high_rate_of_a_group_is_exceeded_by_at_most_the_runs_of_100_ms() {
    let starts = Starts::default();
    let app = TestApp::start(starts.app().service(Welcomes { starts: starts.clone() })).await;
    for _ in 0..600 {
        app.publish(SignedUp).await.unwrap();
    }
    starts.reach(600).await;
    let most = most_within(SECOND, &starts.times());
    assert!((180..=220).contains(&most), "{most}");
}

/// A store whose claims take this long to arrive, and this long to return.
struct SlowClaims(Duration, Duration);

impl Hooks for SlowClaims {
    async fn claim(&self, _: &ClaimKey, _: Claim, call: Call<'_, Claimed>) -> Result<Claimed, StoreError> {
        sleep(self.0).await;
        let claimed = call.await;
        sleep(self.1).await;
        claimed
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_slow_store_does_not_run_in_the_turn_of_another() {
    for (there, back) in [(0, 60), (0, 150), (0, 400), (400, 0), (130, 130), (0, 1500)] {
        let (starts, stores) = (Starts::default(), stores_in_process());
        let delays = Arc::new(SlowClaims(Duration::from_millis(there), Duration::from_millis(back)));
        let app = |node| starts.app().function(mail).node(node);
        let slow = app("slow").stores(hooked_stores(stores.clone(), delays)).start().await.unwrap();
        let fast = app("fast").stores(stores).start().await.unwrap();
        for (node, jobs, started) in [(&slow, 11, 2), (&fast, 30, 41)] {
            for _ in 0..jobs {
                node.mediator().enqueue(Mail).await.unwrap();
            }
            starts.reach(started).await;
        }
        let most = most_within(SECOND, &starts.times());
        assert!(most <= 11, "{most} runs in a second with delays of {there} and {back} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_leaves_three_quarters_of_a_rate() {
    let starts = Starts::default();
    let app = starts.app().service(Welcomes { starts: starts.clone() });
    let delays = Arc::new(SlowClaims(Duration::from_millis(150), Duration::from_millis(150)));
    let node = app.stores(hooked_stores(stores_in_process(), delays)).start().await.unwrap();
    for _ in 0..1500 {
        node.mediator().publish(SignedUp).await.unwrap();
    }
    starts.reach(1500).await;
    let times = starts.times();
    assert!(times[1499] - times[0] <= 10 * SECOND, "{:?}", times[1499] - times[0]);
    assert!(most_within(SECOND, &times) <= 220);
}

#[tokio::test(start_paused = true)]
async fn retries_count_toward_the_rate() {
    for in_place in [1, 3] {
        let starts = Starts::default();
        let app = TestApp::start(starts.app().function(bounce).behavior(Retry::attempts(in_place))).await;
        app.enqueue(Mail).await.unwrap();
        starts.reach(3).await;
        assert_eq!(most_within(5 * SECOND, &starts.times()), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_whose_deadline_comes_first_is_overloaded_and_did_not_run() {
    let starts = Starts::default();
    let app = TestApp::start(starts.app().function(mail_rarely)).await;
    app.send(Mail).await.unwrap();
    let began = Instant::now();
    let error = app.send(Mail).timeout(SECOND).await.unwrap_err();
    assert_eq!(began.elapsed(), SECOND * 9 / 10, "a repeat could not be answered in time");
    assert!(matches!(error, SendError::Overloaded), "{error:?}");
    assert_eq!((error.executed(), starts.count()), (Executed::No, 1));
}

#[test]
fn a_limit_on_an_event_needs_a_group() {
    let error = Starts::default().app().function(welcome_everywhere).build().unwrap_err();
    assert!(error.to_string().contains("add a `group`"), "{error}");
}
