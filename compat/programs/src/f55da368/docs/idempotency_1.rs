// docs/guides/idempotency.md:6 of f55da368
use convoke::{Command, Mediator, Rejection, SendError};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "payments.charge.v1", reply = String, error = Rejection, idempotent)]
struct Charge { cents: u32 }

async fn pay(mediator: &Mediator, basket: u64) -> Result<String, SendError<Rejection>> {
    mediator.send(Charge { cents: 450 }).idempotency_key(format!("basket-{basket}")).await
}
