//! The backlog of each handler, which is read from the broker in the background.
use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use opentelemetry::{KeyValue, metrics::AsyncInstrument};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::METER;
use crate::{
    backend::{report::Backlog, transport::TransportErrorKind},
    base::sync::Mutex,
    runtime::node::NodeInner,
};

/// The interval at which the broker is asked, which is also the longest time that it may take.
const READ_EVERY: Duration = Duration::from_secs(15);
/// The delay of the first reading, so that the node has usually connected and created its consumers.
const FIRST_AFTER: Duration = Duration::from_secs(2);

/// The labels and the backlog of each handler. It is empty while they are unknown, so that no stale value is exported.
type LastBacklogs = Mutex<Vec<([KeyValue; 3], Backlog)>>;

pub(super) fn register(node: &Arc<NodeInner>) {
    let last = Arc::new(LastBacklogs::default());
    let gauge = |metric: &'static str, about: &'static str, value: fn(&Backlog) -> f64| {
        let last = Arc::downgrade(&last);
        let observe = move |to: &dyn AsyncInstrument<f64>| {
            let Some(last) = last.upgrade() else { return };
            last.lock().iter().for_each(|(labels, backlog)| to.observe(value(backlog), labels));
        };
        METER.f64_observable_gauge(metric).with_description(about).with_callback(observe).build();
    };
    gauge("convoke.backlog", "events or jobs that a handler has not finished", |backlog| {
        backlog.messages as f64
    });
    gauge("convoke.backlog.oldest_seconds", "age of the oldest message in a handler's backlog", |backlog| {
        backlog.oldest.as_secs_f64()
    });
    tokio::spawn(read(Arc::downgrade(node), last));
}

async fn read(node: Weak<NodeInner>, last: Arc<LastBacklogs>) {
    sleep(FIRST_AFTER).await;
    let mut has_failed = false;
    while let Some(node) = node.upgrade().filter(|node| !node.is_stopping()) {
        let (transport, id) = (node.transport.clone(), node.identity.node.clone());
        let handlers = node.activity.handler_reports();
        drop(node); // a slow broker must not keep the node alive
        let result = transport.backlogs(Some(&id), Instant::now() + READ_EVERY).await;
        drop(transport);
        if let (Err(error), false) = (&result, has_failed) {
            if error.kind() == TransportErrorKind::Refused {
                return warn!(%error, "the backlog metrics are not available");
            }
            warn!(%error, "failed to read the backlog metrics; retrying");
        }
        has_failed = result.is_err();
        let labelled = handlers.into_iter().filter_map(|handler| {
            let backlog = result.as_ref().ok()?.of(&handler, &id)?;
            let labels = [("node", id.clone()), ("handler", handler.handler), ("message", handler.message)];
            Some((labels.map(|(name, value)| KeyValue::new(name, value)), backlog))
        });
        *last.lock() = labelled.collect();
        sleep(READ_EVERY).await;
    }
}
