//! The position, lag and state of each projection, as this node last read or wrote its record.
use std::sync::Arc;

use opentelemetry::{KeyValue, metrics::AsyncInstrument};

use super::METER;
use crate::{backend::projection::ProjectionStatus, runtime::node::NodeInner};

pub(super) fn register(node: &Arc<NodeInner>) {
    let gauge = |metric: &'static str, about: &'static str, value: fn(&ProjectionStatus) -> f64| {
        let node = Arc::downgrade(node);
        let observe = move |to: &dyn AsyncInstrument<f64>| {
            let Some(node) = node.upgrade().filter(|node| !node.is_stopping()) else { return };
            for status in node.projections.iter().map(|projection| projection.status()) {
                let id = KeyValue::new("node", node.identity.node.clone());
                to.observe(value(&status), &[id, KeyValue::new("projection", status.name)]);
            }
        };
        METER.f64_observable_gauge(metric).with_description(about).with_callback(observe).build();
    };
    gauge(
        "convoke.projection.position",
        "sequence number up to which a projection has applied every event",
        |status| status.position as f64,
    );
    gauge(
        "convoke.projection.lag_seconds",
        "age of the oldest event that waits for a projection",
        |status| status.lag_ms as f64 / 1000.0,
    );
    gauge("convoke.projection.stopped", "1 while an event or a gap stops a projection, else 0", |status| {
        f64::from(u8::from(status.error.is_some()))
    });
}
