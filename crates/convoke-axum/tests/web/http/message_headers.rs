//! Message headers from requests, and tenants over HTTP.

mod callers;

use axum::{
    Extension, Router,
    body::Body,
    extract::Request,
    response::Response,
    routing::{get, post},
};
use convoke::{App, Command, Context, Node, Outcome, handler};
use convoke_axum::{
    ApiRouter, ProblemDetails, RequestMediator, command, enqueue, event_stream, job, message_header,
    message_header_with,
};
use convoke_testing::eventually;
use futures_util::stream;
use http::HeaderValue;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::client::{Answer, json, send};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "headers.echo.v1", reply = String, idempotent)]
struct Echo {}

#[handler]
async fn echo(_: Echo, cx: &Context) -> Outcome<Echo> {
    Ok(format!("{} {}", cx.tenant()?, cx.header("locale").unwrap_or("-")))
}

async fn by_hand(RequestMediator(mediator): RequestMediator) -> Result<Response, ProblemDetails> {
    Ok(event_stream(stream::iter([mediator.send(Echo {}).await?])))
}

fn api() -> ApiRouter {
    ApiRouter::new()
        .post("/echo", command::<Echo>())
        .post("/jobs", enqueue::<Echo>().job_location("/jobs"))
        .job("/jobs/{key}", job::<Echo>())
        .message_header(message_header("tenant", "X-Tenant"))
        .message_header(message_header("locale", "Accept-Language").optional())
}

async fn start() -> (Node, Router) {
    let node = App::new("headers").tenant("tenant").function(echo).start().await.expect("it starts");
    let claimed = message_header_with("tenant", |request| request.extensions().get::<String>().cloned());
    let signed_in = Router::new()
        .route("/signed-in", post(command::<Echo>()).route_layer(claimed.clone()))
        .route_layer(message_header("tenant", "x-tenant").optional())
        .route_layer(Extension("initech".to_owned()));
    let router = Router::from(api())
        .merge(signed_in)
        .route("/anonymous", post(command::<Echo>()).route_layer(claimed))
        .route("/by-hand", post(by_hand).route_layer(message_header("tenant", "x-tenant")))
        .route("/bare", post(command::<Echo>()))
        .route("/bare-jobs", post(enqueue::<Echo>()))
        .route("/bare-jobs/{key}", get(job::<Echo>()))
        .with_state(node.mediator());
    (node, router)
}

async fn post_with(router: &Router, path: &str, headers: &[(&str, &[u8])]) -> Answer {
    let add = |request: http::request::Builder, (name, value): &(&str, &[u8])| {
        request.header(*name, HeaderValue::from_bytes(value).expect("a header value"))
    };
    send(router, json(headers.iter().fold(Request::post(path), add), "{}")).await
}

async fn get_as(router: &Router, path: &str, tenant: &str) -> Answer {
    send(router, Request::get(path).header("x-tenant", tenant).body(Body::empty()).expect("a request")).await
}

#[tokio::test]
async fn tenants_with_one_idempotency_key_get_their_own_replies() {
    let (_node, router) = start().await;
    for (tenant, replayed) in [("acme", None), ("globex", None), ("acme", Some("true"))] {
        let answer =
            post_with(&router, "/echo", &[("x-tenant", tenant.as_bytes()), ("idempotency-key", b"k")]).await;
        assert_eq!(
            (answer.json(), answer.header("idempotent-replayed")),
            (json!(format!("{tenant} -")), replayed)
        );
        assert!(answer.headers.get_all("vary").iter().any(|name| name == "x-tenant"), "{answer:?}");
    }
}

#[tokio::test]
async fn headers_come_from_the_request_and_the_innermost_layer_wins() {
    let (_node, router) = start().await;
    let headers: [(_, &[u8]); 2] = [("x-tenant", b"acme"), ("accept-language", b"de")];
    assert_eq!(post_with(&router, "/echo", &headers).await.json(), "acme de");
    assert_eq!(post_with(&router, "/signed-in", &headers).await.json(), "initech -");
    let events = post_with(&router, "/by-hand", &headers).await;
    assert_eq!(events.header("content-type"), Some("text/event-stream"));
    assert_eq!(events.body, b"data: \"acme -\"\n\n");
}

#[tokio::test]
async fn a_missing_or_unusable_tenant_is_named() {
    let (_node, router) = start().await;
    let cases: [(_, &[&[u8]], _, _); 8] = [
        ("/echo", &[], "header x-tenant", "required"),
        ("/echo", &[b""], "header x-tenant", "required"),
        ("/echo", &[b"acme", b"globex"], "header x-tenant", "more than once"),
        ("/echo", &[b"m\xfcller"], "header x-tenant", "UTF-8"),
        ("/echo", &[b"acme, globex"], "header tenant", "1 to 64 letters"),
        ("/anonymous", &[b"acme"], "header tenant", "required"),
        ("/bare", &[b"acme"], "header tenant", "missing"),
        ("/bare-jobs", &[b"acme"], "header tenant", "missing"),
    ];
    for (path, values, field, cause) in cases {
        let headers: Vec<_> = values.iter().map(|value| ("x-tenant", *value)).collect();
        let problem = post_with(&router, path, &headers).await.problem_of_field(400, field);
        assert!(problem["detail"].as_str().is_some_and(|detail| detail.contains(cause)), "{problem}");
        assert_eq!(problem["executed"], "no");
    }
    get_as(&router, "/bare-jobs/k", "acme").await.problem(400);
}

#[tokio::test]
async fn a_job_is_served_only_to_its_tenant() {
    let (_node, router) = start().await;
    let accepted = post_with(&router, "/jobs", &[("x-tenant", b"acme"), ("idempotency-key", b"k")]).await;
    let location = accepted.header("location").expect("a location");
    let is_done = async || get_as(&router, location, "acme").await.json()["reply"] == "acme -";
    eventually("the job is done", is_done).await;
    assert_eq!(get_as(&router, location, "globex").await.problem(404)["code"], "unknown-job");
}

#[test]
fn the_document_lists_the_headers_of_the_routes_before_the_layer() {
    let document = api().post("/public", command::<Echo>()).openapi("Echo", "1");
    let required = |path: &str, method: &str, name: &str| {
        let parameters = document["paths"][path][method]["parameters"].as_array().expect("parameters");
        parameters.iter().find(|one| one["name"] == name).map_or(Value::Null, |one| one["required"].clone())
    };
    assert_eq!(required("/echo", "post", "x-tenant"), true);
    assert_eq!(required("/echo", "post", "accept-language"), false);
    assert_eq!(required("/jobs/{key}", "get", "x-tenant"), true);
    assert_eq!(required("/public", "post", "x-tenant"), Value::Null);
}
