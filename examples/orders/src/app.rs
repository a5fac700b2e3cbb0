use convoke::{App, catalog};

use crate::{
    Effects, EventFeed, GetOrder, ListOrders, OrderPlaced, OrderShipped, PlaceOrder, Repository, ShipOrder,
};

/// The service's name.
pub(crate) const SERVICE: &str = "orders";

/// The order system as one node runs it: its handlers, with what they need. Without a transport it runs in this
/// process alone.
pub fn app(repository: Repository, feed: EventFeed, effects: Effects) -> App {
    let orders = repository.clone();
    let can_store = move || {
        let orders = orders.clone();
        async move { orders.ping().await }
    };
    App::new(SERVICE)
        .edition(2027)
        .views_may_forget() // the feed shows only recent events
        .health_check("orders", can_store)
        .state(repository)
        .state(feed)
        .state(effects)
        .discover()
        .expects(catalog!(PlaceOrder, GetOrder, ListOrders, ShipOrder, OrderPlaced, OrderShipped))
}
