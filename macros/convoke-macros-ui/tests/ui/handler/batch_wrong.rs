use convoke::*;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "orders.placed.v1")]
struct OrderPlaced;

#[handler]
async fn on_every_node(_: &[OrderPlaced]) -> Handled {
    Ok(())
}

#[handler(group = "mail", rate = "10/s")]
async fn with_a_rate(_: &[OrderPlaced]) -> Handled {
    Ok(())
}

#[handler(group = "mail")]
async fn with_a_context(_: &[OrderPlaced], _: &Context) -> Handled {
    Ok(())
}

#[handler(group = "mail")]
async fn with_a_caller(_: &[OrderPlaced], _: Caller) -> Handled {
    Ok(())
}

struct Orders;

#[handlers]
impl Orders {
    #[handler(projection = "orders.v1")]
    async fn project(&self, _: &[OrderPlaced]) -> Handled {
        Ok(())
    }
}

fn main() {}
