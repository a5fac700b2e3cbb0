//! Records of claims, forgotten in the order in which they expire.
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use tracing::warn;
use uuid::Uuid;

use crate::backend::store::{ClaimHolder, ClaimKey, ClaimStatus, RoomGauge, StoreError, StoredOutcome};

/// Records that are kept unless told otherwise.
const CLAIMS_MAX: usize = 1_000_000;
/// The time for which a claim without an outcome is kept after its lease: whoever repeats it does so within a day.
pub(super) const ABANDONED_RETENTION: Duration = Duration::from_hours(24);
/// Expired records that a claim forgets at most. It adds one, so they never heap up.
const EXPIRED_PER_CLAIM: usize = 8;
/// Expired records that a look at the store's health counts. With as many there is room.
const EXPIRED_COUNTED: usize = 1000;
/// From so many tenths of the bound on, the store warns.
const NEARLY_FULL_TENTHS: usize = 8;
/// From so many tenths on, the completed claims of groups give way.
const SHORT_TENTHS: usize = 7;
/// Groups keep the bound divided by this in any case, for the events that may still be redelivered.
const SPARED_SHARES: usize = 8;

/// The claims of all keys.
#[derive(Debug)]
pub(super) struct ClaimRecords {
    most: usize,
    by_key: HashMap<Arc<ClaimKey>, ClaimRecord>,
    by_expiry: BTreeMap<(Instant, u64), Arc<ClaimKey>>,
    /// The completed claims of groups, oldest first: the time of each, and its place in `by_expiry`.
    of_groups: VecDeque<(Instant, (Instant, u64))>,
    /// When one of those was last dropped, and its age.
    dropped: Option<(Instant, Duration)>,
    gauge: RoomGauge,
    /// Since it was less than half full.
    warned: bool,
    /// Records besides its own that claims looked at.
    #[cfg(test)]
    pub(super) looked_at: usize,
}

#[derive(Debug)]
pub(super) struct ClaimRecord {
    pub(super) owner: Uuid,
    pub(super) message_id: Uuid,
    pub(super) fingerprint: u128,
    pub(super) fence: u64,
    pub(super) attempt: u32,
    pub(super) lease_until: Instant,
    /// The time for which it is kept after its lease.
    pub(super) remembered: Duration,
    pub(super) done: Option<CompletedClaim>,
    /// Tells it apart from others that expire at the same moment.
    pub(super) number: u64,
}

#[derive(Debug)]
pub(super) struct CompletedClaim {
    pub(super) outcome: StoredOutcome,
    pub(super) kept_until: Instant,
}

impl ClaimRecord {
    pub(super) fn is_held_by(&self, holder: ClaimHolder) -> bool {
        self.done.is_none() && self.owner == holder.owner && self.fence == holder.fence
    }

    /// The place of the claim in the order of expiry.
    pub(super) fn expiry(&self) -> (Instant, u64) {
        let at = self.done.as_ref().map_or(self.lease_until + self.remembered, |done| done.kept_until);
        (at, self.number)
    }
}

impl Default for ClaimRecords {
    fn default() -> Self {
        Self {
            most: CLAIMS_MAX,
            by_key: HashMap::new(),
            by_expiry: BTreeMap::new(),
            of_groups: VecDeque::new(),
            dropped: None,
            gauge: RoomGauge::default(),
            warned: false,
            #[cfg(test)]
            looked_at: 0,
        }
    }
}

impl ClaimRecords {
    /// Changes how many are kept.
    pub(super) fn keep_at_most(&mut self, most: usize) {
        self.most = most.max(1);
    }

    pub(super) fn get(&self, key: &ClaimKey) -> Option<&ClaimRecord> {
        self.by_key.get(key)
    }

    pub(super) fn fingerprint(&self, key: &ClaimKey, now: Instant) -> Option<u128> {
        self.get(key).filter(|record| record.expiry().0 > now).map(|record| record.fingerprint)
    }

    pub(super) fn status(&self, key: &ClaimKey, now: Instant) -> ClaimStatus {
        match self.get(key).filter(|record| record.expiry().0 > now) {
            None => ClaimStatus::Absent,
            Some(ClaimRecord { done: Some(done), .. }) => ClaimStatus::Done(done.outcome.clone()),
            Some(record) => {
                ClaimStatus::unfinished(record.message_id, record.fence, record.lease_until > now)
            }
        }
    }

