//! The state of a job at the `Location` of a 202.

use axum::{Router, body::Body, extract::Request, routing};
use convoke::{Command, Mediator, Outcome, handler};
use convoke_axum::{ApiRouter, enqueue, job};
use convoke_testing::TestApp;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::client::{Answer, get, json, send};
use crate::till::{BROKEN, CHECKOUT, Checkout, Confirmed, Paid, app};

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "till.refund.v1")]
struct Refund;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "till.print.v1", reply = String, idempotent)]
struct Print {
    bytes: usize,
}

#[handler]
async fn print(Print { bytes }: Print) -> Outcome<Print> {
    Ok("x".repeat(bytes))
}

fn user(request: &Request) -> String {
    request.headers().get("user").and_then(|user| user.to_str().ok()).unwrap_or_default().to_owned()
}

fn api() -> ApiRouter {
    ApiRouter::new()
        .post("/checkouts", enqueue::<Checkout>().job_location("/checkouts/"))
        .job("/checkouts/{key}", job::<Checkout>())
        .job("/refunds/{key}", job::<Refund>())
        .post("/my/checkouts", enqueue::<Checkout>().caller(user).job_location("/my/checkouts"))
        .job("/{whose}/checkouts/{key}", job::<Checkout>().caller(user))
}

async fn start() -> (TestApp, Router) {
    let till = TestApp::start(app()).await;
    let router = Router::from(api()).route("/keyless", routing::get(job::<Checkout>()));
    let router = router.with_state(Mediator::clone(&till));
    (till, router)
}

/// Enqueues a checkout, and returns its location.
async fn accept(router: &Router, path: &str, headers: &[(&str, &str)], cart: &str) -> String {
    let request =
        headers.iter().fold(Request::post(path), |request, (name, value)| request.header(*name, *value));
    let answer = send(router, json(request, json!({ "cart": cart }).to_string())).await;
    assert_eq!(answer.status, 202, "{answer:?}");
    answer.header("location").expect("a location").to_owned()
}

async fn get_as(router: &Router, user: &str, path: &str) -> Answer {
    send(router, Request::get(path).header("user", user).body(Body::empty()).expect("a request")).await
}

#[tokio::test(start_paused = true)]
async fn the_location_of_a_202_serves_the_job_until_its_reply() {
    let (till, router) = start().await;
    let by_key = accept(&router, "/checkouts", &[("idempotency-key", "a/b?c%")], "one").await;
    assert_eq!(by_key, "/checkouts/a%2Fb%3Fc%25");
    let by_id = accept(&router, "/checkouts", &[], "one").await;
    till.settled().await;
    for location in [&by_key, &by_id] {
        let answer = get(&router, location).await;
        let state = answer.json();
        assert_eq!((&state["state"], &state["events"]), (&json!("waiting"), &json!(["till.confirmed.v1"])));
        assert!(state["until_unix_ms"].is_u64(), "{state}");
        assert_eq!(answer.header("cache-control"), Some("no-store"));
    }
    till.publish(Confirmed { cart: "one".to_owned() }).await.expect("it is stored");
    till.publish(Paid { cart: "one".to_owned() }).await.expect("it is stored");
    till.settled().await;
    for location in [&by_key, &by_id] {
        assert_eq!(get(&router, location).await.json(), json!({ "state": "done", "reply": "shipped" }));
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_lettered_job_is_failed_without_its_error() {
    let (till, router) = start().await;
    let location = accept(&router, "/checkouts", &[], BROKEN).await;
    till.settled().await;
    assert_eq!(get(&router, &location).await.json(), json!({ "state": "failed", "cancelled": false }));
}

#[tokio::test(start_paused = true)]
async fn a_job_with_a_large_reply_is_done_and_its_key_takes_no_other_payload() {
    let till = TestApp::start(app().function(print)).await;
    let api = ApiRouter::new().post("/prints", enqueue::<Print>()).job("/prints/{key}", job::<Print>());
    let router = Router::from(api).with_state(Mediator::clone(&till));
    let post = async |bytes: usize| {
        let request = Request::post("/prints").header("idempotency-key", "k");
        send(&router, json(request, json!({ "bytes": bytes }).to_string())).await
    };
    assert_eq!(post(300_000).await.json()["duplicate"], false);
    till.settled().await;
    assert_eq!(get(&router, "/prints/k").await.json(), json!({ "state": "done", "reply_omitted": true }));
    assert_eq!(post(300_000).await.json()["duplicate"], true);
    assert_eq!(post(1).await.problem(422)["code"], "key-reused");
}

#[tokio::test(start_paused = true)]
async fn an_unknown_job_a_wrong_type_and_a_bad_key_are_problems() {
    let (till, router) = start().await;
    accept(&router, "/checkouts", &[("idempotency-key", "k")], "one").await;
    till.settled().await;
    for path in ["/checkouts/other", "/refunds/k"] {
        let answer = get(&router, path).await;
        assert_eq!(
            (&answer.problem(404)["code"], answer.header("retry-after")),
            (&json!("unknown-job"), Some("1"))
        );
    }
    let too_long = "k".repeat(256);
    for key in ["a%20b", "%FF", &too_long] {
        assert_eq!(get(&router, &format!("/checkouts/{key}")).await.problem(400)["code"], "job-key");
    }
    get(&router, &format!("/my/checkouts/{}", &too_long[..230])).await.problem(400);
    get(&router, "/keyless").await.problem(500);
    till.assert_waiting::<Checkout, Confirmed>("k", "one").await;
}

#[tokio::test(start_paused = true)]
async fn one_caller_cannot_see_the_job_of_another() {
    let (till, router) = start().await;
    let keyed = accept(&router, "/my/checkouts", &[("user", "ann"), ("idempotency-key", "k")], "one").await;
    let keyless = accept(&router, "/my/checkouts", &[("user", "ann")], "two").await;
    assert_eq!(keyed, "/my/checkouts/k");
    till.settled().await;
    let missing = get_as(&router, "bob", "/my/checkouts/none").await.problem(404);
    for location in [&keyed, &keyless] {
        assert_eq!(get_as(&router, "ann", location).await.json()["state"], "waiting");
        assert_eq!(get_as(&router, "bob", location).await.problem(404), missing);
        assert_eq!(get(&router, location.trim_start_matches("/my")).await.problem(404), missing);
    }
    // The stored key follows from the caller's name, so a route without `caller` must not take it either.
    let hash: String =
        digest(&SHA256, b"ann").as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect();
    till.assert_waiting::<Checkout, Confirmed>(format!("{hash}:k"), "one").await;
    assert_eq!(get(&router, &format!("/checkouts/{hash}:k")).await.problem(404), missing);
}

#[test]
fn the_openapi_document_describes_each_state() {
    let document = api().openapi("Till", "1");
    let operation = &document["paths"]["/checkouts/{key}"]["get"];
    assert_eq!(operation["operationId"], format!("{CHECKOUT}-job"));
    assert!(document["paths"]["/{whose}/checkouts/{key}"]["get"]["operationId"].is_null(), "IDs are unique");
    assert_eq!(operation["parameters"][0]["name"], "key");
    assert!(operation["responses"]["404"].is_object());
    let states = operation["responses"]["200"]["content"]["application/json"]["schema"]["oneOf"].as_array();
    let states = states.expect("a schema for each state");
    let names: Vec<_> = states.iter().map(|state| &state["properties"]["state"]["const"]).collect();
    assert_eq!(names, ["running", "retrying", "waiting", "done", "failed"]);
    assert_eq!(states[3]["properties"]["reply"]["type"], "string");
}
