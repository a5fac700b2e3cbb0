//! The room in the claims bucket: which new claims it admits, and its warning.
//!
//! Each reading grants the node a credit of bytes that it may write before it reads again. The credit is a small part of
//! the room that is left, so many nodes together do not overrun the limit, and a bucket with room is rarely read.

use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use convoke_core::backend::{
    store::{ClaimKey, RoomGauge, StoreError},
    sync,
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use super::{Stores, bucket::BucketUsage};
use crate::base::task::spawn_owned;

/// From this level on, new keys are rejected. The rest is for the outcomes of running handlers.
const FULL_PERCENT: u64 = 95;
/// From this level on, groups wait even if no sweep is making room, because they can be faster than a sweep.
const GROUPS_PERCENT: u64 = 88;
/// A credit is the room that is left, divided by this.
const CREDIT_SHARES: u64 = 64;
/// The credit until the server first says how full the bucket is. Its own limit still applies.
const BLIND_CREDIT: u64 = 256 * 1024;
/// How long a reading counts for health checks, and for claims that it did not admit.
const READING_AGE_MAX: Duration = Duration::from_millis(250);
/// What the server stores with a record, apart from its name and data.
pub(super) const RECORD_OVERHEAD: usize = 120;

#[derive(Debug, Default)]
pub(super) struct ClaimRoom {
    /// Positive only while all claims are admitted.
    credit: AtomicI64,
    /// The verdict of the last reading. It also holds while the next one is slow.
    admits: sync::Mutex<Admits>,
    /// Locked during a reading, so that concurrent claims share it.
    reading: Mutex<RoomReading>,
    pub(super) gauge: RoomGauge,
}

#[derive(Debug, Default)]
struct RoomReading {
    at: Option<Instant>,
    /// The credit of the last reading.
    granted: Option<u64>,
    sweep: Option<AbortOnDropHandle<()>>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admits {
    #[default]
    All,
    /// Groups wait for room.
    Commands,
    Nothing,
}

impl ClaimRoom {
    pub(super) fn has_credit(&self) -> bool {
        self.credit.load(Ordering::Relaxed) > 0
    }

    pub(super) fn spend(&self, bytes: usize) {
        self.credit.fetch_sub(i64::try_from(bytes + RECORD_OVERHEAD).unwrap_or(0), Ordering::Relaxed);
    }
}

impl Stores {
    pub(super) async fn has_room(&self, key: &ClaimKey, deadline: Instant) -> bool {
        let admits = self.admits(deadline).await;
        admits == Admits::All || admits == Admits::Commands && !key.is_of_group()
    }

    /// Waits for records to expire or to be dropped, and leaves time for the write.
    pub(super) async fn wait_for_room(&self, key: &ClaimKey, deadline: Instant) -> Result<(), StoreError> {
        while Instant::now() + 3 * READING_AGE_MAX < deadline {
            sleep(READING_AGE_MAX).await;
            if self.has_room(key, deadline).await {
                return Ok(());
            }
        }
        Err(self.no_room())
    }

    pub(super) fn no_room(&self) -> StoreError {
        let stream = self.inner.claims.stream();
        StoreError::unavailable(format!("{stream} is too full for new keys; raise `stores.claims_bytes_max`"))
    }

    pub(super) async fn admits(&self, deadline: Instant) -> Admits {
        let room = &self.inner.room;
        // Half of the time is left for the call itself, which must not fail for want of a reading.
        let by = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
        let Ok(mut reading) = timeout_at(by, room.reading.lock()).await else { return *room.admits.lock() };
        let before = *room.admits.lock();
        let is_spent = match before {
            Admits::All => !room.has_credit(),
            // Its credit starts at zero, so that no group passes, and commands overdraw it.
            Admits::Commands => Some(room.credit.load(Ordering::Relaxed).unsigned_abs()) >= reading.granted,
            Admits::Nothing => false,
        };
        if is_spent || reading.at.is_none_or(|at| at.elapsed() >= READING_AGE_MAX) {
            let (admits, credit) = match self.inner.claims.usage(by).await {
                Some(usage) => self.judge(usage, &mut reading, by).await,
                // A busy server is no reason to admit more than before.
                None => (before, reading.granted.unwrap_or(BLIND_CREDIT)),
            };
            reading.granted = Some(credit);
            let credit = if admits == Admits::All { credit } else { 0 };
            room.credit.store(i64::try_from(credit).unwrap_or(i64::MAX), Ordering::Relaxed);
            (*room.admits.lock(), reading.at) = (admits, Some(Instant::now()));
        }
        *room.admits.lock()
    }

    /// Updates the warning, starts a sweep if one is due, and returns what is admitted, with the credit.
    async fn judge(&self, usage: BucketUsage, reading: &mut RoomReading, by: Instant) -> (Admits, u64) {
        let (percent, limit) = (usage.percent(), usage.share(FULL_PERCENT));
        let sweep = self.latest_sweep(usage, by).await;
        if let Some(sweep) = sweep.filter(|sweep| sweep.is_due(usage))
            && reading.sweep.as_ref().is_none_or(AbortOnDropHandle::is_finished)
        {
            reading.sweep = Some(spawn_owned(self.clone().sweep(sweep, usage)));
        }
        let (gauge, is_nearly_full) = (&self.inner.room.gauge, percent >= RoomGauge::WARN_PERCENT);
        let (stream, forecast) = (self.inner.claims.stream(), gauge.forecast(usage.bytes, limit));
        let level = is_nearly_full.then(|| format!("{stream} is {percent}% full{forecast}"));
        let window = sweep.and_then(|sweep| sweep.window(usage.now)).map(RoomGauge::shorter_window);
        gauge.report([level, window], "raise `stores.claims_bytes_max`, or shorten `retention`");
        let credit = limit.saturating_sub(usage.bytes).div_ceil(CREDIT_SHARES);
        if usage.bytes >= limit {
            (Admits::Nothing, 0)
        } else if percent >= GROUPS_PERCENT
            || is_nearly_full && sweep.is_some_and(|sweep| sweep.is_making_room(usage.now))
        {
            (Admits::Commands, credit)
        } else {
            (Admits::All, credit)
        }
    }
}
