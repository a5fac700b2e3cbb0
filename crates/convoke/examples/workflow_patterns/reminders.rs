//! Sends a reminder after each period without a payment.
use std::{io, time::Duration};

use convoke::{App, BoxError, Command, Context, Event, Outcome, handler};
use serde::{Deserialize, Serialize};

const PERIOD: Duration = Duration::from_secs(1);

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "billing.collect.v1", reply = String)]
struct Collect(u32);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "billing.paid.v1", key = invoice)]
struct Paid {
    invoice: u32,
}

#[handler]
async fn collect(Collect(invoice): Collect, cx: &Context) -> Outcome<Collect> {
    for sent in 0..3 {
        if cx.wait::<Paid>(invoice, PERIOD).await?.is_some() {
            return Ok(format!("paid after {sent} reminder(s)"));
        }
        cx.once(&format!("reminder {sent}"), async |id| send_reminder(invoice, id)).await?;
    }
    Ok("unpaid".into())
}

/// Stands in for a mail API that uses `id` as an idempotency key.
fn send_reminder(invoice: u32, id: uuid::Uuid) -> io::Result<()> {
    println!("mail {id}: please pay invoice {invoice}");
    Ok(())
}

pub(crate) async fn run() -> Result<String, BoxError> {
    let node = App::new("billing").edition(2027).awaits::<Paid>().function(collect).start().await?;
    let mediator = node.mediator();
    let job = mediator.enqueue(Collect(17)).await?;
    tokio::time::sleep(PERIOD * 3 / 2).await;
    mediator.publish(Paid { invoice: 17 }).await?;
    super::reply(mediator.job::<Collect>(job.id)).await
}
