//! The goods: each node counts them by the events, from the first one on.
use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

use convoke::{Command, Context, Event, Handled, Outcome, Rejection, State, handler};
use serde::{Deserialize, Serialize};

/// Packets on the shelf in the beginning.
const PACKETS: i64 = 10;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "stock.reserve.v1", error = Rejection, idempotent)]
pub(crate) struct Reserve {
    pub(crate) order: u32,
    pub(crate) packets: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "stock.release.v1", idempotent)]
pub(crate) struct Release {
    pub(crate) order: u32,
    pub(crate) packets: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "stock.changed.v1")]
pub(crate) struct StockChanged {
    pub(crate) order: u32,
    pub(crate) by: i64,
}

/// The packets on the shelf, as this node knows them.
#[derive(Clone)]
pub(crate) struct Shelf(Arc<AtomicI64>);

impl Default for Shelf {
    fn default() -> Self {
        Self(Arc::new(PACKETS.into()))
    }
}

#[handler]
async fn reserve(cmd: Reserve, cx: &Context, State(shelf): State<Shelf>) -> Outcome<Reserve> {
    if shelf.0.load(Ordering::Relaxed) < cmd.packets {
        Err(Rejection::conflict("sold-out", "not enough packets in stock"))?;
    }
    cx.publish(StockChanged { order: cmd.order, by: -cmd.packets });
    Ok(())
}

#[handler]
async fn release(cmd: Release, cx: &Context) -> Outcome<Release> {
    cx.publish(StockChanged { order: cmd.order, by: cmd.packets });
    Ok(())
}

#[handler(view)]
async fn count(event: StockChanged, State(shelf): State<Shelf>) -> Handled {
    let left = shelf.0.fetch_add(event.by, Ordering::Relaxed) + event.by;
    let did = if event.by < 0 { "reserved" } else { "released" };
    println!("order {}: {} packets {did}, {left} are left", event.order, event.by.abs());
    Ok(())
}
