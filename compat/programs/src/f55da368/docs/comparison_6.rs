// docs/background/comparison.md:380 of f55da368
use convoke::{App, Command, Outcome, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "greeter.greet.v1", reply = String)]
struct Greet { name: String }

#[handler]
async fn greet(cmd: Greet) -> Outcome<Greet> {
    Ok(format!("hello, {}", cmd.name))
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    convoke::run(App::new("greeter").discover()).nats("nats://127.0.0.1:4222").await
}