    /// Changes a record, and with it its place in the order of expiry.
    pub(super) fn update<T>(
        &mut self,
        key: &ClaimKey,
        change: impl FnOnce(&mut ClaimRecord) -> T,
    ) -> Option<T> {
        let record = self.by_key.get_mut(key)?;
        let before = record.expiry();
        let changed = change(record);
        let after = record.expiry();
        if before != after
            && let Some(key) = self.by_expiry.remove(&before)
        {
            self.by_expiry.insert(after, key);
        }
        Some(changed)
    }

    pub(super) fn note_of_group(&mut self, now: Instant, expiry: (Instant, u64)) {
        while self.of_groups.front().is_some_and(|(_, (until, _))| *until <= now) {
            self.of_groups.pop_front();
        }
        self.of_groups.push_back((now, expiry));
    }

    fn drop_oldest_of_group(&mut self) {
        while self.of_groups.len() > self.most.div_ceil(SPARED_SHARES)
            && let Some((completed, expiry)) = self.of_groups.pop_front()
        {
            if let Some(key) = self.by_expiry.remove(&expiry) {
                self.by_key.remove(&key);
                self.dropped = Some((Instant::now(), completed.elapsed()));
                return;
            }
        }
    }

    /// Adds the record of a key that has none, unless the store is full.
    pub(super) fn insert(&mut self, key: &ClaimKey, record: ClaimRecord) -> Result<(), StoreError> {
        if self.count() >= self.most.saturating_mul(SHORT_TENTHS) / 10 {
            self.drop_oldest_of_group();
        }
        if self.count() >= self.most {
            return Err(StoreError::refused(format!("the in-process store is full: {} claims", self.most)));
        }
        let key = Arc::new(key.clone());
        self.by_expiry.insert(record.expiry(), key.clone());
        self.by_key.insert(key, record);
        self.warn_once();
        Ok(())
    }

    /// Forgets this key when its time is over, and some others whose time is.
    pub(super) fn forget_expired(&mut self, key: &ClaimKey, now: Instant) {
        let own = self.by_key.get(key).map(ClaimRecord::expiry);
        if let Some(expiry) = own.filter(|(at, _)| *at <= now) {
            self.by_key.remove(key);
            self.by_expiry.remove(&expiry);
        }
        for _ in 0..EXPIRED_PER_CLAIM {
            let Some(oldest) = self.by_expiry.first_entry() else { return };
            #[cfg(test)]
            {
                self.looked_at += 1;
            }
            if oldest.key().0 > now {
                return;
            }
            self.by_key.remove(&oldest.remove());
        }
    }

    /// What somebody should do before the store is full.
    pub(super) fn warning(&self, now: Instant) -> Option<String> {
        // Those that expired make room, though no claim has come to forget them.
        let expired = self.by_expiry.range(..=(now, u64::MAX)).take(EXPIRED_COUNTED).count();
        let forecast = self.gauge.forecast(self.count() as u64, self.most as u64);
        let level = (expired < EXPIRED_COUNTED && self.is_nearly_full(self.count() - expired)).then(|| {
            format!(
                "{} of {} claims are in use{forecast}; at the limit, idempotent commands are rejected. Raise `claims_max` of the \
                 in-process stores, shorten the `retention`, or use stores on NATS or Redis",
                self.count(),
                self.most,
            )
        });
        let dropped = self.dropped.filter(|(at, _)| now - *at < RoomGauge::DROP_SHOWN_FOR);
        level.or_else(|| dropped.map(|(_, age)| RoomGauge::shorter_window(age) + "; raise `claims_max`"))
    }

    pub(super) fn count(&self) -> usize {
        self.by_key.len()
    }

    fn is_nearly_full(&self, count: usize) -> bool {
        count >= self.most.div_ceil(10) * NEARLY_FULL_TENTHS
    }

    fn warn_once(&mut self) {
        if self.count() < self.most / 2 {
            self.warned = false;
        } else if !self.warned && self.is_nearly_full(self.count()) {
            self.warned = true;
            let (claims, claims_max) = (self.count(), self.most);
            warn!(
                claims,
                claims_max, "the in-process store is nearly full; once full, it rejects idempotent commands"
            );
        }
    }
}
