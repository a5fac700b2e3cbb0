//! Keeps the record of progress of a group's consumer while a session reads it, and notices a restored store.
//!
//! The record is in the store, and a copy of its serial number is in the bucket of nodes. The copy is written second and read
//! first, so a record that is behind it has lost writes. A save that fails leaves the time of that in the copy. The store may
//! then have lost work that no serial number shows, so the consumer goes back too, and the claims skip what has survived.

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use convoke_core::backend::{
    Shown,
    store::{StoreError, StoreErrorKind},
    transport::{GroupProgress, Position, ProgressRecord, ResumePoint, StreamGap, StreamMark, StreamNotice},
};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};
use uuid::Uuid;

use super::{
    ATTACH_BACKOFF, AttachedConsumer, ConsumerCursor, ConsumerInfo, EventConsumer, SessionEnd,
    UnsettledEvents, info::RESTORED, session,
};
use crate::{
    base::{error::Error, subjects::ConsumerPartitions},
    stores::NodeRecords,
};

/// The interval at which the handlers' results are saved.
const SAVE_EVERY: Duration = Duration::from_secs(2);
/// An idle consumer looks for a restored store less and less often, down to this interval.
const CHECK_EVERY_MAX: Duration = Duration::from_secs(60);
/// An idle consumer's record is saved at this interval, so that it does not expire.
const RENEW_EVERY: Duration = Duration::from_hours(24);
/// The most conflicts in one save. Each means that another member has saved the record of the events without a key.
const CONFLICTS_MAX: u32 = 16;
/// The longest wait for the claims that are being committed, for the last save, and for noting its failure. A handover
/// waits for each.
const CLOSE_MAX: Duration = Duration::from_millis(700);
/// Health lists a consumer that has waited this long for its record.
const LOAD_PATIENCE: Duration = Duration::from_secs(3);
/// How long health shows one failure to load the record. It outlasts the next attempt.
const FAILURE_SHOWN_FOR: Duration = Duration::from_secs(20);

/// Where a consumer has to read again, because the store has lost its later work.
#[derive(Debug)]
pub(super) struct RestoredStore {
    /// The serial number that the record had reached.
    pub(super) serial: u64,
    pub(super) floor: u64,
    /// The wire names that the floor applies to. The group has added the others since.
    pub(super) names: BTreeSet<String>,
    /// False if only a save has failed, and the claims of its events are still there.
    is_reported: bool,
}

/// The content of the copy: the record's serial number, and the time at which the next save first failed.
type SerialCopy = (u64, Option<SystemTime>);

/// Why the record was not saved.
enum Unsaved {
    Restored(RestoredStore),
    /// Another member has found that the stream or the store went back, or the record is gone.
    Replaced,
    Broker(Error),
    Store(StoreError),
}

struct ProgressKeeper<'a> {
    consumer: &'a EventConsumer,
    progress: Arc<GroupProgress>,
    flight: Arc<UnsettledEvents>,
    /// The consumer's name at the server.
    name: String,
    copies: NodeRecords,
    /// The subject of the copy.
    subject: String,
    /// The stream's newest event at the attach.
    newest: Option<StreamMark>,
    /// The serial number, era and time of this session's last save.
    saved: Option<(u64, u64, Instant)>,
    /// True until both the record and its copy are written.
    is_due: bool,
    /// True once the handlers know the record.
    is_loaded: bool,
}

/// Runs a session. If it is a group's, its handlers skip what the record covers, and their results are saved.
pub(super) async fn run_session(
    consumer: &EventConsumer,
    attached: AttachedConsumer,
    cursor: &mut ConsumerCursor,
) -> SessionEnd {
    let part = match consumer.partitions {
        ConsumerPartitions::All => None,
        ConsumerPartitions::Unkeyed => Some(GroupProgress::UNKEYED),
        ConsumerPartitions::Range(_) => consumer.name.split('=').nth(1),
    };
    let Some((part, (progress, consume))) =
        part.and_then(|part| Some((part, consumer.consume.with_progress(part)?)))
    else {
        return session::run(consumer, attached, cursor).await;
    };
    let (epoch, group) = (attached.epoch, consumer.name.split('=').next().unwrap_or_default());
    let bucket = consumer.names.nodes_bucket();
    let mut keeper = ProgressKeeper {
        consumer,
        progress,
        flight: Arc::clone(&cursor.flight),
        name: attached.name.clone(),
        copies: NodeRecords::new(&consumer.server.link, &consumer.server.requests, &bucket),
        subject: format!("$KV.{bucket}.progress.{group}.{part}"),
        newest: cursor.newest.map(|(sequence, stored)| StreamMark::new(Position { epoch, sequence }, stored)),
        saved: None,
        is_due: true,
        is_loaded: false,
    };
    let over = consumer.over.as_ref().unwrap_or(&consumer.server.work.leaving).child_token();
    let label = format!("{group}={part}");
    let opened = over.run_until_cancelled(keeper.open(&label)).await;
    consumer.server.health.unloaded.report(label, String::new(), Shown::For(Duration::ZERO));
    let unsaved = match opened {
        None => return SessionEnd::Left,
        Some(Err(unsaved)) => unsaved,
        Some(Ok(())) => {
            let recorded = EventConsumer { consume, over: Some(over.clone()), ..consumer.clone() };
            let mut reading = pin!(session::run(&recorded, attached, cursor));
            tokio::select! {
                end = &mut reading => {
                    keeper.close().await;
                    return end;
                }
                unsaved = keeper.keep() => {
                    over.cancel();
                    reading.await;
                    unsaved
                }
            }
        }
    };
    SessionEnd::Lost(match unsaved {
        Unsaved::Restored(restored) => {
            if restored.is_reported {
                let gap = StreamGap::CheckpointBehind { from: restored.floor };
                consumer.consume.notice(StreamNotice::Gap(gap));
            }
            cursor.restored = Some(restored);
            "the store may have lost its latest work".into()
        }
        Unsaved::Broker(error) => error.to_string().into(),
        Unsaved::Replaced | Unsaved::Store(_) => "its progress record was replaced".into(),
    })
}

