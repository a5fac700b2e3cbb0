// docs/guides/handlers.md:86 of f55da368
use convoke::{App, nats};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let transport = nats::Transport::connect("nats://127.0.0.1:4222").await?;
    let stores = transport.stores();
    let node = App::new("seats").node("seats-1").transport(transport).stores(stores).discover().start().await?;
    node.run_until(convoke::signal()).await?;
    Ok(())
}
