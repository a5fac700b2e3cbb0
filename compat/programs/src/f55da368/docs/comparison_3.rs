// docs/background/comparison.md:254 of f55da368
use convoke::{App, Command, Outcome, Rejection, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "theatre.reserve.v1", reply = u32, error = Rejection)]
struct Reserve { show: String, seats: u32 }

#[handler]
async fn reserve(cmd: Reserve) -> Outcome<Reserve> {
    if cmd.seats > 10 {
        Err(Rejection::new("too-many", "at most ten seats"))?;
    }
    Ok(100 - cmd.seats)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = App::new("seats").discover().start().await?;
    match node.mediator().send(Reserve { show: "Hamlet".into(), seats: 2 }).await {
        Ok(left) => println!("{left} seats are left"),
        Err(error) => println!("{error}"),
    }
    node.stop().await;
    Ok(())
}
