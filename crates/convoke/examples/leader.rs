//! Leader election with a lease in NATS: a singleton task and a leader-only handler.
//!
//! Start NATS and each node in a separate terminal. Stop the leader, and the other node takes over.
//!
//! ```sh
//! nats-server -js
//! CONVOKE_NODE=a cargo run -p convoke --features run --example leader
//! CONVOKE_NODE=b CONVOKE_LISTEN=127.0.0.1:8081 cargo run -p convoke --features run --example leader
//! curl localhost:8080/leader
//! ```
use std::time::Duration;

use axum::{Router, routing::get};
use convoke::{App, Context, Outcome, Query, SingletonContext, handler, http::query, nats};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "poller.leader.v1", reply = String)]
struct GetLeader {}

/// Followers forward the request, so the reply always comes from the leader.
#[handler(leader)]
async fn get_leader(_: GetLeader, cx: &Context) -> Outcome<GetLeader> {
    Ok(cx.node().to_owned())
}

/// Starts when this node becomes the leader, and is dropped when it loses leadership.
async fn poll(cx: SingletonContext) {
    loop {
        // The term is a fencing token. Send it with external writes, and have the store reject older terms.
        println!("{} polls in term {}", cx.node(), cx.fence().term);
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
}

fn app() -> App {
    App::new("poller").edition(2027).singleton("poll", poll).discover()
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let routes = Router::new().route("/leader", get(query::<GetLeader>()));
    convoke::run(app().cluster(nats::Lease::new())).nats("nats://127.0.0.1:4222").routes(routes).await
}

#[tokio::test(start_paused = true)]
async fn requests_follow_the_leader() {
    let elections = convoke_testing::Elections::new();
    let member = |name| app().node(name).cluster(elections.member(name));
    let one = convoke_testing::TestApp::start(member("one")).await;
    let _two = one.start_beside(member("two")).await;
    for leader in ["one", "two"] {
        elections.elect(leader);
        assert_eq!(one.query(GetLeader {}).await.unwrap(), leader);
    }
}
