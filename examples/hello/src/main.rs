//! A service that greets.
use axum::{Router, routing::post};
use convoke::{App, Command, Context, Outcome, handler, http::command};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "hello.greet.v1", reply = String)]
struct Greet(String);

#[handler]
async fn greet(Greet(name): Greet, cx: &Context) -> Outcome<Greet> {
    Ok(format!("hello, {name}, says {}", cx.node()))
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let routes = Router::new().route("/greetings", post(command::<Greet>()));
    convoke::run(App::new("hello").edition(2027).discover()).routes(routes).await
}
