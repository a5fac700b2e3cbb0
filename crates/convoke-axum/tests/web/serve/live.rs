//! Live streams of a node, behind the real server.
use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use axum::{Router, body::Body, response::Response, routing::get};
use convoke::{App, Caller, Denied, Event};
use convoke_axum::{
    ProblemDetails, RequestMediator, ServeConfig, authenticate, dashboard, event_stream, message_header,
    serve_node,
};
use futures_util::stream;
use http::Request;
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};
use tokio::{net::TcpListener, time::timeout};
use tower::ServiceExt;

use crate::serve::client::Client;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "streams.moved.v1", key = parcel)]
struct Moved {
    parcel: u32,
}

async fn live(RequestMediator(mediator): RequestMediator) -> Result<Response, ProblemDetails> {
    Ok(event_stream(mediator.live::<Moved>("1")?))
}

async fn open(address: SocketAddr, tenant: &str) -> (u16, Client) {
    let mut client = Client::connect(address).await;
    client.send(format!("GET /live HTTP/1.1\r\nhost: a\r\nx-tenant: {tenant}\r\n\r\n")).await;
    (client.answer().await.status, client)
}

#[tokio::test]
async fn one_tenants_live_streams_leave_places_for_another_tenant_and_for_other_routes() {
    let node =
        App::new("parcels").edition(2027).tenant("tenant").live::<Moved>().start().await.expect("it starts");
    let router = Router::new().route("/live", get(live)).route_layer(message_header("tenant", "X-Tenant"));
    let router = router.merge(dashboard()).with_state(node.mediator());
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let config = ServeConfig::default().connections_max(1).streams_max(4);
    let served = serve_node(node, listener, router, config).expect("it listens");
    let mut held = Vec::new();
    for (tenant, expected) in [("acme", 200), ("acme", 200), ("acme", 503), ("globex", 200)] {
        let (status, client) = open(served.address(), tenant).await;
        assert_eq!(status, expected, "stream {} of {tenant}", held.len());
        held.push(client);
    }
    // On loopback, the dashboard needs no token in any edition.
    assert_eq!(Client::get(served.address(), "/dashboard/workflows").await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_within_a_minute_after_its_token_is_revoked() {
    static IS_VALID: AtomicBool = AtomicBool::new(true);
    let verify = |_| async {
        IS_VALID
            .load(Ordering::SeqCst)
            .then(|| Caller::new("ann"))
            .ok_or_else(|| Denied::unauthenticated("revoked"))
    };
    let endless = get(async || event_stream(stream::pending::<()>()));
    let router = Router::new().route("/", endless).route_layer(authenticate(verify));
    let response = router.oneshot(Request::new(Body::empty())).await.expect("a router responds");
    let mut whole = std::pin::pin!(response.into_body().collect());
    assert!(timeout(Duration::from_secs(601), &mut whole).await.is_err(), "a valid token keeps its stream");
    IS_VALID.store(false, Ordering::SeqCst);
    timeout(Duration::from_secs(60), whole).await.expect("it ends in time").expect("it ends cleanly");
}

#[tokio::test]
async fn any_stream_of_a_caller_counts_against_its_tenants_share() {
    let node = App::new("parcels").tenant("tenant").start().await.expect("it starts");
    let verify = async |request: http::request::Parts| {
        let tenant = request.headers["x-tenant"].to_str().expect("text");
        Ok::<_, Denied>(Caller::new("ann").with_tenant(tenant))
    };
    let endless = get(async || event_stream(stream::pending::<()>()));
    let router = Router::new().route("/live", endless).route_layer(authenticate(verify));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let served =
        serve_node(node, listener, router, ServeConfig::default().streams_max(2)).expect("it listens");
    let mut held = Vec::new();
    for (tenant, expected) in [("acme", 200), ("acme", 503), ("globex", 200)] {
        let (status, client) = open(served.address(), tenant).await;
        assert_eq!(status, expected, "stream {} of {tenant}", held.len());
        held.push(client);
    }
}