impl ProgressKeeper<'_> {
    /// Waits until the handlers know the record. A store that rejects it leaves the group to its claims.
    async fn open(&mut self, label: &str) -> Result<(), Unsaved> {
        let (mut backoff, began) = (ATTACH_BACKOFF, Instant::now());
        loop {
            match self.save().await {
                Err(Unsaved::Store(error)) if error.kind() == StoreErrorKind::Refused => {
                    warn!(consumer = self.name, %error, "failed to keep a group's progress; its claims are kept longer");
                    return Ok(());
                }
                Err(Unsaved::Store(error)) if !self.is_loaded => {
                    if began.elapsed() >= LOAD_PATIENCE {
                        let (health, why) =
                            (&self.consumer.server.health, format!("failed to load its progress: {error}"));
                        health.unloaded.report(label.to_owned(), why, Shown::For(FAILURE_SHOWN_FOR));
                    }
                    sleep(backoff.next_pause()).await;
                }
                Err(Unsaved::Store(_)) => return Ok(()),
                other => return other,
            }
        }
    }

    /// Saves the record until the consumer has to attach again.
    async fn keep(&mut self) -> Unsaved {
        let (mut worked, mut checked) = (Instant::now(), Instant::now());
        loop {
            sleep(SAVE_EVERY).await;
            self.is_due |= self.progress.has_unsaved();
            if self.is_due {
                worked = Instant::now();
            } else if checked.elapsed() < (checked - worked).min(CHECK_EVERY_MAX) {
                continue;
            }
            self.is_due |= self.saved.is_some_and(|(.., at)| at.elapsed() > RENEW_EVERY);
            let Err(unsaved) = self.save().await else {
                checked = Instant::now();
                continue;
            };
            self.progress.stop_covering();
            match unsaved {
                Unsaved::Restored(_) | Unsaved::Replaced => return unsaved,
                Unsaved::Broker(_) => {}
                Unsaved::Store(_) => drop(self.note_failure().await),
            }
            self.is_due = true;
        }
    }

    /// Saves the last results. If that fails, the next reader goes back and asks their claims.
    async fn close(&mut self) {
        drop(timeout(CLOSE_MAX, self.progress.close()).await);
        self.is_due |= self.progress.has_unsaved();
        if self.is_due
            && self.consumer.server.link.is_connected()
            && matches!(timeout(CLOSE_MAX, self.save()).await, Err(_) | Ok(Err(Unsaved::Store(_))))
        {
            drop(timeout(CLOSE_MAX, self.note_failure()).await);
        }
    }

    /// Notes in the copy that results could not be saved.
    async fn note_failure(&self) -> Result<(), Error> {
        if self.saved.is_some()
            && self.progress.has_unsaved()
            && let (revision, (serial, None)) = self.read_copy().await?
        {
            self.write_copy(revision, (serial, Some(SystemTime::now()))).await?;
        }
        Ok(())
    }

    /// Returns the copy's revision and content. This session's last save counts even if it was not copied.
    async fn read_copy(&self) -> Result<(u64, SerialCopy), Error> {
        let copy = self.copies.latest(&self.subject).await?;
        let copied = copy.as_ref().and_then(|copy| serde_json::from_slice(&copy.content).ok());
        let saved = self.saved.map(|(serial, ..)| (serial, None));
        Ok((copy.map_or(0, |copy| copy.revision), copied.max(saved).unwrap_or_default()))
    }

    async fn write_copy(&self, revision: u64, copy: SerialCopy) -> Result<bool, Error> {
        self.copies.write(&self.subject, revision, serde_json::json!(copy).to_string().into()).await
    }

    async fn save(&mut self) -> Result<(), Unsaved> {
        let mut conflicts = 0..CONFLICTS_MAX;
        loop {
            match self.try_save().await {
                Err(Unsaved::Store(error))
                    if error.kind() == StoreErrorKind::Conflict && conflicts.next().is_some() => {}
                Err(Unsaved::Store(error)) => {
                    debug!(consumer = self.name, %error, "failed to save a group's progress");
                    if let Some(newer) = error.newer_format() {
                        self.consumer.server.health.newer_records.report(newer);
                    }
                    return Err(Unsaved::Store(error));
                }
                other => return other,
            }
        }
    }

    /// Compares the record with its copy, and writes both if that is due.
    async fn try_save(&mut self) -> Result<(), Unsaved> {
        let EventConsumer { names, source, .. } = self.consumer;
        let (revision, (copied, failed)) = self.read_copy().await.map_err(Unsaved::Broker)?;
        let serial = copied + u64::from(failed.is_some());
        let mut record = self.progress.load().await.map_err(Unsaved::Store)?;
        let is_behind = record.serial < serial;
        if !self.is_due && !is_behind {
            return Ok(());
        }
        // This follows the load. A member that has gone back removes this consumer before it saves.
        let info =
            self.consumer.progress(&names.stream(*source), &self.name).await.map_err(Unsaved::Broker)?;
        if is_behind && record.serial > 0 && info.metadata(RESTORED) < Some(serial) {
            let is_old =
                |at: SystemTime| at.elapsed().unwrap_or_default() + SAVE_EVERY > self.progress.retention;
            let is_reported = record.serial < copied || failed.is_some_and(is_old);
            let ProgressRecord { floor, names, .. } = record;
            return Err(Unsaved::Restored(RestoredStore { serial, floor, names, is_reported }));
        }
        match self.saved {
            Some((_, era, _)) if is_behind || era != record.era => return Err(Unsaved::Replaced),
            Some(_) => {}
            None if info.is_retired() => return Err(Unsaved::Replaced),
            None => self.begin(&mut record, &info, is_behind).await.map_err(Unsaved::Broker)?,
        }
        self.settle(&mut record, &info);
        record.serial = record.serial.max(serial) + 1;
        let (serial, era) = (record.serial, record.era);
        self.is_loaded = true;
        self.progress.save(record).await.map_err(Unsaved::Store)?;
        self.saved = Some((serial, era, Instant::now()));
        self.is_due = !self.write_copy(revision, (serial, None)).await.unwrap_or(false);
        Ok(())
    }

    /// Prepares a session's first save. It starts a new era if the record is new, or if the store or the stream went back.
    async fn begin(
        &self,
        record: &mut ProgressRecord,
        info: &ConsumerInfo,
        is_behind: bool,
    ) -> Result<(), Error> {
        let (consumer, mut lost_from) = (self.consumer, None);
        if let Some(newest) = record.newest() {
            let stream = consumer.events().info().await.map_err(|error| consumer.failed(&error))?;
            let lost = consumer
                .events()
                .confirmed_loss(&stream, ResumePoint::new(newest.position, Some(newest)))
                .await;
            lost_from = lost.map_err(|error| consumer.failed(&error))?;
            // An event that has expired is no evidence of a loss.
            if let Some(from) = lost_from.filter(|_| newest.position.sequence >= stream.first_kept()) {
                consumer.consume.notice(StreamNotice::Gap(StreamGap::Rewound { from }));
            }
        } else {
            // The stream was empty at the last save, so nothing shows whether its positions still mean the same events.
            record.forget_from(1);
        }
        if let Some(lost) = lost_from {
            record.forget_from(lost);
        }
        if record.serial == 0 {
            record.floor = info.next_unacknowledged();
            if is_behind && self.progress.is_first_loss() {
                warn!(
                    consumer = self.name,
                    "the store has no record of a group's progress; if it has lost work, run `convoke group rewind`"
                );
            }
        }
        if record.serial == 0 || is_behind || lost_from.is_some() {
            record.era = Uuid::now_v7().as_u64_pair().1;
        }
        Ok(())
    }

    /// Moves the floor. The server's acknowledgement floor suffices for a shared consumer. A range's only reader also knows
    /// which later events are settled, so its record stays small behind an event that is stuck.
    fn settle(&self, record: &mut ProgressRecord, info: &ConsumerInfo) {
        let entered = self.progress.entered();
        record.extend_to(self.newest);
        record.extend_to(entered);
        // An event that was not handled breaks the flight before it leaves it, so that is read last.
        let unsettled = self.flight.sequences();
        let (next, unsettled) = match entered.filter(|_| self.consumer.in_order() && !self.flight.is_broken())
        {
            Some(last) => (last.position.sequence + 1, unsettled),
            None => (info.next_unacknowledged(), Vec::new()),
        };
        if !info.is_retired() {
            self.progress.settle(record, next, &unsettled, info.type_starts(&self.consumer.names));
        }
    }
}
