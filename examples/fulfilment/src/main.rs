//! Two orders: one is paid and sent, the other one is given up, and its goods go back on the shelf.
//!
//! Without a server all of it happens in this process. With `NATS_URL` the program is a node beside others, until Ctrl-C;
//! it reads the standard settings, such as `CONVOKE_NODE` and `REDIS_URL`.
//! An argument says how many seconds a customer has for the payment.
mod fulfil;
mod stock;

use std::{env, error::Error, time::Duration};

use convoke::{App, Settings, config_file::Variables, nats::Transport, redis};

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
    let settings = Settings::read(&Variables::new(env::vars_os()), &[])?;
    let mut app = settings.apply_to(app);
    if let Some(nats) = settings.nats.clone() {
        let transport = Transport::connect_with(nats).await?;
        app = match settings.redis {
            Some(config) => app.stores(redis::Stores::connect_with(config).await?),
            None => app.stores(transport.stores_with(settings.stores)?),
        };
        app = app.transport(transport);
    }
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
        match settings.nats {
            None => open_orders.all_ended().await,
            Some(_) => convoke::signal().await,
        }
    };
    node.run_until(until).await?;
    Ok(())
}
