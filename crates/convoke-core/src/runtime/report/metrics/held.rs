//! The handlers whose messages wait because of an outage or a pause.
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use opentelemetry::{KeyValue, metrics::AsyncInstrument};

use super::{LastHealth, METER};
use crate::runtime::{node::NodeInner, report::answering::expiring_backlogs};

pub(super) fn register(node: &Arc<NodeInner>, last_health: &LastHealth) {
    gauge("convoke.handler.failing_seconds", "duration of the handler's outage", node, |node| {
        node.outages().into_iter().map(|(handler, start)| (handler, seconds_since(start))).collect()
    });
    gauge("convoke.handler.paused_seconds", "duration of the handler's pause", node, |node| {
        let age = |unix_ms| UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms)).map_or(0.0, seconds_since);
        node.pauses
            .current()
            .into_iter()
            .map(|(handler, pause)| (handler, age(pause.since_unix_ms)))
            .collect()
    });
    let (last_health, about) =
        (Arc::clone(last_health), "1 if the handler's waiting messages will soon expire");
    gauge("convoke.handler.expiring", about, node, move |_| {
        let health = last_health.lock();
        let expiring = health.iter().flat_map(|health| expiring_backlogs(&health.dependencies));
        expiring.map(|handler| (handler.to_owned(), 1.0)).collect()
    });
}

/// Exports `values` by handler, and 0 for the node's other handlers.
fn gauge(
    metric: &'static str,
    about: &'static str,
    node: &Arc<NodeInner>,
    values: impl Fn(&NodeInner) -> Vec<(String, f64)> + Send + Sync + 'static,
) {
    let node = Arc::downgrade(node);
    let observe = move |to: &dyn AsyncInstrument<f64>| {
        let Some(node) = node.upgrade() else { return };
        let mut all: BTreeMap<_, _> =
            node.activity.handlers.iter().map(|one| (one.info.title.clone(), 0.0)).collect();
        all.extend(values(&node));
        for (handler, value) in all {
            let id = KeyValue::new("node", node.identity.node.clone());
            to.observe(value, &[id, KeyValue::new("handler", handler)]);
        }
    };
    METER.f64_observable_gauge(metric).with_description(about).with_callback(observe).build();
}

fn seconds_since(start: SystemTime) -> f64 {
    start.elapsed().unwrap_or_default().as_secs_f64() // another node's clock may be ahead
}
