//! One layer says who is calling, and keys, jobs and denials follow from it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, Ordering},
};

use axum::{
    Router,
    body::Body,
    extract::{self, Request},
    routing::post,
};
use convoke::{
    App, Caller, Command, Context, Denied, Extract, Fault, Mediator, Node, Outcome, State,
    behavior::{Behavior, Delivered, Delivery, Next},
    handler,
    wiring::{Need, Wiring},
};
use convoke_axum::{ApiRouter, authenticate, command, enqueue, job, message_header};
use convoke_testing::eventually;
use http::request::Parts;
use serde::{Deserialize, Serialize};

use crate::http::client::{Answer, json, send};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "callers.refund.v1", reply = String, idempotent)]
struct Refund {}

#[derive(Clone, Default)]
struct Desk {
    runs: Arc<AtomicU32>,
    behaviour_denies: Arc<AtomicBool>,
    extractor_denies: Arc<AtomicBool>,
}

impl Behavior for Desk {
    async fn around(&self, delivery: Delivery, next: Next<'_>) -> Delivered {
        if self.behaviour_denies.load(Ordering::SeqCst) {
            return Err(Denied::forbidden("closed").into());
        }
        next.run(delivery).await
    }
}

struct Unlocked;

impl Extract for Unlocked {
    type Prepared = Desk;
    fn prepare(wiring: &mut Wiring<'_>, need: Need) -> Option<Desk> {
        wiring.get(need)
    }
    async fn extract(desk: &Desk, _: &Context) -> Result<Self, Fault> {
        let is_locked = desk.extractor_denies.load(Ordering::SeqCst);
        if is_locked { Err(Fault::new(Denied::unauthenticated("locked"))) } else { Ok(Self) }
    }
}

#[handler]
async fn refund(_: Refund, caller: Caller, _: Unlocked, State(desk): State<Desk>) -> Outcome<Refund> {
    caller.require("billing")?;
    Ok(format!("{} {}", caller.id(), desk.runs.fetch_add(1, Ordering::SeqCst) + 1))
}

/// Reads `ann acme billing admin`, where a tenant of `-` is none.
async fn verify(request: Parts) -> Result<Caller, Denied> {
    let token = request.headers.get("authorization").ok_or_else(|| Denied::unauthenticated("no token"))?;
    let words: Vec<_> = token.to_str().expect("text").split(' ').collect();
    let caller = Caller::new(words[0]).with_roles(words[2..].iter().copied());
    Ok(if words[1] == "-" { caller } else { caller.with_tenant(words[1]) })
}

async fn by_hand(extract::State(mediator): extract::State<Mediator>) -> String {
    let sent = tokio::spawn(async move { mediator.send(Refund {}).idempotency_key("k").await });
    sent.await.expect("no panic").expect("a reply")
}

fn api() -> ApiRouter {
    ApiRouter::new()
        .post("/refunds", command::<Refund>())
        .post("/jobs", enqueue::<Refund>().job_location("/jobs"))
        .job("/jobs/{key}", job::<Refund>())
        .message_header(message_header("tenant", "x-tenant").optional())
        .authenticate(authenticate(verify))
}

async fn start(app: App) -> (Node, Router, Desk) {
    let desk = Desk::default();
    let node =
        app.function(refund).state(desk.clone()).behavior(desk.clone()).start().await.expect("it starts");
    let router = Router::from(api())
        .route("/by-hand", post(by_hand).route_layer(authenticate(verify)))
        .route("/open", post(command::<Refund>()).route_layer(message_header("tenant", "x-tenant")))
        .with_state(node.mediator());
    (node, router, desk)
}

fn with_tenants() -> App {
    App::new("callers").tenant("tenant")
}

async fn post_with(router: &Router, path: &str, headers: &[(&str, &str)]) -> Answer {
    let request =
        headers.iter().fold(Request::post(path), |request, (name, value)| request.header(*name, *value));
    send(router, json(request, "{}")).await
}

async fn refund_as(router: &Router, token: &str) -> Answer {
    post_with(router, "/refunds", &[("authorization", token), ("idempotency-key", "k")]).await
}

