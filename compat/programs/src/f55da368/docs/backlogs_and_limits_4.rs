// docs/guides/backlogs-and-limits.md:119 of f55da368
use std::time::Duration;
use convoke::{Command, Failure, Outcome, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "payouts.send.v1")]
struct SendPayout { id: u64 }
enum Sent { Accepted, TooManyRequests { retry_after: Duration } }
async fn call_bank(_: u64) -> Sent { Sent::Accepted }

#[handler]
async fn send_payout(cmd: SendPayout) -> Outcome<SendPayout> {
    match call_bank(cmd.id).await {
        Sent::Accepted => Ok(()),
        Sent::TooManyRequests { retry_after } => Err(Failure::later(retry_after)),
    }
}
