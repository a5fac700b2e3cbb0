//! The metrics of messages and handlers, by the OpenTelemetry API. Attributes are bound once: to name them with each
//! measurement costs five times as much.
use std::{
    collections::HashMap,
    sync::{LazyLock, OnceLock, PoisonError, RwLock},
    time::Duration,
};

use opentelemetry::{
    KeyValue,
    metrics::{BoundCounter, BoundHistogram, Counter, Histogram, Meter},
};
use rustc_hash::FxBuildHasher;

use crate::{
    backend::report::RunOutcome,
    base::{
        sharded::ShardedCopies,
        telemetry::{DURATION_BUCKETS_SECONDS, metrics_enabled},
    },
    message::error::{DeliveryError, SendError},
};

/// Made on first use: the SDK must be installed before.
pub(super) static METER: LazyLock<Meter> = LazyLock::new(|| opentelemetry::global::meter("convoke"));

/// The reason why a node did not admit a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NotAdmitted {
    Overloaded,
    Unavailable,
    /// Its caller waits no more.
    Stale,
}

/// The repeat of a message that was handled before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// A command's stored reply was given again.
    Reply,
    /// An event or a job was skipped because it was handled before.
    Skipped,
}

impl NotAdmitted {
    /// The reason in an error. `None` for other errors.
    pub(crate) fn of(failed: &DeliveryError) -> Option<Self> {
        match failed {
            DeliveryError::Overloaded => Some(Self::Overloaded),
            DeliveryError::NotReady | DeliveryError::Unavailable(_) => Some(Self::Unavailable),
            _ => None,
        }
    }
}

/// Binds a histogram to its attributes when it is used first: a bound one is exported with all its buckets, and a query, say,
/// never uses `delivered`.
struct LazyHistogram {
    histogram: Histogram<f64>,
    attributes: Vec<KeyValue>,
    bound: OnceLock<BoundHistogram<f64>>,
}

impl LazyHistogram {
    fn new(histogram: &Histogram<f64>, attributes: Vec<KeyValue>) -> Self {
        Self { histogram: histogram.clone(), attributes, bound: OnceLock::new() }
    }

    fn record(&self, time: Duration) {
        self.bound.get_or_init(|| self.histogram.bind(&self.attributes)).record(time.as_secs_f64());
    }
}

/// The metrics of one handler of one node.
pub(crate) struct HandlerMetrics {
    /// By [`RunOutcome`].
    handled: [LazyHistogram; 4],
    delivered: LazyHistogram,
    /// By [`NotAdmitted`].
    refused: [BoundCounter<u64>; 3],
    /// By [`Repeat`].
    repeats: [BoundCounter<u64>; 2],
    pub(crate) retries: BoundCounter<u64>,
    pub(crate) leases_lost: BoundCounter<u64>,
}

impl HandlerMetrics {
    /// `None`: metrics are off.
    pub(crate) fn new(node: &str, message: &'static str, handler: &str) -> Option<Self> {
        if !metrics_enabled() {
            return None;
        }
        let node = KeyValue::new("node", node.to_owned());
        let message = [node.clone(), KeyValue::new("message", message)];
        let handler = KeyValue::new("handler", handler.to_owned());
        let both = [message[0].clone(), message[1].clone(), handler.clone()];
        let by = |of: &[KeyValue], key: &'static str, value: &'static str| {
            [of, &[KeyValue::new(key, value)]].concat()
        };
        let handled = seconds("convoke.handled", "handler duration");
        let delivered = seconds(
            "convoke.delivered",
            "from when the stream stored an event, or a job was due, until its handler succeeded",
        );
        let refused = counter("convoke.refused", "requests rejected before their handler ran");
        let repeats = counter("convoke.repeats", "duplicate messages that were already handled");
        counter(DEAD_LETTERS, DEAD_LETTERS_ABOUT).add(0, &both);
        Some(Self {
            handled: ["ok", "rejected", "failed", "waiting"]
                .map(|outcome| LazyHistogram::new(&handled, by(&both, "outcome", outcome))),
            delivered: LazyHistogram::new(&delivered, both.to_vec()),
            refused: ["overloaded", "unavailable", "stale"]
                .map(|reason| from_zero(&refused, &by(&message, "reason", reason))),
            repeats: ["reply", "skipped"].map(|kind| from_zero(&repeats, &by(&message, "kind", kind))),
            retries: from_zero(&counter("convoke.retries", "failed attempts that are retried"), &both),
            leases_lost: from_zero(
                &counter("convoke.leases_lost", "attempts that another node took over"),
                &[node, handler],
            ),
        })
    }

