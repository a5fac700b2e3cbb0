//! Sending the ticks of a handler: every node tries to, and a shared record and the id of the tick keep it to one run.
use std::{sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::{task::JoinSet, time::Instant};
use tracing::warn;

use super::occurrences::Occurrences;
use crate::{
    BoxError,
    backend::{
        format::{NewerFormat, RecordFormat, UnknownFields},
        store::{RecordContent, StoreError, StoreErrorKind, VersionedRecord},
        transport::{Outgoing, PARTITION_UNKEYED},
    },
    base::test_clock::Timer,
    message::{MessageKind, envelope::Envelope, payload::Payload},
    runtime::{context::derived_id, node::NodeInner, shared::AWAY_PAUSE},
    schedule::{OnMissed, Schedule, Tick},
};

/// The longest sleep before the wall clock is read again, which may have been set.
const SLEEP_MAX: Duration = Duration::from_mins(1);
/// The time after which an unchanged record is written again, because stores keep it for 30 days.
const REWRITE_AFTER: Duration = Duration::from_hours(24);
/// With `missed = "skip"`, a time that lies further back than this is skipped.
const LATE: SignedDuration = SignedDuration::from_mins(1);
/// The longest time that the broker may take to store a tick.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// A handler with its schedule.
#[derive(Debug)]
pub(crate) struct ScheduledHandler {
    /// The wire name of its ticks.
    pub(crate) name: &'static str,
    pub(crate) title: String,
    pub(crate) schedule: Schedule,
    pub(crate) occurrences: Occurrences,
}

/// What the nodes of a service know together of a handler's schedule. Each change of it is one node's.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct ScheduleRecord {
    /// The schedule, as text. Another one begins when a node brings it, and has missed nothing.
    schedule: String,
    /// All times up to this one have a tick or were missed.
    until: Timestamp,
    /// The tick of that time, until the broker has it.
    unsent: Option<Tick>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl RecordContent for Option<ScheduleRecord> {
    const FORMAT: RecordFormat = RecordFormat::new("schedule", 1);
}

/// The wire name of the ticks of a handler: no two services and no two handlers share one.
pub(crate) fn wire_name(service: &str, handler: &str) -> String {
    let word = |text: &str| {
        let fits = |c: char| if c.is_ascii_alphanumeric() || c == '_' { c.to_ascii_lowercase() } else { '-' };
        text.chars().map(fits).collect::<String>()
    };
    let words: Vec<_> = handler.split("::").map(word).collect();
    format!("ticks.{service}.{}.v1", words.join("."))
}

/// Starts to send the ticks of each handler. Dropping the set ends that.
pub(crate) fn send_ticks(node: &Arc<NodeInner>, handlers: Vec<ScheduledHandler>) -> JoinSet<()> {
    let identity = &node.identity;
    let senders = handlers.into_iter().map(|handler| TickSender {
        scope: identity.schedule_scope(&handler.title),
        node: node.clone(),
        timer: Timer::new(node.transport.test_clock(), Duration::ZERO, None),
        handler,
    });
    senders.map(TickSender::run).collect()
}

/// Sends the ticks of one handler.
struct TickSender {
    node: Arc<NodeInner>,
    handler: ScheduledHandler,
    /// The scope of its record.
    scope: String,
    /// The latest sleep. It is kept until the next one, so that a test waits for the tick in between.
    timer: Timer,
}

impl TickSender {
    async fn run(mut self) {
        let mut begun = false;
        while !self.node.is_stopping() {
            // The tick would go to another broker, and count as sent.
            if self.node.unpaired().is_some() {
                self.node.pause(AWAY_PAUSE).await;
                continue;
            }
            let done = if begun { self.advance().await } else { self.begin().await };
            match done {
                Ok(()) => begun = true,
                Err(error) if is_conflict(&error) => {} // another node was faster: its record is read next
                Err(_) if self.node.is_stopping() => return,
                Err(ref error) if let Some(newer) = NewerFormat::find(&**error) => {
                    self.node.newer_records.report(newer);
                    self.node.pause(AWAY_PAUSE).await;
                }
                Err(error) => {
                    warn!(%error, handler = self.handler.title, "a schedule is delayed: its store or broker is \
                        unavailable");
                    self.node.pause(AWAY_PAUSE).await;
                }
            }
        }
    }

    /// Begins the schedule, unless the record has it already.
    async fn begin(&self) -> Result<(), BoxError> {
        let now = self.now();
        let schedule = self.handler.schedule.times.to_string();
        let mut stored = self.load().await?;
        let record = match stored.value.take() {
            Some(record) if record.schedule == schedule => return Ok(()),
            Some(record) => ScheduleRecord { schedule, until: record.until.max(now), ..record },
            None => ScheduleRecord { schedule, until: now, unsent: None, unknown: UnknownFields::default() },
        };
        stored.value = Some(record);
        Ok(stored.save().await?)
    }

    /// Takes the next step: sends what was not sent yet, or waits for the next time and takes it.
    async fn advance(&mut self) -> Result<(), BoxError> {
        let mut stored = self.load().await?;
        let Some(record) = &mut stored.value else { return self.begin().await };
        if let Some(tick) = record.unsent.take() {
            self.send(tick).await?;
            return Ok(stored.save().await?);
        }
        let Some(next) = self.handler.occurrences.next_after(record.until) else {
            self.sleep(REWRITE_AFTER).await;
            return Ok(());
        };
        if !self.wait_until(next, record.until).await {
            return Ok(stored.save().await?);
        }
        if self.is_held() {
            self.timer = Timer::new(None, Duration::ZERO, None); // a test's clock must not wait for this tick
            while self.is_held() && !self.node.is_stopping() {
                self.node.pause(AWAY_PAUSE).await;
            }
            return Ok(());
        }
        let (due, missed) = self.handler.occurrences.latest(next, self.now().max(next));
        let is_late = self.now().duration_since(due) > LATE;
        let skips = is_late && self.handler.schedule.missed == OnMissed::Skip;
        record.schedule = self.handler.schedule.times.to_string();
        record.until = due;
        record.unsent = (!skips).then_some(Tick { due: due.into(), missed });
        stored.save().await?;
        let handler = &*self.handler.title;
        match (skips, missed) {
            (true, _) => {
                warn!(handler, first = %next, last = %due, "a scheduled handler is skipping its missed runs")
            }
            (false, 0) => {}
            (false, _) => {
                warn!(handler, missed, first = %next, runs_for = %due, "a scheduled handler missed runs")
            }
        }
        Ok(())
    }

    /// Returns `true` while the handler is paused. Ticks would pile up, so their times count as missed.
    fn is_held(&self) -> bool {
        self.node.endpoints.get(self.handler.name).is_some_and(|handler| handler.circuit.is_stopped())
    }

    /// Waits until a time has come. `false`: it has not come within a day, the node stops, or the clock was set back to
    /// well before the `previous` time, so that earlier times are due first.
    async fn wait_until(&mut self, time: Timestamp, previous: Timestamp) -> bool {
        let since = Instant::now();
        loop {
            let Ok(left) = Duration::try_from(time.duration_since(self.now())) else { return true };
            if left.is_zero() {
                return true;
            }
            let is_set_back = previous.duration_since(self.now()) > LATE;
            if is_set_back || self.node.is_stopping() || since.elapsed() >= REWRITE_AFTER {
                return false;
            }
            // A test that skips a month would otherwise stop at every minute of it.
            let most = if self.node.transport.test_clock().is_some() { REWRITE_AFTER } else { SLEEP_MAX };
            self.sleep(left.min(most)).await;
        }
    }

    async fn sleep(&mut self, length: Duration) {
        self.timer = Timer::new(self.node.transport.test_clock(), length, None);
        self.node.wait_for(&self.timer).await;
    }

    /// Sends a tick under an id that follows from its time: the broker and the claim of its run drop repeats.
    async fn send(&self, tick: Tick) -> Result<(), BoxError> {
        let name = self.handler.name;
        let due = Timestamp::try_from(tick.due)?;
        let due =
            uuid::Builder::from_unix_timestamp_millis(due.as_millisecond().try_into()?, &[0; 10]).into_uuid();
        let mut envelope = Envelope::with_id(derived_id(due, &self.node.identity.service, name, 0));
        envelope.source = Some(self.node.identity.node.as_str().into());
        let payload = Payload::Message(Arc::new(tick));
        let (kind, partition) = (MessageKind::Command, PARTITION_UNKEYED);
        let message = Outgoing { name, kind, partition, payload, envelope };
        self.node.transport.enqueue(message, None, Instant::now() + SEND_TIMEOUT).await?;
        Ok(())
    }

    fn now(&self) -> Timestamp {
        self.node.transport.timestamp()
    }

    async fn load(&self) -> Result<VersionedRecord<Option<ScheduleRecord>>, StoreError> {
        let mut stored =
            VersionedRecord::<Option<ScheduleRecord>>::load(&self.node.stores.inbox, self.scope.clone())
                .await?;
        let now = self.now();
        if let Some(record) = stored.value.as_mut().filter(|record| record.until.duration_since(now) > LATE) {
            let (handler, until) = (&*self.handler.title, record.until);
            warn!(handler, %until, "a schedule's record was written by a node whose clock is ahead; continuing with \
                this node's clock");
            record.until = now - LATE; // what has run since does not run again
        }
        Ok(stored)
    }
}

fn is_conflict(error: &BoxError) -> bool {
    error.downcast_ref::<StoreError>().is_some_and(|error| error.kind() == StoreErrorKind::Conflict)
}
