// docs/guides/backlogs-and-limits.md:57 of 84001220
use convoke::{Command, Context, Outcome, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "accounts.deposit.v1", key = account, idempotent)]
struct Deposit { account: u64, cents: u64 }

#[handler(exclusive = "account")]
async fn deposit(cmd: Deposit, cx: &Context) -> Outcome<Deposit> {
    println!("+{} on {} with token {:?}", cmd.cents, cmd.account, cx.key_fence());
    Ok(())
}