#[tokio::test]
async fn each_caller_has_own_keys_also_with_the_mediator_of_the_state() {
    let (_node, router, _) = start(with_tenants()).await;
    for (token, reply) in
        [("ann acme", "ann 1"), ("bob acme", "bob 2"), ("ann globex", "ann 3"), ("ann acme", "ann 1")]
    {
        let token = format!("{token} billing");
        assert_eq!(refund_as(&router, &token).await.json(), reply);
        assert_eq!(post_with(&router, "/by-hand", &[("authorization", &token)]).await.body, reply.as_bytes());
    }
}

#[tokio::test]
async fn a_job_is_served_only_to_its_caller() {
    let (_node, router, _) = start(with_tenants()).await;
    let accepted = post_with(&router, "/jobs", &[("authorization", "ann acme billing")]).await;
    let path = accepted.header("location").expect("a location");
    let state = |token| {
        send(
            &router,
            Request::get(path).header("authorization", token).body(Body::empty()).expect("a request"),
        )
    };
    eventually("the job is done", || async { state("ann acme").await.json()["reply"] == "ann 1" }).await;
    state("bob acme billing").await.problem(404);
}

#[tokio::test]
async fn a_lost_role_denies_the_stored_reply_and_no_change_of_roles_runs_it_again() {
    let (_node, router, desk) = start(with_tenants()).await;
    assert_eq!(refund_as(&router, "ann acme billing").await.json(), "ann 1");
    assert_eq!(refund_as(&router, "ann acme admin billing").await.json(), "ann 1");
    assert_eq!(refund_as(&router, "ann acme admin").await.problem(403)["code"], "forbidden");
    assert_eq!(desk.runs.load(Ordering::SeqCst), 1);

    refund_as(&router, "bob acme").await.problem(403);
    assert_eq!(refund_as(&router, "bob acme billing").await.json(), "bob 2");
}

#[tokio::test]
async fn behaviours_and_extractors_can_deny_a_stored_reply() {
    let (_node, router, desk) = start(with_tenants()).await;
    assert_eq!(refund_as(&router, "ann acme billing").await.json(), "ann 1");
    for (denies, status) in [(&desk.behaviour_denies, 403), (&desk.extractor_denies, 401)] {
        denies.store(true, Ordering::SeqCst);
        refund_as(&router, "ann acme billing").await.problem(status);
        denies.store(false, Ordering::SeqCst);
    }
    assert_eq!(refund_as(&router, "ann acme billing").await.json(), "ann 1");
}

#[tokio::test]
async fn a_client_cannot_choose_its_caller_or_tenant() {
    let (_node, router, desk) = start(with_tenants()).await;
    let no_token = post_with(&router, "/refunds", &[]).await;
    assert_eq!((no_token.status.as_u16(), no_token.header("www-authenticate")), (401, Some("Bearer")));
    for token in ["ann acme billing", "ann - billing"] {
        post_with(&router, "/refunds", &[("authorization", token), ("x-tenant", "globex")])
            .await
            .problem(403);
    }
    let ann = "id=ann tenant=acme role=billing";
    post_with(&router, "/open", &[("x-tenant", "acme"), ("convoke-caller", ann), ("x-convoke-caller", ann)])
        .await
        .problem(401);
    post_with(&router, "/open", &[("x-tenant", "acme"), ("idempotency-key", "~acme:ann:k")])
        .await
        .problem(400);
    assert_eq!(desk.runs.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn an_app_without_tenants_refuses_a_caller_with_one() {
    let (_node, router, _) = start(App::new("callers")).await;
    assert!(refund_as(&router, "ann acme billing").await.problem(400).to_string().contains("add `.tenant("));
    assert_eq!(refund_as(&router, "ann - billing").await.json(), "ann 1");
}

#[test]
fn the_document_lists_denials() {
    let document = api().openapi("callers", "1");
    for operation in [&document["paths"]["/refunds"]["post"], &document["paths"]["/jobs/{key}"]["get"]] {
        assert!(operation["responses"]["401"].is_object() && operation["responses"]["403"].is_object());
    }
}
