//! Counts the events and jobs that wait for their key, their handler or their tenant's turn, and lets the transport read past them.
use std::{
    collections::{HashMap, hash_map::Entry},
    fmt,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use tokio::time::timeout;
use tracing::warn;

use crate::{
    backend::transport::{InFlightWindow, Incoming, Subscription},
    base::{log_limit::LogLimit, sync::Mutex},
    config::Config,
    message::payload::Payload,
    runtime::problems::{Dependency, ProblemCode, Subject},
};

/// The window widens only while an event has waited this long. A subscription that keeps up therefore reads no further ahead.
const OVERDUE_AFTER: Duration = Duration::from_millis(250);
/// The same for jobs. It is shorter, because a backlog of quick jobs also delays the job behind it.
const JOB_OVERDUE_AFTER: Duration = Duration::from_millis(25);
/// The least that a waiting event counts for. It covers the event's task and envelope.
const EVENT_BYTES_MIN: usize = 4096;
/// The most that waiting events may add to a node's checkpoint. The NATS store accepts 512 KiB, including the running events.
const CHECKPOINT_BYTES_MAX: usize = 400 * 1024;
/// The most characters of a key that health and the log show.
const KEY_CHARS_MAX: usize = 100;

/// The waiting events of one subscription, or the waiting jobs of one command type.
#[derive(Debug)]
pub(crate) struct WaitingEvents {
    /// The subscription, as health names it.
    label: String,
    /// What health calls the messages.
    noun: &'static str,
    overdue_after: Duration,
    window: InFlightWindow,
    /// The places that the window always has beyond `in_flight_max`.
    lookahead: usize,
    in_flight_max: usize,
    bytes_max: usize,
    tally: Mutex<WaitingTally>,
    log: LogLimit,
}

#[derive(Debug, Default)]
struct WaitingTally {
    /// The number of waits and the size of each event, by its address. An event can wait for several handlers at once.
    events: HashMap<usize, (usize, usize)>,
    bytes: usize,
    /// The number and total size of the overdue events.
    overdue: HashMap<WaitCause, (usize, usize)>,
}

/// The reason why an event waits.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum WaitCause {
    /// An earlier event with this key is not finished.
    Key(Arc<str>),
    /// This handler has no free slot.
    Handler(Arc<str>),
    /// Earlier messages of this tenant are waiting for a limit.
    Tenant(Arc<str>),
    /// This handler has failed on it, and its retry is not due yet.
    Retry(Arc<str>),
}

/// Counts a wait until it is dropped.
struct CountedWait<'a> {
    waiting: &'a WaitingEvents,
    event: usize,
    bytes: usize,
    overdue: Option<WaitCause>,
}

/// The waiting events of all subscriptions of a node.
#[derive(Debug, Default)]
pub(crate) struct NodeBacklogs(Mutex<Vec<Arc<WaitingEvents>>>);

impl NodeBacklogs {
    /// Adds a subscription. If its handlers `compete` for slots, the window is doubled, so that events arrive and start to
    /// wait while one handler has all of its slots in use.
    pub(crate) fn add(
        &self,
        subscription: &Subscription,
        config: &Config,
        compete: bool,
    ) -> Arc<WaitingEvents> {
        let label = match subscription {
            Subscription::Group(group) => format!("group {group}"),
            _ => "node handlers".to_owned(),
        };
        self.insert(label, ("events", OVERDUE_AFTER), config, compete)
    }

    /// Adds the queue of a command type.
    pub(crate) fn add_jobs(&self, command: &str, config: &Config) -> Arc<WaitingEvents> {
        self.insert(format!("`{command}`"), ("jobs", JOB_OVERDUE_AFTER), config, false)
    }

    fn insert(
        &self,
        label: String,
        (noun, overdue_after): (&'static str, Duration),
        config: &Config,
        compete: bool,
    ) -> Arc<WaitingEvents> {
        let (in_flight_max, bytes_max) = (config.in_flight_max, config.waiting_bytes_max);
        let lookahead = if compete && bytes_max > 0 { in_flight_max } else { 0 };
        let (window, tally, log) =
            (InFlightWindow::new(in_flight_max), Mutex::default(), LogLimit::default());
        window.set_extra(lookahead);
        let waiting = Arc::new(WaitingEvents {
            label,
            noun,
            overdue_after,
            window,
            lookahead,
            in_flight_max,
            bytes_max,
            tally,
            log,
        });
        self.0.lock().push(waiting.clone());
        waiting
    }

    /// An entry for each subscription that is beyond its limit.
    pub(crate) fn dependencies(&self) -> Vec<Dependency> {
        let subscriptions = self.0.lock();
        let problems = subscriptions.iter().filter_map(|waiting| waiting.problem(&waiting.tally.lock()));
        problems.map(|problem| Subject::Backlog.problem(ProblemCode::BacklogFull, problem)).collect()
    }
}

impl WaitingEvents {
    pub(crate) fn window(&self) -> InFlightWindow {
        self.window.clone()
    }

