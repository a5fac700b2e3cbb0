//! Projections: read models whose rows commit together with their position in the stream.
mod calls;
mod feed;
mod history;
mod runner;
mod set;
mod writer;

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};
use tracing::{error, warn};

use crate::{
    BoxError,
    backend::{
        projection::{
            BROKER_MARK, HistoryPage, LOCAL_EPOCH, Obstacle, Place, ProjectionKey, ProjectionRecord,
            ProjectionStatus, ProjectionStore,
        },
        store::StoreError,
    },
    base::{backoff::Backoff, sync::Mutex},
    in_process::unkept_events,
    runtime::{
        dispatch::HandlerEndpoint,
        fresh::{Barrier, Horizon},
        node::NodeInner,
        problems::{Dependency, ProblemCode, Subject},
    },
};
pub(crate) use history::{HistoryWriter, KeptType, event_of};
pub(crate) use set::Projections;

/// Names the service that has moved an event from its database to its first broker. That service's projections skip the event,
/// because their history has it from before the move.
pub(crate) const MOVED_HEADER: &str = "moved-by-convoke";

/// The error of a projection whose record was removed under a running node.
const FORGOTTEN: &str = "its record was removed while this node ran it, and a rebuild would apply every event again: \
    empty its tables and then restart the node, or deploy it under a new name";

/// Why a projection is incomplete if it is built without a broker after the service has used one.
const WITHOUT_BROKER: &str =
    "it may lack events: it was built without those that went through the service's former broker";

/// The pauses between reads of the position while a query waits for another node's writes.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));

/// A projection's handlers by the wire name of their event.
type Handlers = HashMap<&'static str, Vec<Arc<HandlerEndpoint>>>;

/// Where a projection's events go.
enum Sink {
    /// The app's tables. The projection stops at an obstacle, and must apply each event only once.
    Handlers(Handlers),
    /// The history of one event type. The projection reports an obstacle and continues, and may repeat events.
    History(Arc<HistoryWriter>),
}

/// One projection, as every node of its service knows it.
pub(crate) struct Projection {
    key: ProjectionKey,
    store: Arc<dyn ProjectionStore>,
    /// The wire names of its events, sorted.
    names: Vec<&'static str>,
    sink: Sink,
    /// True if a query of this node reads it.
    is_read: bool,
    /// True if the node has no broker, so that the history is the only log.
    is_local: bool,
    /// The record that this node last read or wrote.
    known: watch::Sender<ProjectionRecord>,
    /// When this node last saw the record change.
    changed: Mutex<Instant>,
    has_caught_up: AtomicBool,
    /// True if its queries wait until an operator accepts that it is incomplete.
    is_strict: bool,
    /// True while queries may read it.
    is_readable: AtomicBool,
    /// Asks a node that is not the writer to read the record now.
    wanted: Notify,
    barrier: Barrier,
    /// Why this node cannot make progress at the moment.
    outage: Mutex<Option<String>>,
    /// Why this node can never run it.
    failure: OnceLock<String>,
}

impl Projection {
    fn name(&self) -> &str {
        &self.key.name
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.has_caught_up.load(Ordering::Acquire)
    }

    pub(crate) fn status(&self) -> ProjectionStatus {
        ProjectionStatus::of(self.name(), &self.known.borrow())
    }

    /// Reads the record and its version, and fails for good if the record belongs to other events.
    async fn load(&self) -> Result<Option<(ProjectionRecord, u64)>, StoreError> {
        let Some(stored) = self.store.load(&self.key).await? else {
            self.note_missing_record();
            return Ok(None);
        };
        let record = ProjectionRecord::decode(&stored)?;
        let failure = if record.events != self.names {
            let (name, before, now) = (self.name(), record.events.join(", "), self.names.join(", "));
            format!(
                "the projection `{name}` was built from [{before}], and now handles [{now}]: give it a new name, so that it is \
                 rebuilt"
            )
        } else if self.is_local && record.position.epoch != LOCAL_EPOCH {
            follows_a_stream(self.name())
        } else {
            self.announce(&record);
            return Ok(Some((record, stored.version)));
        };
        Err(StoreError::refused(self.failure.get_or_init(|| failure).clone()))
    }

    /// Returns the record with which a rebuild begins.
    async fn new_record(&self, node: &NodeInner) -> Result<ProjectionRecord, StoreError> {
        let (store, scope, mut record) = (&self.store, &self.key.scope, ProjectionRecord::new(&self.names));
        if let Sink::Handlers(_) = self.sink {
            record.incomplete = unkept_events(node, &self.names).await?;
        }
        let from_streams = Place { epoch: LOCAL_EPOCH + 1, sequence: 0 }.into();
        if self.is_local
            && (store.last_appended(scope, &[BROKER_MARK]).await? > 0
                || !store.history(scope, HistoryPage::new(&self.names, from_streams, 1)).await?.is_empty())
        {
            record.incomplete = Some(WITHOUT_BROKER.to_owned());
        }
        Ok(record)
    }

