//! Selling goods: stock reserves them, payments charges for them.

use std::{collections::HashMap, sync::Mutex};

use axum::{
    Router,
    extract::Path,
    routing::{get, post},
};
use convoke::{
    App, Context, Handled, Mediator, Outcome, Rejection, SendError, handlers,
    http::{enqueue, query_with},
};
use warehouse_contracts::{
    AddStock, Charge, CheckoutEnded, CheckoutStatus, GetCheckout, ReserveStock, RunCheckout,
};

/// The service.
pub fn app() -> App {
    App::new("checkout").edition(2027).service(Checkouts::default())
}

/// What clients may do.
pub fn routes() -> Router<Mediator> {
    let run = enqueue::<RunCheckout>().location(|accepted| format!("/checkouts/{}", accepted.command.order));
    Router::new()
        .route("/checkouts", post(run))
        .route("/checkouts/{order}", get(query_with(|Path(order)| GetCheckout { order })))
}

#[derive(Default)]
struct Checkouts {
    /// Filled from the stream at every start, so each node can answer.
    view: Mutex<HashMap<u64, CheckoutStatus>>,
}

#[handlers]
impl Checkouts {
    /// Runs again when its node dies, and for some hours when a service is away: an outage costs no order.
    #[handler(attempts = 1000)]
    async fn run(&self, cmd: RunCheckout, cx: &Context) -> Outcome<RunCheckout> {
        let status = match sell(&cmd, cx).await {
            Ok(()) => CheckoutStatus::Paid,
            Err(SendError::Rejected(refusal)) => CheckoutStatus::Refused { reason: refusal.message },
            Err(SendError::KeyReused) => return Ok(()), // another checkout has this number, and keeps it
            Err(error) => return Err(error.into()),
        };
        cx.publish(CheckoutEnded { order: cmd.order, status });
        Ok(())
    }

    #[handler(view)]
    async fn ended(&self, event: CheckoutEnded) -> Handled {
        let mut view = self.view.lock().expect("no handler panics while it holds the lock");
        view.insert(event.order, event.status);
        Ok(())
    }

    #[handler]
    async fn get(&self, ask: GetCheckout) -> Outcome<GetCheckout> {
        let view = self.view.lock().expect("no handler panics while it holds the lock");
        Ok(view.get(&ask.order).cloned().unwrap_or(CheckoutStatus::Pending))
    }
}

/// Reserves and charges. The number of the order is the key of each step, so it is done once: when this runs again, and when the
/// same order comes twice.
async fn sell(cmd: &RunCheckout, cx: &Context) -> Result<(), SendError<Rejection>> {
    let (services, order) = (cx.mediator(), format!("order-{}", cmd.order));
    let (sku, quantity) = (&cmd.sku, cmd.quantity);
    services.send(ReserveStock { sku: sku.clone(), quantity }).idempotency_key(&order).await?;
    let charged = services.send(Charge { cents: cmd.cents }).idempotency_key(&order).await;
    if let Err(SendError::Rejected(_)) = charged {
        // The goods go back: stored with the outcome of the checkout, or not at all.
        cx.enqueue(AddStock { sku: sku.clone(), quantity }).idempotency_key(order);
    }
    charged
}
