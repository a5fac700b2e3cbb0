//! Two orders: one is paid and sent, the other one is given up, and its goods go back on the shelf.
//!
//! Without a server all of it happens in this process. With `NATS_URL` the program is a node beside others, until Ctrl-C;
//! `CONVOKE_NODE` names it. An argument says how many seconds a customer has for the payment.
mod fulfil;
mod stock;

use std::{env, error::Error, time::Duration};

use convoke::{App, config_file::Variables, nats::Transport};

use fulfil::{Fulfil, OpenOrders, Pay, PaymentTaken};
use stock::Shelf;

/// The longest time that a node may take until it handles messages.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const ORDERS: [u32; 2] = [1, 2];
/// The seconds that a customer has, when no argument says it.
const PAY_WITHIN: u64 = 5;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let seconds = env::args().nth(1).map_or(Ok(PAY_WITHIN), |seconds| {
        seconds.parse().map_err(|_| format!("expected the customer's delay in seconds, not {seconds}"))
    })?;
    let pay_within = Duration::from_secs(seconds);
    let open_orders = OpenOrders::new(ORDERS);
    let app = App::new("fulfilment").edition(2027).awaits::<PaymentTaken>().discover();
    let app = app.state(Shelf::default()).state(open_orders.clone());
    let variables = Variables::new(env::vars_os());
    let nats = variables.get("NATS_URL")?;
    let app = match &nats {
        None => app,
        Some(url) => {
            let transport = Transport::connect(url).await?;
            let app = app.stores(transport.stores()).transport(transport);
            variables.get("CONVOKE_NODE")?.into_iter().fold(app, App::node) // or the machine's name
        }
    };
    let node = app.start().await?;
    node.ready(START_TIMEOUT).await?;

    // Under its key each of these runs once, however many nodes say it.
    let mediator = node.mediator();
    for order in ORDERS {
        let fulfil = Fulfil { order, packets: 2, pay_within };
        mediator.enqueue(fulfil).idempotency_key(format!("order-{order}")).await?;
    }
    let payment = mediator.enqueue(Pay { order: 1 }).after(pay_within / 2);
    payment.idempotency_key("payment-1").await?;

    let until = async {
        match nats {
            None => open_orders.all_ended().await,
            Some(_) => convoke::signal().await,
        }
    };
    node.run_until(until).await?;
    Ok(())
}
