//! Consumer groups: the nodes of a service share an event handler's work.
//!
//! ```sh
//! cargo run -p convoke --features run --example groups
//! curl localhost:8080/users -H 'content-type: application/json' -d '{"user":"u1"}'
//! ```
use axum::{Router, routing::post};
use convoke::{App, Command, Context, Event, Handled, Outcome, handler, http::command};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "users.sign-up.v1")]
struct SignUp {
    user: String,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "users.signed-up.v1", key = user)]
struct SignedUp {
    user: String,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "users.welcomed.v1", key = user)]
struct Welcomed {
    user: String,
}

#[handler]
async fn sign_up(cmd: SignUp, cx: &Context) -> Outcome<SignUp> {
    cx.publish(SignedUp { user: cmd.user });
    Ok(())
}

/// Runs on one node of the group. Without `group`, every node would send the email.
#[handler(group = "mail", attempts = 10, backoff = "1s")]
async fn welcome(event: SignedUp, cx: &Context) -> Handled {
    // A retry has the same `cx.id()`, so a mail provider can use it to drop duplicates.
    println!("{} sends email {} to {}", cx.node(), cx.id(), event.user);
    cx.publish(Welcomed { user: event.user });
    Ok(())
}

/// Runs on every node, which suits node-local state such as a cache.
#[handler]
async fn invalidate_cache(event: SignedUp, cx: &Context) -> Handled {
    println!("{} drops {} from its cache", cx.node(), event.user);
    Ok(())
}

fn app() -> App {
    App::new("users").edition(2027).discover()
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let routes = Router::new().route("/users", post(command::<SignUp>()));
    convoke::run(app()).routes(routes).await
}

#[tokio::test(start_paused = true)]
async fn two_nodes_welcome_each_user_once() {
    let one = convoke_testing::TestApp::start(app().node("one")).await;
    let two = one.start_beside(app().node("two")).await;
    for user in 0..10 {
        two.send(SignUp { user: format!("u{user}") }).await.unwrap();
    }
    one.settled().await;
    assert_eq!(one.published::<Welcomed>().len(), 10);
}