    /// Counts an event as waiting until `ready` completes. Meanwhile it can add `checkpoint_bytes` to the node's checkpoint.
    pub(crate) async fn wait<T>(
        &self,
        incoming: &Incoming,
        checkpoint_bytes: usize,
        cause: WaitCause,
        ready: impl Future<Output = T>,
    ) -> T {
        let mut counted = self.count(incoming, checkpoint_bytes);
        let mut ready = pin!(ready);
        if let Ok(output) = timeout(self.overdue_after, &mut ready).await {
            return output;
        }
        counted.become_overdue(cause);
        ready.await
    }

    fn count(&self, incoming: &Incoming, checkpoint_bytes: usize) -> CountedWait<'_> {
        // An event counts for its largest share of any limit, so one sum enforces them all.
        let checkpoint_share = checkpoint_bytes.saturating_mul(self.bytes_max.div_ceil(CHECKPOINT_BYTES_MAX));
        let size = encoded_size(incoming).max(EVENT_BYTES_MIN).max(checkpoint_share);
        let event = std::ptr::from_ref(incoming).addr();
        let tally = &mut *self.tally.lock();
        let (waits, bytes) = tally.events.entry(event).or_insert((0, size));
        if *waits == 0 {
            tally.bytes = tally.bytes.saturating_add(size);
        }
        *waits += 1;
        let counted = CountedWait { waiting: self, event, bytes: *bytes, overdue: None };
        if !tally.overdue.is_empty() {
            self.resize(tally);
        }
        counted
    }

    /// The number of waiting events that take no place from others. Beyond the limit it is the share that fits, so a place
    /// becomes free for each event that finishes.
    fn within_limit(&self, tally: &WaitingTally) -> usize {
        let events = tally.events.len();
        if tally.bytes <= self.bytes_max {
            return events;
        }
        usize::try_from(events as u128 * self.bytes_max as u128 / tally.bytes as u128).unwrap_or(events)
    }

    fn resize(&self, tally: &WaitingTally) {
        let waiting = if tally.overdue.is_empty() { 0 } else { self.within_limit(tally) };
        self.window.set_extra(self.lookahead.saturating_add(waiting));
    }

    /// Returns `true` if events beyond the limit take at least half of the places that other events need.
    fn is_full(&self, tally: &WaitingTally) -> bool {
        tally.events.len() - self.within_limit(tally) >= self.in_flight_max.div_ceil(2)
    }

    fn problem(&self, tally: &WaitingTally) -> Option<String> {
        let largest = tally.overdue.iter().max_by_key(|(_, (_, bytes))| *bytes);
        let (cause, (events, _)) = largest.filter(|_| self.is_full(tally))?;
        let noun = self.noun;
        Some(format!(
            "{}: {events} {noun} are waiting for {cause}, and other {noun} are delayed because `waiting_bytes_max` is \
             reached",
            self.label
        ))
    }
}

impl CountedWait<'_> {
    fn become_overdue(&mut self, cause: WaitCause) {
        let waiting = self.waiting;
        let mut tally = waiting.tally.lock();
        let (events, bytes) = tally.overdue.entry(cause.clone()).or_default();
        (*events, *bytes) = (*events + 1, bytes.saturating_add(self.bytes));
        self.overdue = Some(cause);
        waiting.resize(&tally);
        if waiting.is_full(&tally)
            && let Some(events) = waiting.log.count()
            && let Some(problem) = waiting.problem(&tally)
        {
            drop(tally);
            warn!(problem, events, "too many events are waiting; other events are delayed");
        }
    }
}

impl Drop for CountedWait<'_> {
    fn drop(&mut self) {
        let tally = &mut *self.waiting.tally.lock();
        if let Entry::Occupied(mut event) = tally.events.entry(self.event) {
            event.get_mut().0 -= 1;
            if event.get().0 == 0 {
                event.remove();
                tally.bytes = tally.bytes.saturating_sub(self.bytes);
            }
        }
        if tally.overdue.is_empty() {
            return;
        }
        if let Some(Entry::Occupied(mut cause)) = self.overdue.take().map(|cause| tally.overdue.entry(cause))
        {
            match *cause.get() {
                (1, _) => drop(cause.remove_entry()),
                (events, bytes) => *cause.get_mut() = (events - 1, bytes.saturating_sub(self.bytes)),
            }
        }
        self.waiting.resize(tally);
    }
}

/// The size of an event's payload and headers. A payload that was never encoded is shared with the in-process bus.
fn encoded_size(incoming: &Incoming) -> usize {
    let payload = match &incoming.payload {
        Payload::Bytes { bytes, .. } => bytes.len(),
        Payload::Message(_) | Payload::Answer(_) => 0,
    };
    payload + incoming.envelope.headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
}

impl fmt::Display for WaitCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => write!(f, "the key {:?}", key.chars().take(KEY_CHARS_MAX).collect::<String>()),
            Self::Handler(handler) => write!(f, "the handler `{handler}`"),
            Self::Retry(handler) => write!(f, "a retry of the handler `{handler}`"),
            Self::Tenant(tenant) => write!(f, "the tenant `{tenant}`"),
        }
    }
}
