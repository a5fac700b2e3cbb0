//! The step that waits for an event.
use std::{fmt::Display, pin::pin, time::Duration};

use bytes::Bytes;
use futures_util::future::{join, join_all};
use tokio::time::Instant;
use tracing::debug;
use uuid::Uuid;

use super::{
    awaited::{AwaitedEvents, EventDropped, EventStamp, Waiter},
    continuation::{BROKER_TIMEOUT, NO_EVENT_CAME, TIME_IS_UP},
    run_steps::{EarlierStep, RunningStep, yield_to_siblings},
    steps_record::{ConsumedEvent, StoredStep, Unfinished, wait_name},
};
use crate::{
    backend::{
        format::UnknownFields,
        outbox::StagedRow,
        store::{StoreErrorKind, VersionedRecord},
    },
    base::clock::{millis, unix_ms},
    message::{
        Event, MessageKind,
        codec::{Codec, fingerprint},
        outcome::Fault,
    },
    runtime::{
        context::Context,
        node::NodeInner,
        staging::{StagedDue, StagedItem},
    },
};

/// The longest wait. The workflow's outcome is kept for longer, so that a late wake-up finds it.
const WAIT_MAX: Duration = Duration::from_hours(29 * 24);
/// How often a wait starts over because another writer changed the record of its event.
const CONFLICTS_MAX: u32 = 256;

type AwaitedRecords = Vec<VersionedRecord<AwaitedEvents>>;

/// What a wait waits for.
#[derive(Clone)]
pub(super) struct WaitTarget {
    pub(super) step: String,
    /// The wire names of the event types. There is at least one.
    pub(super) events: Vec<&'static str>,
    pub(super) key: String,
    tenant: Option<String>,
    pub(super) waiter_id: Uuid,
    /// The ID of the delayed command that ends the wait.
    pub(super) timer_id: Uuid,
    /// Set once this attempt has found the wait open and has stored its waiter.
    pub(super) open: Option<OpenWait>,
}

#[derive(Clone, Copy)]
pub(super) struct OpenWait {
    /// The end of the wait, in Unix milliseconds.
    pub(super) until: u64,
    /// True if the timeout has passed, but events from before it may still be unhandled.
    pub(super) is_due: bool,
}

/// How a wait relates to those that older nodes know.
pub(super) enum WaitForm {
    /// The first `cx.wait` for its event and key.
    First,
    /// A later one. Holds the name of the first.
    Repeated(String),
    Any,
}

impl WaitTarget {
    pub(super) fn new(cx: &Context, step: String, events: Vec<&'static str>, key: String) -> Self {
        let (waiter_id, timer_id) = (cx.wait_id(&step, "event"), cx.wait_id(&step, "time"));
        let tenant = cx.tenant_if_any().map(str::to_owned);
        Self { step, events, key, tenant, waiter_id, timer_id, open: None }
    }

    /// The hash that names the wait in headers.
    pub(super) fn hash(&self) -> String {
        format!("{:032x}", fingerprint(&self.step, &[]))
    }

    /// Loads the records in order. The first has the timeout mark, which vouches only for what is read after it.
    async fn load(&self, node: &NodeInner) -> Result<AwaitedRecords, Fault> {
        let mut records = Vec::with_capacity(self.events.len());
        for event in &self.events {
            let record =
                AwaitedEvents::load(node, &node.identity.service, self.tenant.as_deref(), event, &self.key)
                    .await;
            records.push(record.map_err(Fault::new)?);
        }
        Ok(records)
    }

    /// Removes the waiters and the timer of a wait that the workflow no longer needs.
    pub(super) async fn withdraw(&self, node: &NodeInner) {
        let records = self.load(node).await.unwrap_or_default(); // a waiter that stays finds the outcome
        self.leave(node, records, true, None).await;
    }

    /// Removes the waiters and the timer, and notes the event that the wait has `received`.
    async fn leave(
        &self,
        node: &NodeInner,
        mut records: AwaitedRecords,
        has_timer: bool,
        received: Option<Uuid>,
    ) {
        let change = |events: &mut AwaitedEvents| {
            let is_noted = received.is_some_and(|event| events.note_received(event, unix_ms()));
            events.leave(self.waiter_id) || is_noted
        };
        let left = join_all(records.iter_mut().map(|record| record.update(change)));
        let cancelled = async {
            if has_timer
                && let Err(error) =
                    node.transport.cancel(self.timer_id, Instant::now() + BROKER_TIMEOUT).await
            {
                debug!(id = %self.timer_id, %error, "failed to cancel the timeout of a finished wait; it stays stored \
                    until it is due");
            }
        };
        if let Some(error) = join(left, cancelled).await.0.into_iter().find_map(Result::err) {
            debug!(%error, "failed to remove a finished wait from its event's record; it expires later");
        }
    }
}