    pub(crate) fn handled(&self, outcome: RunOutcome, time: Duration) {
        self.handled[outcome as usize].record(time);
    }

    /// Notes that a handler succeeded with an event so long after its stream had stored it, or with a job after it was due.
    pub(crate) fn delivered(&self, delay: Duration) {
        self.delivered.record(delay);
    }

    pub(crate) fn refused(&self, refusal: NotAdmitted) {
        self.refused[refusal as usize].add(1);
    }

    pub(crate) fn repeated(&self, repeat: Repeat) {
        self.repeats[repeat as usize].add(1);
    }
}

const DEAD_LETTERS: &str = "convoke.dead_letters";
const DEAD_LETTERS_ABOUT: &str = "messages that were dead-lettered";

/// Counts a message that was given up. `handler` is empty when none could read it.
pub(crate) fn count_dead_letter(node: &str, message: &str, handler: &str) {
    if metrics_enabled() {
        let attributes = [("node", node), ("message", message), ("handler", handler)];
        let attributes = attributes.map(|(key, value)| KeyValue::new(key, value.to_owned()));
        counter(DEAD_LETTERS, DEAD_LETTERS_ABOUT).add(1, &attributes);
    }
}

/// Counts gaps in the event stream that a subscription has found.
pub(crate) fn count_event_gaps(node: &str, subscription: &str, kind: &str, gaps: u64) {
    if metrics_enabled() {
        let attributes = [("node", node), ("subscription", subscription), ("kind", kind)];
        let attributes = attributes.map(|(key, value)| KeyValue::new(key, value.to_owned()));
        counter("convoke.event_gaps", "gaps found in the event stream").add(gaps, &attributes);
    }
}

/// How long calls from this node take, by message and outcome.
#[derive(Default)]
pub(crate) struct CallMetrics(ShardedCopies<RwLock<CallHistograms>>);

type CallHistograms = HashMap<(&'static str, &'static str), BoundHistogram<f64>, FxBuildHasher>;

impl CallMetrics {
    pub(crate) fn sent(&self, node: &str, message: &'static str, outcome: &'static str, time: Duration) {
        let (key, histograms) = ((message, outcome), self.0.here());
        if let Some(bound) = histograms.read().unwrap_or_else(PoisonError::into_inner).get(&key) {
            return bound.record(time.as_secs_f64());
        }
        let sent = seconds("convoke.sent", "duration of calls made by a node");
        let attributes = [
            KeyValue::new("node", node.to_owned()),
            KeyValue::new("message", message),
            KeyValue::new("outcome", outcome),
        ];
        let mut histograms = histograms.write().unwrap_or_else(PoisonError::into_inner);
        histograms.entry(key).or_insert_with(|| sent.bind(&attributes)).record(time.as_secs_f64());
    }
}

/// The end of a call in a word.
pub(crate) fn outcome_of_call<T, E>(outcome: &Result<T, SendError<E>>) -> &'static str {
    match outcome {
        Ok(_) => "ok",
        Err(SendError::Rejected(_)) => "rejected",
        Err(SendError::Invalid(_)) => "invalid",
        Err(SendError::Denied(_)) => "denied",
        Err(SendError::Undecodable(_)) => "undecodable",
        Err(SendError::KeyReused) => "key_reused",
        Err(SendError::InProgress) => "in_progress",
        Err(SendError::NoHandler) => "no_handler",
        Err(SendError::Overloaded) => "overloaded",
        Err(SendError::NotReady) => "not_ready",
        Err(SendError::NotLeader { .. }) => "not_leader",
        Err(SendError::Unavailable(_)) => "unavailable",
        Err(SendError::Disconnected) => "disconnected",
        Err(SendError::Interrupted(_)) => "interrupted",
        Err(SendError::TimedOut) => "timed_out",
        Err(SendError::Faulted(_)) => "failed",
    }
}

fn seconds(name: &'static str, about: &'static str) -> Histogram<f64> {
    let histogram = METER.f64_histogram(name).with_unit("s").with_description(about);
    histogram.with_boundaries(DURATION_BUCKETS_SECONDS.to_vec()).build()
}

fn counter(name: &'static str, about: &'static str) -> Counter<u64> {
    METER.u64_counter(name).with_description(about).build()
}

/// Binds a counter and exports it as 0, so that `increase` sees the first count.
fn from_zero(counter: &Counter<u64>, attributes: &[KeyValue]) -> BoundCounter<u64> {
    let bound = counter.bind(attributes);
    bound.add(0);
    bound
}
