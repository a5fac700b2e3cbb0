//! A caller keeps its scope in streamed bodies, nested calls and the jobs that its handlers look up.

use std::{
    convert::Infallible,
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{Router, body::Body, extract::Request, routing::get};
use convoke::{
    App, Caller, Command, Context, Denied, Event, Mediator, OrFault, Outcome, Query, SendError,
    backend::store::{Claim, ClaimKey, Claimed, StoreError},
    behavior::{Behavior, Delivered, Delivery, Next},
    handler,
    in_process::{InProcess, stores_in_process},
};
use convoke_axum::authenticate;
use convoke_testing::{
    TestApp,
    hooks::{Call, Hooks, hooked_stores},
};
use futures_util::stream;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::client::send;

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "caller-scope.balance.v1", reply = String)]
struct Balance;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "caller-scope.paid.v1", key = order)]
struct Paid {
    order: u8,
}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "caller-scope.work.v1", idempotent)]
enum Work {
    Wait,
    Cancel,
    ReadBalance,
    CallRequireBilling,
    RequireBilling,
    EnqueueForGlobex,
    PublishForGlobex,
}

#[handler]
async fn balance(_: Balance, cx: &Context) -> Outcome<Balance> {
    Ok(cx.tenant()?.to_owned())
}

#[handler]
async fn work(work: Work, caller: Caller, cx: &Context) -> Outcome<Work> {
    match work {
        Work::Wait => _ = cx.wait::<Paid>(1, Duration::from_hours(1)).await?,
        Work::Cancel => cx.mediator().job::<Work>("order-1").cancel().await.or_fault()?,
        Work::ReadBalance => _ = cx.mediator().query(Balance).await?,
        Work::CallRequireBilling => cx.call(Work::RequireBilling).await??,
        Work::RequireBilling => caller.require("billing")?,
        Work::EnqueueForGlobex => _ = cx.enqueue(Work::Wait).header("tenant", "globex"),
        Work::PublishForGlobex => _ = cx.publish(Paid { order: 1 }).header("tenant", "globex"),
    }
    Ok(())
}

fn user(id: &str) -> Caller {
    Caller::new(id).with_tenant("acme")
}

fn app() -> App {
    App::new("caller-scope").edition(2027).tenant("tenant").awaits::<Paid>().function(balance).function(work)
}

async fn start() -> (TestApp, Mediator) {
    let app = TestApp::start(app()).await;
    let ann = app.with_caller(user("ann"));
    (app, ann)
}

#[tokio::test(start_paused = true)]
async fn a_streamed_body_acts_for_the_caller() {
    let (app, _) = start().await;
    let shared = Arc::new(app.node().mediator());
    let export = async move || {
        Body::from_stream(stream::once(async move {
            Ok::<_, Infallible>(format!("{:?}", shared.caller().as_ref().map(Caller::id)))
        }))
    };
    let verify = |_| async { Ok::<_, Denied>(user("ann")) };
    let router = Router::new().route("/", get(export)).route_layer(authenticate(verify));
    assert_eq!(send(&router, Request::new(Body::empty())).await.body, br#"Some("ann")"#);
}

#[tokio::test(start_paused = true)]
async fn a_mediator_without_its_caller_keeps_the_tenant() {
    let (_app, ann) = start().await;
    assert_eq!(ann.without_caller().query(Balance).await.unwrap(), "acme");
    assert_eq!(ann.without_caller().with_header("tenant", "globex").query(Balance).await.unwrap(), "globex");
    let forged = ann.with_header("tenant", "globex").without_caller();
    assert!(matches!(forged.query(Balance).await, Err(SendError::Invalid(_))));
    for mediator in [ann.without_caller(), forged] {
        assert!(mediator.pauses().list().await.is_err(), "it is not the operator");
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_for_another_tenant_than_its_callers_fails_at_the_sender() {
    let (app, ann) = start().await;
    assert!(matches!(ann.query(Balance).header("Tenant", "globex").await, Err(SendError::Invalid(_))));
    for work in [Work::EnqueueForGlobex, Work::PublishForGlobex] {
        let error = ann.send(work).await.unwrap_err().to_string();
        assert!(error.contains("does not belong to the tenant"), "{error}");
    }
    assert!(app.published::<Paid>().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_nested_call_is_denied_is_dead_lettered_without_a_retry() {
    struct DenyNested;
    impl Behavior for DenyNested {
        async fn around(&self, delivery: Delivery, next: Next<'_>) -> Delivered {
            match delivery.context().causation_id() {
                Some(_) => Err(Denied::forbidden("closed").into()),
                None => next.run(delivery).await,
            }
        }
    }
    let app = TestApp::start(app().behavior(DenyNested)).await;
    let ann = app.with_caller(user("ann"));
    for work in [Work::ReadBalance, Work::CallRequireBilling] {
        ann.enqueue(work).await.unwrap();
    }
    app.settled().await;
    assert_eq!(app.dead_letters().iter().map(|letter| letter.attempts).collect::<Vec<_>>(), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_handler_finds_the_job_that_its_caller_enqueued() {
    let (app, ann) = start().await;
    ann.enqueue(Work::Wait).idempotency_key("order-1").await.unwrap();
    app.settled().await;
    let error = app.with_caller(user("bob")).send(Work::Cancel).await.unwrap_err().to_string();
    assert!(error.contains("is unknown"), "{error}");
    ann.send(Work::Cancel).await.unwrap();
    app.settled().await;
    assert_eq!(app.dead_letters().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_caller_with_many_roles_can_gain_some_and_still_get_the_stored_reply() {
    let (app, _) = start().await;
    let first = user("ann").with_roles((0..60).map(|n| format!("team-{n}"))).with_roles(["billing"]);
    for gained in [&[][..], &["a"], &["b"], &["c", "d"]] {
        let mediator = app.with_caller(first.clone().with_roles(gained.iter().copied()));
        mediator.send(Work::RequireBilling).idempotency_key("k").await.unwrap();
    }
}

/// Fails all calls but claims for three seconds after the first mismatch.
#[derive(Default)]
struct AwayAfterMismatch(OnceLock<Instant>);

impl Hooks for AwayAfterMismatch {
    async fn claim(&self, _: &ClaimKey, _: Claim, call: Call<'_, Claimed>) -> Result<Claimed, StoreError> {
        let claimed = call.await?;
        if matches!(claimed, Claimed::Mismatch) {
            self.0.get_or_init(Instant::now);
        }
        Ok(claimed)
    }

    async fn store<T: Send>(&self, call: Call<'_, T>) -> Result<T, StoreError> {
        let is_away = self.0.get().is_some_and(|since| since.elapsed() < Duration::from_secs(3));
        if is_away { Err(StoreError::unavailable("unplugged")) } else { call.await }
    }
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_job_with_other_roles_waits_for_an_unavailable_store() {
    let store = Arc::new(AwayAfterMismatch::default());
    let bus = InProcess::new();
    let stores = hooked_stores(stores_in_process(), store.clone());
    let node = app().transport(bus.another_node()).stores(stores).start().await.unwrap();
    let ann = |roles: &[&str]| node.mediator().with_caller(user("ann").with_roles(roles.iter().copied()));
    ann(&["billing"]).send(Work::RequireBilling).idempotency_key("k").await.unwrap();
    let later = Duration::from_secs(1);
    ann(&["billing", "a"]).enqueue(Work::RequireBilling).idempotency_key("k").after(later).await.unwrap();
    sleep(10 * later).await;
    assert!(store.0.get().is_some(), "the job has not met the outage");
    assert_eq!(bus.bus().dead_letters().len(), 0);
}
