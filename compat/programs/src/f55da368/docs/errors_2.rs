// docs/guides/errors.md:71 of f55da368
use std::time::Duration;
use convoke::{Event, Failure, Handled, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "invoices.issued.v1", key = invoice)]
struct InvoiceIssued { invoice: u64 }

/// Makes up to 8 attempts. The delay starts at about a second and doubles.
#[handler(group = "webhooks", attempts = 8, backoff = "1s")]
async fn notify(event: InvoiceIssued) -> Handled {
    match post_webhook(event.invoice).await? {
        200..=299 => Ok(()),
        429 => Err(Failure::later(Duration::from_secs(60))),
        503 => Err(Failure::retry_after(Duration::from_secs(10), "the endpoint is down")),
        410 => Err(Failure::poison("the endpoint was removed")),
        status => Err(Failure::fault(format!("the endpoint returned {status}"))),
    }
}

async fn post_webhook(invoice: u64) -> std::io::Result<u16> { todo!() }
