//! Follows the record of a service's paused handlers, and applies it to this node's handlers.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use tracing::{debug, info, warn};

use crate::{
    backend::{
        format::{RecordFormat, UnknownFields},
        store::{InboxStore, RecordContent, StoreError, StoreErrorKind, VersionedRecord},
        transport::BrokerPauses,
    },
    base::{
        backoff::Backoff,
        clock::{millis, timestamp_text, unix_ms},
        sync::Mutex,
    },
    message::MessageKind,
    runtime::{
        circuit::OperatorOrder,
        dispatch::{HandlerEndpoint, HandlerInfo},
        problems::{Dependency, ProblemCode, Subject},
        shared::NodeShared,
    },
};

const VERSION: u64 = 1;
/// The interval at which a running node reads the record.
const READ_EVERY: Duration = Duration::from_secs(2);
/// The delays between the attempts to read the record for the first time.
const FIRST_READ_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));
/// How long a starting node waits for the record. If a server is slower, stored messages wait instead.
const START_WAIT: Duration = Duration::from_secs(2);
/// The age at which a record with pauses is written again, so that it does not expire.
const RENEW_AFTER: Duration = Duration::from_hours(24);
/// The most orders in the record. With the longest keys, they fit into every store's record.
const ORDERS_MAX: usize = 512;
/// An order of this age makes room for a new one, unless its handler is paused.
const ORDER_KEPT: Duration = Duration::from_hours(7 * 24);

/// The pauses of a service, by the name of their handler.
pub(crate) type StoredPauses = BTreeMap<String, StoredPause>;

