//! Publishes a request as an event, and waits for the event that answers it.
use std::time::Duration;

use convoke::{App, BoxError, Command, Context, Event, Handled, Outcome, handler};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "shipping.price.v1", reply = String)]
struct Price {
    grams: u32,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "shipping.quote-requested.v1", key = request)]
struct QuoteRequested {
    request: Uuid,
    grams: u32,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "carrier.quoted.v1", key = request)]
struct Quoted {
    request: Uuid,
    cents: u32,
}

#[handler]
async fn price(Price { grams }: Price, cx: &Context) -> Outcome<Price> {
    let request = cx.id(); // the same in every attempt
    cx.publish_now(QuoteRequested { request, grams }).await?;
    Ok(match cx.wait::<Quoted>(request, Duration::from_mins(5)).await? {
        Some(quoted) => format!("{} cents", quoted.cents),
        None => "no quote".into(),
    })
}

/// The carrier's side, which would be another service.
#[handler(group = "quotes")]
async fn quote(QuoteRequested { request, grams }: QuoteRequested, cx: &Context) -> Handled {
    cx.publish(Quoted { request, cents: 500 + grams / 5 });
    Ok(())
}

pub(crate) async fn run() -> Result<String, BoxError> {
    let node =
        App::new("shipping").edition(2027).awaits::<Quoted>().function(price).function(quote).start().await?;
    let job = node.mediator().enqueue(Price { grams: 2000 }).await?;
    super::reply(node.mediator().job::<Price>(job.id)).await
}
