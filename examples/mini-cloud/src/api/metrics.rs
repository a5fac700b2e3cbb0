//! What this service measures.
use std::time::Instant;

use axum::{
    extract::{MatchedPath, Request},
    middleware::Next,
    response::Response,
};
use convoke_cluster::{Cluster, Standing, kv};
use opentelemetry::{
    KeyValue, global,
    metrics::{AsyncInstrument, Counter, Histogram},
};

/// The upper bounds of the buckets for the time that requests take, in seconds.
const SECONDS: [f64; 12] = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0];

/// An operation on a key.
#[derive(Debug, Clone, Copy)]
pub(super) enum Operation {
    Put,
    Get,
    Delete,
}

/// Counts operations on keys, as they are made here: a redirect is none.
pub(super) struct KvOperations([Counter<u64>; 3]);

impl KvOperations {
    /// Also has the node's state told.
    pub(super) fn new(cluster: &Cluster<kv::Machine>) -> Self {
        observe(cluster);
        let counter = |name: &'static str, about: &'static str| {
            let counter = global::meter("mini-cloud").u64_counter(name).with_description(about).build();
            counter.add(0, &[]); // it is there before the first operation
            counter
        };
        Self([
            counter("kv_put_operations", "writes of keys"),
            counter("kv_get_operations", "reads of keys"),
            counter("kv_delete_operations", "deletions of keys"),
        ])
    }

    pub(super) fn count(&self, operation: Operation) {
        self.0[operation as usize].add(1, &[]);
    }
}

fn observe(cluster: &Cluster<kv::Machine>) {
    type Number = fn(&convoke_cluster::Metrics) -> u64;
    let gauges: [(&str, &str, Number); 4] = [
        ("raft_is_leader", "1 on the leader", |metrics| u64::from(metrics.standing == Standing::Leader)),
        ("raft_term", "the latest known term", |metrics| metrics.term),
        ("raft_commit_index", "index of the last committed entry", |metrics| metrics.committed),
        ("raft_applied_index", "index of the last applied entry", |metrics| metrics.applied),
    ];
    for (name, about, number) in gauges {
        let cluster = cluster.clone();
        let tell = move |to: &dyn AsyncInstrument<u64>| to.observe(number(&cluster.metrics()), &[]);
        global::meter("mini-cloud")
            .u64_observable_gauge(name)
            .with_description(about)
            .with_callback(tell)
            .build();
    }
}

/// The instruments for requests.
#[derive(Clone)]
pub(super) struct RequestMeter {
    count: Counter<u64>,
    duration: Histogram<f64>,
}

impl RequestMeter {
    pub(super) fn new() -> Self {
        let meter = global::meter("mini-cloud");
        let duration = meter.f64_histogram("http_request_duration").with_unit("s");
        Self {
            count: meter.u64_counter("http_requests").with_description("completed requests").build(),
            duration: duration.with_description("request duration").with_boundaries(SECONDS.to_vec()).build(),
        }
    }

    /// Counts a request by its route, so that no label grows with what clients choose.
    pub(super) async fn measure(self, request: Request, next: Next) -> Response {
        let route = request.extensions().get::<MatchedPath>().map_or("none", MatchedPath::as_str).to_owned();
        let method = match request.method().as_str() {
            known @ ("GET" | "HEAD" | "PUT" | "POST" | "DELETE") => known.to_owned(),
            _ => "other".to_owned(),
        };
        let began = Instant::now();
        let response = next.run(request).await;
        let labels = [KeyValue::new("method", method), KeyValue::new("route", route)];
        self.duration.record(began.elapsed().as_secs_f64(), &labels);
        let [method, route] = labels;
        let status = KeyValue::new("status", i64::from(response.status().as_u16()));
        self.count.add(1, &[method, route, status]);
        response
    }
}