impl Context {
    /// Waits for the next event with this key, including one that has already arrived.
    ///
    /// Returns `None` if no event arrives within the timeout. The timeout starts when the first attempt
    /// reaches this call. Each call is a new wait with its own timeout, and a workflow receives each event
    /// at most once, so you can wait in a loop.
    ///
    /// Waiting ends the current attempt, so propagate the error with `?`. When the event arrives or the
    /// timeout expires, the handler runs again from the beginning on any node, and its finished steps return
    /// their stored results. In the meantime it holds no task, lease or in-flight slot.
    ///
    /// Only an enqueued command can wait. Register the event type with [`App::awaits`](crate::App::awaits).
    /// To wait for one of several types, use [`wait_any`](Self::wait_any).
    ///
    /// # Errors
    /// Returns the [`Fault`] that ends this attempt, or one that [is a cancellation](Fault::is_cancelled).
    pub async fn wait<E: Event>(&self, key: impl Display, within: Duration) -> Result<Option<E>, Fault> {
        let key = key.to_string();
        let first = wait_name(E::NAME, &key, 1);
        let number = self.steps().trail.lock().number(&first);
        let form = if number == 1 { WaitForm::First } else { WaitForm::Repeated(first) };
        let target = WaitTarget::new(self, wait_name(E::NAME, &key, number), vec![E::NAME], key);
        let event = Box::pin(self.wait_for(&target, &form, within)).await?;
        event.map(|(_, content)| self.decode_event(&content)).transpose()
    }

    /// Returns the wire name and the content of the event, or `None` after the timeout.
    pub(super) async fn wait_for(
        &self,
        target: &WaitTarget,
        form: &WaitForm,
        within: Duration,
    ) -> Result<Option<(String, Bytes)>, Fault> {
        let step = self.begin_step(&target.step, Some(target.clone()))?;
        let wait = RunningWait { step: &step, target, form, within };
        let stored = step.drive(pin!(wait.run())).await;
        let stored = step.end(stored)?;
        if stored.is_cancelled {
            return Err(
                Fault::cancelled(format!("the job was cancelled at `{}`", target.step)).of_step(&target.step)
            );
        }
        let content: Option<Bytes> = stored.decode(&self.node_inner().config.limits)?;
        let event = stored.consumed.map_or_else(|| target.events[0].to_owned(), |event| event.name);
        Ok(content.map(|content| (event, content)))
    }

    pub(super) fn decode_event<E: Event>(&self, content: &Bytes) -> Result<E, Fault> {
        Codec::MessagePack.decode(content, &self.node_inner().config.limits).map_err(Fault::new)
    }

    /// The ID of a message that a wait causes for this reason. It is the same in every attempt.
    pub(super) fn wait_id(&self, step: &str, reason: &str) -> Uuid {
        self.derived_id(&format!("{step} {reason}"), 0)
    }
}

struct RunningWait<'a> {
    step: &'a RunningStep<'a>,
    target: &'a WaitTarget,
    form: &'a WaitForm,
    within: Duration,
}

