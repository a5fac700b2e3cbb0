//! Live streams of a node, behind the real server.
use std::net::SocketAddr;

use axum::{Router, response::Response, routing::get};
use convoke::{App, Event};
use convoke_axum::{
    ProblemDetails, RequestMediator, ServeConfig, dashboard, event_stream, message_header, serve_node,
};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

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
