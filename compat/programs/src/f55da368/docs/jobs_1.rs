// docs/guides/jobs.md:6 of f55da368
use std::time::Duration;
use convoke::{Command, Mediator};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "mail.remind.v1")]
struct SendReminder { user: u64 }

async fn remind(mediator: &Mediator) -> Result<(), Box<dyn std::error::Error>> {
    // Run as soon as possible, and once for this key.
    mediator.enqueue(SendReminder { user: 7 }).idempotency_key("reminder-7").await?;

    // Run in an hour, unless it is cancelled first.
    let job = mediator.enqueue(SendReminder { user: 8 }).after(Duration::from_secs(3600)).await?;
    mediator.cancel(job.id).await?;
    Ok(())
}