impl RunningWait<'_> {
    async fn run(&self) -> Result<StoredStep, Fault> {
        yield_to_siblings().await;
        let wait_turn = &self.step.cx.steps().wait_turn;
        let turn = wait_turn.lock().await;
        let first = if let WaitForm::Repeated(first) = self.form { Some(&**first) } else { None };
        let how = match self.step.earlier(first).await? {
            EarlierStep::Finished(stored) => return Ok(stored),
            EarlierStep::Abandoned(how) => how,
            EarlierStep::Nothing => match self.finish_or_enter().await? {
                Some(stored) => return Ok(stored),
                None => Unfinished::Suspended,
            },
        };
        drop(turn);
        // `select!` takes the first branch that returns, so the other waits get their turn first.
        yield_to_siblings().await;
        drop(wait_turn.lock().await);
        Err(self.step.repeat(how).await)
    }

    /// Stores the wait's result if it has one. Otherwise stores its waiter, and returns `None`.
    async fn finish_or_enter(&self) -> Result<Option<StoredStep>, Fault> {
        self.check()?;
        let (cx, target) = (self.step.cx, self.target);
        for _ in 0..CONFLICTS_MAX {
            let mut records = target.load(cx.node_inner()).await?;
            let is_over = cx.header(NO_EVENT_CAME) == Some(&target.hash())
                || records[0].value.waiter(target.waiter_id).is_some_and(|waiter| waiter.is_over);
            let Some(mut stored) = self.result(&mut records, is_over).await? else {
                if self.enter(&mut records).await? {
                    return Ok(None);
                }
                continue;
            };
            if stored.is_cancelled || !matches!(self.form, WaitForm::First) {
                stored.guard();
            }
            self.step.finish(stored.clone()).await?;
            // An older node removes a waiter when it wakes it, and sends the command under the waiter's ID.
            let has_entered = records.iter().any(|record| record.value.waiter(target.waiter_id).is_some())
                || cx.envelope().is_some_and(|envelope| envelope.id() == target.waiter_id);
            let received = stored.consumed.as_ref().map(|event| event.id);
            target.leave(cx.node_inner(), records, has_entered && !is_over, received).await;
            return Ok(Some(stored));
        }
        Err(Fault::away("failed to store a wait: too many other workflows change the record of its event"))
    }

    /// Rejects a wait that nothing could end.
    fn check(&self) -> Result<(), Fault> {
        let (cx, within) = (self.step.cx, self.within);
        let problem = if !cx.is_stored() || cx.kind() != MessageKind::Command {
            format!(
                "only an enqueued command can wait for an event, and `{}` was sent: use `enqueue`",
                cx.name()
            )
        } else if let Some(event) =
            self.target.events.iter().find(|event| !cx.node_inner().awaited.contains(**event))
        {
            format!("the app is not set up to wait for `{event}`: add `.awaits::<..>()` to the app")
        } else if within > WAIT_MAX {
            format!("a handler can wait 29 days at most, not {within:?}")
        } else {
            return Ok(());
        };
        Err(Fault::poison(problem))
    }

    /// The earlier of an event and a cancellation counts, and either goes before the timeout.
    async fn result(&self, records: &mut AwaitedRecords, is_over: bool) -> Result<Option<StoredStep>, Fault> {
        let (cx, target) = (self.step.cx, self.target);
        let mut next = self.next_event(records).await?;
        if next.is_some() && records.len() > 1 {
            // An earlier event of another type may have been stored after its record was read. Events of one key are stored
            // in stream order, so by now it is there.
            *records = target.load(cx.node_inner()).await?;
            next = self.next_event(records).await?;
        }
        // Read after the events, so that a cancellation which preceded one of them is seen.
        let position = next.as_ref().map(|(_, stamp, _)| stamp.position);
        let is_cancelled =
            cx.read_job(|job| position.map_or(job.is_cancelled, |at| job.is_cancelled_before(at))).await?;
        if let Some((event, stamp, content)) = next.filter(|_| !is_cancelled) {
            // The event still counts: two workflows may well wait for the same payment.
            if stamp.was_received_before(cx.id(), unix_ms()) {
                cx.report_reused_event(event);
            }
            let mut stored = StoredStep::new(&target.step, &Some(content))?;
            stored.consumed =
                Some(ConsumedEvent { name: event.to_owned(), key: target.key.clone(), id: stamp.id });
            return Ok(Some(stored));
        }
        let mut stored = StoredStep::new(&target.step, &None::<Bytes>)?;
        stored.is_cancelled = is_cancelled;
        Ok((is_cancelled || is_over).then_some(stored))
    }

    /// The earliest event in the stream that this workflow has not consumed.
    async fn next_event(
        &self,
        records: &AwaitedRecords,
    ) -> Result<Option<(&'static str, EventStamp, Bytes)>, Fault> {
        let (steps, key) = (self.step.cx.lock_steps().await?, &self.target.key);
        let mut found = Vec::new();
        for (event, record) in self.target.events.iter().zip(records) {
            let next = record.value.next(&steps.record.value.consumed(event, key)).map_err(|EventDropped| {
                Fault::poison(format!(
                    "the next `{event}` of `{key}` is no longer stored: only the first event of a key is kept, and the \
                     latest 256 up to 64 KiB. Wait for a key that has fewer events"
                ))
            })?;
            found.extend(next.map(|(stamp, content)| (*event, stamp, content)));
        }
        Ok(found.into_iter().min_by_key(|(_, stamp, _)| stamp.position))
    }

    /// Stores the waiter in each record. Returns `false` if one of them has changed since it was read.
    async fn enter(&self, records: &mut AwaitedRecords) -> Result<bool, Fault> {
        let (cx, target) = (self.step.cx, self.target);
        let now = cx.node_inner().transport.now_ms();
        let earlier = records.iter().find_map(|record| record.value.waiter(target.waiter_id));
        let earlier = earlier.map(|waiter| waiter.until);
        let until = earlier.unwrap_or_else(|| now.saturating_add(millis(self.within)));
        let command =
            StagedItem { message: cx.continuation(target.waiter_id, None)?, due: StagedDue::Enqueued(None) };
        let StagedRow { id, bytes: row } = StagedRow::of(&command).map_err(Fault::new)?;
        let entered = Some((target.hash(), now));
        let waiter = Waiter {
            first_run: cx.id(),
            until,
            id,
            row,
            entered,
            woken_by: None,
            is_over: false,
            unknown: UnknownFields::default(),
        };
        for (event, record) in target.events.iter().zip(records) {
            record.value.enter(waiter.clone(), now, event, &target.key)?;
            match record.save().await {
                Ok(()) => {}
                Err(error) if error.kind() == StoreErrorKind::Conflict => return Ok(false),
                Err(error) => return Err(Fault::new(error)),
            }
        }
        // The clock decides only for a timer that has already been delivered to an attempt which did not get here.
        let is_due =
            cx.header(TIME_IS_UP) == Some(&target.hash()) || earlier.is_some_and(|until| until <= now);
        let open = WaitTarget { open: Some(OpenWait { until, is_due }), ..target.clone() };
        *cx.steps().staged_at_wait.lock() = cx.first_staged();
        cx.steps().trail.lock().change(&target.step, |step| step.wait = Some(open));
        Ok(true)
    }
}