/// The pauses as one node knows them.
pub(crate) struct NodePauses {
    /// `None` if the transport keeps no pauses.
    home: Option<BrokerPauses>,
    /// The broker or the store, for health.
    subject: Subject,
    scope: String,
    /// The handlers that can be paused.
    handlers: Vec<Arc<HandlerEndpoint>>,
    current: Mutex<StoredPauses>,
    orders: Mutex<Vec<OperatorOrder>>,
    /// The reason why the record was not read yet. `None` once it was.
    unread: watch::Sender<Option<String>>,
    /// Held from reading the record until it is applied, so that an older version never replaces a newer one.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct PauseRecord {
    format: u64,
    written_unix_ms: u64,
    handlers: StoredPauses,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    orders: Vec<OperatorOrder>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredPause {
    pub(crate) reason: String,
    pub(crate) since_unix_ms: u64,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl RecordContent for PauseRecord {
    const FORMAT: RecordFormat = RecordFormat::new("record of pauses", VERSION);
}

impl NodePauses {
    /// The broker keeps the record. Without one, the store does if it outlives the process, and otherwise the bus.
    pub(crate) fn new(node: &NodeShared, handlers: &[Arc<HandlerEndpoint>]) -> Arc<Self> {
        let broker = node.transport.capability();
        let (home, subject) = if !broker.networked && node.pairing.is_some() {
            let home = BrokerPauses { records: node.stores.inbox.clone(), changes: None };
            (Some(home), Subject::Store(node.stores.idempotency.name()))
        } else {
            (node.transport.pauses(), Subject::Broker(broker.name))
        };
        let can_pause = |handler: &&Arc<HandlerEndpoint>| why_never_paused(&handler.info).is_none();
        Arc::new(Self {
            home,
            subject,
            scope: node.identity.pauses_scope(),
            handlers: handlers.iter().filter(can_pause).cloned().collect(),
            current: Mutex::default(),
            orders: Mutex::default(),
            unread: watch::Sender::new(None),
            turn: tokio::sync::Mutex::default(),
        })
    }

    /// Holds stored messages back until the record is read, and follows it in one of `tasks`.
    pub(crate) async fn start(self: &Arc<Self>, node: &NodeShared, tasks: &mut JoinSet<()>) {
        let Some(home) = self.home.as_ref().filter(|_| !self.handlers.is_empty()) else { return };
        self.handlers.iter().for_each(|handler| handler.circuit.set_held(true));
        self.unread.send_replace(Some("no response yet".to_owned()));
        let mut unread = self.unread.subscribe();
        tasks.spawn(self.clone().follow(home.changes.as_ref().map(watch::Sender::subscribe)));
        // If the pairing is unconfirmed, the start has already waited for a server.
        if node.unpaired().is_none() {
            let _ = timeout(START_WAIT, unread.changed()).await; // the task keeps trying
        }
    }

    async fn follow(self: Arc<Self>, mut changes: Option<watch::Receiver<()>>) {
        let (mut backoff, mut is_logged) = (FIRST_READ_BACKOFF, false);
        loop {
            let read = self.read().await;
            let failure = read.as_ref().err();
            if let Some(error) = failure.filter(|_| self.unread.borrow().is_some()) {
                self.unread.send_replace(Some(error.to_string()));
                sleep(backoff.next_pause()).await;
                continue;
            }
            // Health already reports an unavailable server.
            let failure = failure.filter(|error| error.kind() != StoreErrorKind::Unavailable);
            if let Some(error) = failure.filter(|_| !is_logged) {
                warn!(%error, "failed to read which handlers are paused; the known pauses stay");
            }
            is_logged = failure.is_some();
            match &mut changes {
                Some(changes) => drop(changes.changed().await), // a sender lives in self
                None => sleep(READ_EVERY).await,
            }
        }
    }

    /// Reads the record, applies it, and returns its pauses.
    pub(crate) async fn read(&self) -> Result<StoredPauses, StoreError> {
        let Some(home) = &self.home else { return Ok(StoredPauses::new()) };
        let _turn = self.turn.lock().await;
        let mut record = self.load(home).await?;
        self.apply(&record.value);
        let is_old = unix_ms().abs_diff(record.value.written_unix_ms) > millis(RENEW_AFTER);
        if is_old && !record.value.handlers.is_empty() {
            (record.value.format, record.value.written_unix_ms) = (VERSION, unix_ms());
            if let Err(error) = record.save().await {
                debug!(%error, "failed to renew the record of pauses; the next read retries");
            }
        }
        Ok(record.value.handlers)
    }

    /// Changes the record and applies it. `change` may run several times, and returns `false` if there is nothing to store.
    pub(crate) async fn change(
        &self,
        mut change: impl FnMut(&mut StoredPauses) -> bool,
    ) -> Result<(), StoreError> {
        self.change_record(|record| change(&mut record.handlers)).await
    }

    /// Stores an order for all nodes. `now` is in milliseconds on the broker's clock.
    pub(crate) async fn add_order(&self, order: &OperatorOrder, now: u64) -> Result<(), StoreError> {
        let mut has_room = false;
        let add = |PauseRecord { handlers, orders, .. }: &mut PauseRecord| {
            let oldest = now.saturating_sub(millis(ORDER_KEPT));
            orders.retain(|one| {
                one.failing_before.max(one.queued_before) > oldest || handlers.contains_key(&one.handler)
            });
            has_room = orders.len() < ORDERS_MAX;
            orders.extend(has_room.then(|| order.clone()));
            has_room
        };
        self.change_record(add).await?;
        has_room.then_some(()).ok_or_else(|| {
            StoreError::refused(format!("a service takes at most {ORDERS_MAX} such requests in a week"))
        })
    }

    async fn change_record(
        &self,
        mut change: impl FnMut(&mut PauseRecord) -> bool,
    ) -> Result<(), StoreError> {
        let home = self.home.as_ref().ok_or_else(|| StoreError::refused("this transport keeps no pauses"))?;
        let _turn = self.turn.lock().await;
        let mut record = match self.load(home).await {
            // A damaged record keeps starting nodes unready, so an operator must be able to replace it.
            Err(error) if error.kind() == StoreErrorKind::Refused => {
                warn!(%error, "failed to read the record of pauses; replacing it");
                home.records.remove(&self.scope).await?;
                self.load(home).await?
            }
            loaded => loaded?,
        };
        let change = |record: &mut PauseRecord| {
            (record.format, record.written_unix_ms) = (VERSION, unix_ms());
            change(record)
        };
        record.update(change).await?;
        self.apply(&record.value);
        home.changes.iter().for_each(|changes| changes.send_replace(()));
        Ok(())
    }

    /// Returns the pauses that the service left in its store before it had a broker.
    pub(crate) async fn left_in(&self, store: &Arc<dyn InboxStore>) -> Result<StoredPauses, StoreError> {
        match VersionedRecord::<PauseRecord>::load(store, self.scope.clone()).await {
            Ok(record) if self.home.is_some() => Ok(record.value.handlers),
            Err(error) if error.kind() != StoreErrorKind::Refused => Err(error),
            _ => Ok(StoredPauses::new()),
        }
    }

    /// Moves those pauses to the broker. Their record is removed, so that the next start does not undo a resume.
    pub(crate) async fn take_from(&self, store: &Arc<dyn InboxStore>) -> Result<(), StoreError> {
        let left = self.left_in(store).await?;
        let add = |pauses: &mut StoredPauses| {
            pauses.extend(left.clone());
            !left.is_empty()
        };
        self.change(add).await?;
        store.remove(&self.scope).await
    }

    async fn load(&self, home: &BrokerPauses) -> Result<VersionedRecord<PauseRecord>, StoreError> {
        let mut record = VersionedRecord::<PauseRecord>::load(&home.records, self.scope.clone()).await?;
        // Resuming leaves an empty record. A missing one was lost, and running nodes put it back.
        if record.version().is_none() {
            record.value.handlers = self.current();
            record.value.orders.clone_from(&self.orders.lock());
        }
        Ok(record)
    }

    fn apply(&self, PauseRecord { handlers: pauses, orders, .. }: &PauseRecord) {
        if self.handlers.is_empty() {
            return; // this node does not follow the record
        }
        // Before the pauses, so that a resumed handler does not start a cancelled job.
        if std::mem::replace(&mut *self.orders.lock(), orders.clone()) != *orders {
            for handler in &self.handlers {
                handler.circuit.set_orders(
                    orders.iter().filter(|order| order.handler == handler.info.title).cloned().collect(),
                );
            }
        }
        let before = std::mem::replace(&mut *self.current.lock(), pauses.clone());
        if before != *pauses {
            for handler in &self.handlers {
                handler.circuit.set_paused(pauses.get(&handler.info.title).map(|one| (*one.reason).into()));
            }
        }
        for (handler, pause) in pauses.iter().filter(|(handler, _)| !before.contains_key(*handler)) {
            if self.has(handler) {
                info!(handler, reason = pause.reason, "the handler is paused");
            } else {
                warn!(handler, "this node lacks a paused handler; if it was renamed, pause its new name");
            }
        }
        for handler in before.keys().filter(|handler| !pauses.contains_key(*handler)) {
            info!(handler, "the handler was resumed");
        }
        if self.unread.borrow().is_some() {
            self.handlers.iter().for_each(|handler| handler.circuit.set_held(false));
            self.unread.send_replace(None);
        }
    }

    fn has(&self, title: &str) -> bool {
        self.handlers.iter().any(|handler| handler.info.title == title)
    }

    /// The pauses that this node has applied, including those of handlers that it lacks.
    pub(crate) fn current(&self) -> StoredPauses {
        self.current.lock().clone()
    }

    /// Adds the pauses to the other entries of the node's health.
    pub(crate) fn add_to_health(&self, found: &mut Vec<Dependency>) {
        // If the node is unready for another reason, that is usually the cause.
        let is_explained = found.iter().any(|one| one.needed && one.problem.is_some());
        if let Some(cause) = self.unread.borrow().as_ref().filter(|_| !is_explained) {
            let text = format!("failed to read which handlers are paused, so stored messages wait: {cause}");
            found.push(self.subject.clone().problem(ProblemCode::PausesUnread, text).needed_if(true));
        }
        for (handler, StoredPause { reason, since_unix_ms, .. }) in self.current() {
            let lacking = if self.has(&handler) { "" } else { ", but this node has no such handler" };
            let colon = if reason.is_empty() { "" } else { ": " };
            let text = format!("paused since {}{lacking}{colon}{reason}", timestamp_text(since_unix_ms));
            found.push(Subject::Handler(handler).problem(ProblemCode::HandlerPaused, text));
        }
    }
}

/// Returns the reason why a handler cannot be paused, or `None` if it can.
pub(crate) fn why_never_paused(info: &HandlerInfo) -> Option<&'static str> {
    if info.kind == MessageKind::Query {
        Some("a query has no work that could wait")
    } else if info.replay().is_some() {
        Some("it builds a read model, whose queries would be stale; pause the commands that feed it")
    } else if info.options.group == Some("waits") && info.title.starts_with("Waits") {
        Some("it delivers events to waiting workflows; pause the workflow's handler")
    } else {
        None
    }
}