    /// Given that there is no record, returns `true` if this node has seen one, and a new one would apply events twice.
    fn was_forgotten(&self) -> bool {
        matches!(self.sink, Sink::Handlers(_)) && !self.known.borrow().events.is_empty()
    }

    /// Stops a forgotten projection on this node. A `failure` would restart the node, which would then rebuild it.
    fn note_missing_record(&self) {
        let obstacle =
            Some(Obstacle { problem: FORGOTTEN.to_owned(), skip_to: Place::default(), is_gap: true });
        if self.was_forgotten() && self.known.borrow().obstacle != obstacle {
            error!(projection = self.name(), error = FORGOTTEN, "a projection has stopped");
            self.known.send_modify(|known| known.obstacle = obstacle);
        }
    }

    /// Makes a committed record known to queries, health and metrics.
    fn announce(&self, record: &ProjectionRecord) {
        if record.incomplete.is_some() && self.known.borrow().incomplete.is_none() {
            warn!(
                projection = self.name(),
                reason = record.incomplete,
                "a projection is incomplete, and its queries may be wrong"
            );
        }
        self.has_caught_up.store(record.has_caught_up, Ordering::Release);
        let is_held = self.is_strict && record.incomplete.is_some();
        self.is_readable.store(record.has_caught_up && !is_held, Ordering::Release);
        if self.known.borrow().updated != record.updated {
            *self.changed.lock() = Instant::now();
        }
        self.known.send_modify(|known| known.clone_from(record));
    }

    pub(crate) async fn wait_until_fresh(&self, node: &NodeInner, deadline: Instant) -> Result<(), BoxError> {
        let look = |previous| async move {
            if self.is_local {
                let sequence = self.store.last_appended(&self.key.scope, &self.names).await?;
                let end = Place { epoch: LOCAL_EPOCH, sequence };
                return Ok(Horizon { end, needed: end, dropped: 0 });
            }
            let reached = self.known.borrow().stream_position();
            Horizon::of_stream(node, &self.names, (reached, previous), deadline).await
        };
        let Horizon { needed, dropped, .. } = self.barrier.pass(node, deadline, look).await?;
        // What the stream has dropped may have had these names.
        let needed = Place { sequence: needed.sequence.max(dropped), ..needed };
        let is_fresh = |record: &ProjectionRecord| {
            record.has_caught_up
                && record.stream_position().epoch == needed.epoch
                && record.position.sequence >= needed.sequence
                && !record.obstacle.as_ref().is_some_and(|obstacle| obstacle.is_gap)
        };
        let (mut known, mut backoff) = (self.known.subscribe(), POLL_BACKOFF);
        while !is_fresh(&known.borrow()) {
            self.wanted.notify_one();
            let _ = timeout(backoff.next_pause(), known.wait_for(is_fresh)).await; // the loop checks again
        }
        Ok(())
    }

    fn dependencies(&self) -> Vec<Dependency> {
        let problem = |code, text: String| Subject::Projection(self.name().to_owned()).problem(code, text);
        if let Some(failure) = self.failure.get() {
            return vec![problem(ProblemCode::ProjectionFailed, failure.clone()).needed_if(true)];
        }
        let ProjectionStatus { position, end, has_caught_up, error, .. } = self.status();
        let mut found = Vec::new();
        if self.is_read && !has_caught_up {
            let text = format!("it is being built, and is at event {position} of {end}");
            found.push(problem(ProblemCode::ProjectionBuilding, text).needed_if(true));
        }
        let silence = self.changed.lock().elapsed();
        if error.is_none() && silence > ProjectionStatus::STALLED_AFTER {
            let seconds = silence.as_secs();
            let text = format!("it has not moved for {seconds} s: its writer is blocked or gone");
            found.push(problem(ProblemCode::ProjectionStalled, text));
        }
        let stopped = error.map(|error| format!("it has stopped: {error}"));
        found.extend(stopped.map(|text| problem(ProblemCode::ProjectionStopped, text)));
        found.extend(self.outage.lock().clone().map(|text| problem(ProblemCode::ProjectionStalled, text)));
        // Unlike the status, the record omits an incomplete history, which harms no query until a projection is built from it.
        found.extend(self.known.borrow().incomplete.as_ref().map(|reason| {
            let text = format!("{reason}; if its tables are right, run `convoke projection accept`");
            problem(ProblemCode::ProjectionIncomplete, text).needed_if(self.is_strict && self.is_read)
        }));
        found
    }
}

/// The error of a node without a broker, whose events would never reach a projection that follows a stream.
fn follows_a_stream(projection: &str) -> String {
    format!(
        "the projection `{projection}` in this database follows a broker's stream, and this node has no broker: check `NATS_URL`. \
         Only if the whole service is to stop using the broker, stop its nodes, run `convoke projection forget` for each name \
         in `convoke projection list`, and empty your projections' tables. Their rebuilds will lack the broker's events"
    )
}
