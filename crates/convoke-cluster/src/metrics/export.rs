use std::{sync::Arc, time::Duration};

use opentelemetry::{
    KeyValue,
    metrics::{AsyncInstrument, Meter},
};

use super::{Metrics, Standing};

/// The source of the numbers. `None` when the node is gone.
pub(crate) type Source = Arc<dyn Fn() -> Option<Metrics> + Send + Sync>;

/// Tells the numbers of a node to whatever collects OpenTelemetry metrics in this process, for as long as there are
/// any.
pub(crate) fn export(node: &str, source: Source) {
    let meter = opentelemetry::global::meter("convoke-cluster");
    let node = KeyValue::new("node", node.to_owned());
    let gauge = |name: &'static str, about: &'static str, value: fn(&Metrics) -> u64| {
        let (source, node) = (Arc::clone(&source), node.clone());
        let observe = move |to: &dyn AsyncInstrument<u64>| {
            if let Some(metrics) = source() {
                to.observe(value(&metrics), std::slice::from_ref(&node));
            }
        };
        meter.u64_observable_gauge(name).with_description(about).with_callback(observe).build();
    };
    let seconds = |name: &'static str, about: &'static str, value: fn(&Metrics) -> Duration| {
        let (source, node) = (Arc::clone(&source), node.clone());
        let observe = move |to: &dyn AsyncInstrument<f64>| {
            if let Some(metrics) = source() {
                to.observe(value(&metrics).as_secs_f64(), std::slice::from_ref(&node));
            }
        };
        meter.f64_observable_gauge(name).with_description(about).with_callback(observe).build();
    };
    gauge("convoke.cluster.leads", "1 on the leader", |m| u64::from(m.standing == Standing::Leader));
    gauge("convoke.cluster.removed", "1 if the node was removed from the cluster", |m| {
        u64::from(m.standing == Standing::Removed)
    });
    gauge("convoke.cluster.term", "the latest known term", |m| m.term);
    gauge("convoke.cluster.committed", "index of the last committed entry", |m| m.committed);
    gauge("convoke.cluster.applied", "index of the last applied entry", |m| m.applied);
    gauge("convoke.cluster.snapshot", "index of the last entry in the snapshot", |m| m.snapshot);
    gauge("convoke.cluster.snapshot_bytes", "size of the snapshot", |m| m.snapshot_bytes);

    gauge("convoke.cluster.entries_unsynced", "acknowledged but not yet synced to disk", |m| {
        m.entries_unsynced
    });

    seconds("convoke.cluster.snapshot_seconds", "duration of the last snapshot", |m| m.snapshot_build_time);
    seconds("convoke.cluster.sync_p99_seconds", "p99 duration of log syncs", |m| m.sync_p99);
    let sync_time = {
        let (source, node) = (Arc::clone(&source), node.clone());
        move |to: &dyn AsyncInstrument<f64>| {
            if let Some(metrics) = source() {
                to.observe(metrics.sync_time.as_secs_f64(), std::slice::from_ref(&node));
            }
        }
    };
    let sync = meter.f64_observable_counter("convoke.cluster.sync_seconds");
    sync.with_description("total duration of log syncs").with_callback(sync_time).build();
    let counter = |name: &'static str, about: &'static str, value: fn(&Metrics) -> u64| {
        let (source, node) = (Arc::clone(&source), node.clone());
        let observe = move |to: &dyn AsyncInstrument<u64>| {
            if let Some(metrics) = source() {
                to.observe(value(&metrics), std::slice::from_ref(&node));
            }
        };
        meter.u64_observable_counter(name).with_description(about).with_callback(observe).build();
    };
    counter("convoke.cluster.leader_changes", "leader changes observed", |m| m.leader_changes);
    counter("convoke.cluster.entries_written", "entries written to the log", |m| m.entries_written);
    counter("convoke.cluster.syncs", "syncs of the log", |m| m.syncs);

    counter("convoke.cluster.snapshots", "snapshots created", |m| m.snapshots_built);
    counter("convoke.cluster.snapshots_installed", "snapshots installed", |m| m.snapshots_installed);
    lags(&meter, &source, &node);
}

/// Exports how far each member is behind, as the leader sees it.
fn lags(meter: &Meter, source: &Source, node: &KeyValue) {
    let (source, node) = (Arc::clone(source), node.clone());
    let observe = move |to: &dyn AsyncInstrument<u64>| {
        for follower in source().into_iter().flat_map(|metrics| metrics.followers) {
            to.observe(follower.lag, &[node.clone(), KeyValue::new("follower", follower.name)]);
        }
    };
    let gauge = meter.u64_observable_gauge("convoke.cluster.follower_lag");
    gauge.with_description("replication lag of a member, in entries").with_callback(observe).build();
}
