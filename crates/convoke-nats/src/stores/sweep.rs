//! Drops the oldest completed claims of groups while the claims bucket is short of room.
//!
//! Any node sweeps for all services. A record that changes moves to the end of the bucket's stream, so a sweep never looks
//! back, and its position is shared. A node may not delete from the bucket, so it replaces each claim with an empty record
//! that expires. Every release reads that as no claim.

use std::time::Duration;

use bytes::Bytes;
use convoke_core::backend::store::{ClaimKey, RoomGauge, StoreError};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::{
    Stores,
    bucket::{BucketEntry, BucketUsage},
    key,
    record::StoredClaim,
    room::RECORD_OVERHEAD,
};

/// The level down to which a sweep drops claims.
const TARGET_PERCENT: u64 = 60;
/// The latest writes are never swept: one for each of this many bytes of the bucket, or about an eighth of it. They cover
/// the events that may still be redelivered, however much room commands take.
const BYTES_PER_SPARED_WRITE: u64 = 512;
/// The pause after any node's sweep, in which the empty records expire.
const PAUSE: Duration = Duration::from_secs(3);
/// How long after a drop more room is expected.
const MAKING_ROOM_FOR: Duration = Duration::from_secs(10);

/// How far the sweeps have come. Times are nanoseconds of the server's clock.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Sweep {
    /// The first revision that no sweep has looked at.
    next: u64,
    /// When claims were last dropped, and when the newest of them had been stored.
    dropped: Option<(i64, i64)>,
    /// The revision and the time of this record.
    #[serde(skip)]
    stored: (u64, i64),
}

impl Sweep {
    pub(super) fn is_due(&self, usage: BucketUsage) -> bool {
        usage.percent() >= RoomGauge::SHORT_PERCENT
            && self.next < first_spared(usage)
            && between(self.stored.1, usage.now) >= PAUSE
    }

    pub(super) fn is_making_room(&self, now: i64) -> bool {
        self.dropped.is_some_and(|(at, _)| between(at, now) < MAKING_ROOM_FOR)
    }

    /// The time for which groups' claims were kept, if some were dropped lately.
    pub(super) fn window(&self, now: i64) -> Option<Duration> {
        let (at, newest) = self.dropped?;
        (between(at, now) < RoomGauge::DROP_SHOWN_FOR).then(|| between(newest, at))
    }
}

impl Stores {
    /// Returns `None` if the bucket is less than half full, or the record cannot be read now.
    pub(super) async fn latest_sweep(&self, usage: BucketUsage, by: Instant) -> Option<Sweep> {
        if usage.percent() < 50 {
            return None;
        }
        let Some(entry) = self.inner.claims.last(key::SWEEP, by).await.ok()? else {
            return Some(Sweep::default());
        };
        let sweep = serde_json::from_slice(&entry.data).unwrap_or_default();
        Some(Sweep { stored: (entry.revision, entry.at), ..sweep })
    }

    pub(super) async fn sweep(self, sweep: Sweep, usage: BucketUsage) {
        if let Err(error) = self.drop_oldest(sweep, usage).await {
            // The warning about the bucket's level follows if this keeps failing.
            tracing::debug!(%error, "failed to drop old claims of groups; retrying");
        }
    }

    async fn drop_oldest(&self, mut sweep: Sweep, usage: BucketUsage) -> Result<(), StoreError> {
        let (claims, end) = (&self.inner.claims, first_spared(usage));
        let mut excess = usage.bytes.saturating_sub(usage.share(TARGET_PERCENT));
        while excess > 0 && sweep.next < end {
            let deadline = self.deadline();
            let mut batch = claims.read_from(sweep.next, deadline).await?;
            batch.retain(|(_, entry)| entry.revision < end);
            sweep.next = batch.last().map_or(end, |(_, entry)| entry.revision + 1);
            batch.retain(|(name, entry)| is_completed_by_group(name, entry));
            // Each write expects the revision that was read, so a claim that has been taken again stays.
            let drops = batch.iter().map(|(name, entry)| {
                claims.put(name, Bytes::new(), entry.revision, Some(Duration::ZERO), deadline)
            });
            try_join_all(drops).await?;
            let freed: usize =
                batch.iter().map(|(name, entry)| name.len() + entry.data.len() + RECORD_OVERHEAD).sum();
            excess = excess.saturating_sub(freed as u64);
            if let Some((_, newest)) = batch.last() {
                sweep.dropped = Some((self.inner.clock.now(claims, deadline).await?, newest.at));
            }
            let record = json!(sweep).to_string().into();
            match claims.put(key::SWEEP, record, sweep.stored.0, None, deadline).await? {
                Some(revision) => sweep.stored.0 = revision,
                None => break, // another node is sweeping
            }
        }
        Ok(())
    }
}

/// A record of a newer release cannot be decoded, and stays.
fn is_completed_by_group(name: &str, entry: &BucketEntry) -> bool {
    ClaimKey { scope: name.replace('/', ":"), key: String::new() }.is_of_group()
        && StoredClaim::decode(name, &entry.data)
            .is_ok_and(|claim| claim.fingerprint == 0 && claim.outcome().is_some())
}

fn first_spared(usage: BucketUsage) -> u64 {
    usage.last_revision.saturating_sub(usage.bytes_max / BYTES_PER_SPARED_WRITE)
}

/// It does not matter which time is later, so that a clock that was set back delays nothing for long.
fn between(one: i64, other: i64) -> Duration {
    Duration::from_nanos(one.abs_diff(other))
}
