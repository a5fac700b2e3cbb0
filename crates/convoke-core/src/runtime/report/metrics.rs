//! The gauges that are read from a node: the load of its handlers, and its health.
mod backlog;
mod held;
mod projections;

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use opentelemetry::{KeyValue, metrics::AsyncInstrument};
use tokio::time::sleep;

use crate::{
    base::{sync::Mutex, telemetry::metrics_enabled},
    runtime::{
        dispatch::HandlerEndpoint,
        health::Health,
        metrics::METER,
        node::NodeInner,
        problems::{ProblemCode, Subject},
    },
};

/// The interval at which the node's health is checked.
const ASK_EVERY: Duration = Duration::from_secs(15);

/// The last health of a node. `None`: it was not asked yet, or has stopped.
type LastHealth = Arc<Mutex<Option<Health>>>;

/// Exports a node's gauges until it stops.
pub(crate) fn register_metrics(node: &Arc<NodeInner>) {
    if !metrics_enabled() {
        return;
    }
    let name = KeyValue::new("node", node.identity.node.clone());
    let handlers: Arc<[_]> = node.activity.handlers.iter().map(Arc::downgrade).collect();
    handler_gauge("convoke.running", "handler executions in flight", &name, &handlers, |handler| {
        handler.gate.running()
    });
    handler_gauge("convoke.queued", "requests waiting for a handler", &name, &handlers, |handler| {
        handler.gate.queued()
    });
    let last_health = LastHealth::default();
    let (id, about) = (name.clone(), "0 while the node is not ready because of this dependency, else 1");
    health_gauge("convoke.up", about, &last_health, move |health, to| {
        // A failing handler has its own metrics.
        for one in health.dependencies.iter().filter(|one| !matches!(one.subject, Subject::Handler(_))) {
            let up = f64::from(u8::from(!one.needed || one.problem.is_none()));
            to.observe(up, &[id.clone(), KeyValue::new("dependency", one.name.clone())]);
        }
    });
    let (id, about) = (name.clone(), "health entries that have a problem with this code");
    health_gauge("convoke.problems", about, &last_health, move |health, to| {
        for code in ProblemCode::ALL {
            let entries = health.dependencies.iter().filter(|one| one.codes.contains(code)).count();
            to.observe(entries as f64, &[id.clone(), KeyValue::new("code", *code)]);
        }
    });
    let outbox = |metric, about, value: fn(&crate::runtime::outbox::OutboxLag) -> f64| {
        let name = [name.clone()];
        health_gauge(metric, about, &last_health, move |health, to| {
            health.outbox.iter().for_each(|lag| to.observe(value(lag), &name));
        });
    };
    outbox("convoke.outbox.waiting", "outbox messages waiting to be published", |lag| lag.waiting as f64);
    outbox("convoke.outbox.oldest_seconds", "age of the oldest waiting outbox message", |lag| {
        lag.oldest.unwrap_or_default().as_secs_f64()
    });
    outbox(
        "convoke.outbox.rejected",
        "outbox messages quarantined because the broker rejects them permanently",
        |lag| lag.set_aside as f64,
    );
    backlog::register(node);
    held::register(node, &last_health);
    projections::register(node);
    tokio::spawn(ask(Arc::downgrade(node), last_health));
}

fn handler_gauge(
    metric: &'static str,
    about: &'static str,
    node: &KeyValue,
    handlers: &Arc<[Weak<HandlerEndpoint>]>,
    value: fn(&HandlerEndpoint) -> u64,
) {
    let (node, handlers) = (node.clone(), Arc::clone(handlers));
    let observe = move |to: &dyn AsyncInstrument<u64>| {
        for handler in handlers.iter().filter_map(Weak::upgrade) {
            let title = KeyValue::new("handler", handler.info.title.clone());
            to.observe(value(&handler), &[node.clone(), title]);
        }
    };
    METER.u64_observable_gauge(metric).with_description(about).with_callback(observe).build();
}

fn health_gauge(
    metric: &'static str,
    about: &'static str,
    last_health: &LastHealth,
    tell: impl Fn(&Health, &dyn AsyncInstrument<f64>) + Send + Sync + 'static,
) {
    let last_health = Arc::clone(last_health);
    let observe = move |to: &dyn AsyncInstrument<f64>| {
        if let Some(health) = &*last_health.lock() {
            tell(health, to);
        }
    };
    METER.f64_observable_gauge(metric).with_description(about).with_callback(observe).build();
}

/// Checks a node's health periodically until it stops.
async fn ask(node: Weak<NodeInner>, last_health: LastHealth) {
    // The first checks come sooner, so that the problems of a normal start do not stay in the gauges.
    let mut pause = ASK_EVERY / 16;
    while let Some(asked) = node.upgrade() {
        if asked.is_stopping() {
            break;
        }
        let health = asked.health().await;
        drop(asked); // the pause must not keep the node alive
        *last_health.lock() = Some(health);
        sleep(pause).await;
        pause = ASK_EVERY.min(pause * 2);
    }
    *last_health.lock() = None;
}
