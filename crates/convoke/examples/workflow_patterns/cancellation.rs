//! Releases the stock if the order is cancelled while the workflow waits for its payment.
use std::{io, time::Duration};

use convoke::{App, BoxError, Command, Context, Event, Outcome, handler, job::JobState};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "orders.fulfil.v1", reply = String)]
struct Fulfil(u32);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "orders.paid.v1", key = order)]
struct Paid {
    order: u32,
}

#[handler]
async fn fulfil(Fulfil(order): Fulfil, cx: &Context) -> Outcome<Fulfil> {
    cx.once("reserve", async |_| warehouse("reserve", order)).await?;
    let paid = match cx.wait::<Paid>(order, Duration::from_mins(30)).await {
        Err(fault) if fault.is_cancelled() => None,
        paid => paid?,
    };
    if paid.is_none() {
        cx.once("release", async |_| warehouse("release", order)).await?;
        return Ok("released".into());
    }
    cx.once("ship", async |_| warehouse("ship", order)).await?;
    Ok("shipped".into())
}

/// Stands in for a warehouse's API.
fn warehouse(action: &str, order: u32) -> io::Result<()> {
    println!("warehouse: {action} order {order}");
    Ok(())
}

pub(crate) async fn run() -> Result<String, BoxError> {
    let node = App::new("orders").edition(2027).awaits::<Paid>().function(fulfil).start().await?;
    node.mediator().enqueue(Fulfil(17)).idempotency_key("order-17").await?;
    let job = node.mediator().job::<Fulfil>("order-17");
    while !matches!(job.state().await?, JobState::Waiting { .. }) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    job.cancel().await?;
    super::reply(job).await
}
