//! The metrics that are read when somebody asks: how full a node's handlers are, and what its health says.
use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use opentelemetry::{KeyValue, metrics::AsyncInstrument};
use tokio::time::sleep;

use super::METER;
use crate::{
    backend::report::ProblemKind,
    base::{sync::Mutex, telemetry::metrics_enabled},
    runtime::{
        dispatch::HandlerEndpoint,
        node::{Dependency, Health, NodeInner},
    },
};

/// The interval at which a node's dependencies are asked how they are.
const ASK_EVERY: Duration = Duration::from_secs(15);

/// The last health of a node. `None`: it was not asked yet, or has stopped.
type LastHealth = Arc<Mutex<Option<Health>>>;

/// Tells the metrics of a node for as long as there is one.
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
    health_gauge(
        "convoke.up",
        "0 while the node is not ready because of this dependency, else 1",
        &last_health,
        {
            let name = name.clone();
            move |health, to| {
                // A handler that fails is told by its own metrics.
                let is_handler = |one: &Dependency| {
                    matches!(ProblemKind::of(&one.name, one.needed), ProblemKind::Handler(_))
                };
                for one in health.dependencies.iter().filter(|one| !is_handler(one)) {
                    let up = f64::from(u8::from(!one.needed || one.problem.is_none()));
                    to.observe(up, &[name.clone(), KeyValue::new("dependency", one.name.clone())]);
                }
            }
        },
    );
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
    super::backlog::register(node);
    super::projections::register(node);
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

/// Asks a node how it is, again and again, until it is gone.
async fn ask(node: Weak<NodeInner>, last_health: LastHealth) {
    while let Some(asked) = node.upgrade() {
        if asked.is_stopping() {
            break;
        }
        let health = asked.health().await;
        drop(asked); // the node lives no longer for this
        *last_health.lock() = Some(health);
        sleep(ASK_EVERY).await;
    }
    *last_health.lock() = None;
}
