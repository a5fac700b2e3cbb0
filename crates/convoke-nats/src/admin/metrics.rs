//! The metrics of a transport: what went wrong, and what lies in the streams.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use convoke_core::backend::{sync::Mutex, telemetry::metrics_enabled, transport::TransportError};
use opentelemetry::{
    KeyValue,
    metrics::{AsyncInstrument, Meter},
};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    admin::backlog::by_consumer,
    base::{subjects::NodeSubjects, task::spawn_owned},
    jetstream::stream_reader::StreamReader,
    server::ServerAccess,
};

/// The interval at which the server is asked what waits.
const ASK_EVERY: Duration = Duration::from_secs(15);

/// The interval of the first looks, while the node's consumers are not there yet.
const ASK_AGAIN: Duration = Duration::from_secs(1);
const EARLY_LOOKS: u32 = 10;
/// Wire names of dead letters that are told apart.
const NAMES_MAX: usize = 100;

/// Numbers of messages, by consumer or by wire name.
type MessageCounts = Arc<Mutex<BTreeMap<String, u64>>>;

/// Tells the metrics of a node's transport for as long as the task lives. `None`: metrics are off.
pub(crate) fn register_metrics(server: &ServerAccess, names: &NodeSubjects) -> Option<AbortOnDropHandle<()>> {
    if !metrics_enabled() {
        return None;
    }
    // A meter of its own: core's has a counter of the name `convoke.dead_letters`, and this is a gauge.
    let meter = opentelemetry::global::meter("convoke-nats");
    let node = KeyValue::new("node", names.node.clone());
    incidents(&meter, server, &node);
    let (waiting, dead) = (MessageCounts::default(), MessageCounts::default());
    gauge(
        &meter,
        "convoke.waiting",
        "messages that a consumer has not acknowledged yet",
        &waiting,
        "consumer",
        &node,
    );
    gauge(&meter, "convoke.dead_letters", "stored dead letters", &dead, "message", &node);
    Some(spawn_owned(ask(server.clone(), names.clone(), waiting, dead)))
}

fn incidents(meter: &Meter, server: &ServerAccess, node: &KeyValue) {
    let (link, node) = (Arc::downgrade(&server.link), node.clone());
    let observe = move |to: &dyn AsyncInstrument<u64>| {
        let Some(link) = link.upgrade() else { return };
        for (kind, count) in link.troubles().counters().by_kind() {
            to.observe(count, &[node.clone(), KeyValue::new("kind", kind)]);
        }
    };
    let counter = meter.u64_observable_counter("convoke.nats.incidents");
    counter.with_description("NATS problems that the node tolerated").with_callback(observe).build();
}

fn gauge(
    meter: &Meter,
    metric: &'static str,
    about: &'static str,
    counts: &MessageCounts,
    key: &'static str,
    node: &KeyValue,
) {
    let (counts, node) = (Arc::downgrade(counts), node.clone());
    let observe = move |to: &dyn AsyncInstrument<u64>| {
        let Some(counts) = counts.upgrade() else { return };
        for (name, count) in &*counts.lock() {
            to.observe(*count, &[node.clone(), KeyValue::new(key, name.clone())]);
        }
    };
    meter.u64_observable_gauge(metric).with_description(about).with_callback(observe).build();
}

/// Asks the server what waits, again and again. While the backlog is unknown, it has no series.
async fn ask(server: ServerAccess, names: NodeSubjects, waiting: MessageCounts, dead: MessageCounts) {
    let mut early_looks = EARLY_LOOKS;
    loop {
        let found = by_consumer(&server, &names).await;
        *waiting.lock() = found.unwrap_or_default();
        if let Ok(found) = dead_letters(&server, &names).await {
            *dead.lock() = found;
        }
        let is_early = early_looks > 0 && waiting.lock().is_empty();
        early_looks -= u32::from(is_early);
        sleep(if is_early { ASK_AGAIN } else { ASK_EVERY }).await;
    }
}

/// The dead letters of a service by wire name. Whoever may publish can make up names: beyond so many they count as one.
async fn dead_letters(
    server: &ServerAccess,
    names: &NodeSubjects,
) -> Result<BTreeMap<String, u64>, TransportError> {
    let (stream, subject) = (StreamReader::new(&server.requests, names.dead_stream()), names.dead(""));
    let usage = stream.usage(Some(&format!("{subject}>")), Instant::now() + ASK_EVERY).await?;
    let mut found = BTreeMap::new();
    for (at, count) in usage.state.subjects {
        let name = at.strip_prefix(&subject).filter(|_| found.len() < NAMES_MAX).unwrap_or("other");
        *found.entry(name.to_owned()).or_default() += count;
    }
    Ok(found)
}
