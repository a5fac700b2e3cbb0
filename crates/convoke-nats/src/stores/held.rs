use std::{collections::HashMap, time::Duration};

use convoke_core::backend::{
    store::{Claim, ClaimHolder},
    sync::Mutex,
};
use tokio::time::Instant;

use super::decide::{ClaimStanding, ClaimStep, FoundClaim};

/// So many claims of this node are remembered. Completing one beyond that reads it first.
const HELD_MAX: usize = 16 * 1024;
/// The number of released claims that are remembered.
const RELEASED_MAX: usize = 4096;
/// The interval at which those whose run ended without a word are looked for when there is no room.
const SWEEP: Duration = Duration::from_secs(1);

/// The records that this node claimed and last wrote: who completes one needs not read it first.
#[derive(Debug, Default)]
pub(super) struct HeldClaims {
    held: Mutex<ClaimMap>,
}

#[derive(Debug, Default)]
struct ClaimMap {
    claims: HashMap<String, (FoundClaim, Instant)>,
    swept: Option<Instant>,
    released: HashMap<String, FoundClaim>,
}

impl HeldClaims {
    /// Keeps what this node wrote last.
    pub(super) fn keep(&self, name: &str, found: FoundClaim) {
        let Some(lease) = found.record.as_ref().map(super::record::StoredClaim::lease) else { return };
        let now = Instant::now();
        // a lease beyond all time is swept like one of a day
        let until = now.checked_add(lease).unwrap_or(now + Duration::from_secs(86_400));
        let mut map = self.held.lock();
        if map.claims.len() >= HELD_MAX && map.swept.is_none_or(|at| now >= at + SWEEP) {
            map.swept = Some(now);
            map.claims.retain(|_, (_, until)| *until > now);
        }
        if map.claims.len() < HELD_MAX || map.claims.contains_key(name) {
            map.claims.insert(name.to_owned(), (found, until));
        }
    }

    /// Takes what this holder wrote last, if that is remembered.
    pub(super) fn take(&self, name: &str, holder: ClaimHolder) -> Option<FoundClaim> {
        let mut map = self.held.lock();
        let ours = matches!(map.claims.get(name)?.0.standing(holder), ClaimStanding::Holds(_));
        // another run on this node may have taken the key over
        if ours { map.claims.remove(name).map(|(found, _)| found) } else { None }
    }

    /// Keeps a record that this node released, so that its next claim takes one write.
    pub(super) fn keep_released(&self, name: &str, found: FoundClaim) {
        let released = &mut self.held.lock().released;
        if released.len() >= RELEASED_MAX {
            released.clear();
        }
        released.insert(name.to_owned(), found);
    }

    /// Takes a released record if the claim may replace it. It may be outdated, so it can only serve as the expected revision.
    pub(super) fn take_released(&self, name: &str, claim: &Claim) -> Option<FoundClaim> {
        let found = self.held.lock().released.remove(name)?;
        matches!(found.claim(claim, Duration::ZERO), ClaimStep::Write(_)).then_some(found)
    }
}

#[cfg(test)]
mod tests {
    use convoke_core::backend::store::Claim;
    use uuid::Uuid;

    use super::*;
    use crate::stores::record::StoredClaim;

    fn found(lease: Duration) -> FoundClaim {
        let claim = Claim { owner: Uuid::from_u128(1), message_id: Uuid::nil(), fingerprint: 0, lease };
        FoundClaim { revision: 5, at: 0, record: Some(StoredClaim::running(&claim, 0, Uuid::nil(), 1)) }
    }

    #[tokio::test(start_paused = true)]
    async fn what_does_not_fit_is_not_remembered_until_leases_have_ended() {
        let held = HeldClaims::default();
        let holder = ClaimHolder { owner: Uuid::from_u128(1), fence: 5 };
        let (short, long) = (Duration::from_secs(5), Duration::from_secs(50));
        for at in 0..HELD_MAX {
            held.keep(&at.to_string(), found(if at == 0 { long } else { short }));
        }
        held.keep("late", found(long));
        assert_eq!(held.take("late", holder), None);
        tokio::time::advance(short).await;
        held.keep("later", found(long));
        assert_eq!(held.take("later", holder), Some(found(long)));
        assert_eq!(held.take("0", holder), Some(found(long)), "its lease holds");
        assert_eq!(held.take("1", holder), None);
        assert!(held.held.lock().claims.is_empty());
    }

    #[tokio::test]
    async fn another_holder_of_the_key_is_not_served() {
        let held = HeldClaims::default();
        held.keep("k", found(SWEEP));
        let holder = ClaimHolder { owner: Uuid::from_u128(1), fence: 5 };
        assert_eq!(held.take("k", ClaimHolder { fence: 4, ..holder }), None);
        assert_eq!(held.take("k", ClaimHolder { owner: Uuid::nil(), ..holder }), None);
        assert_eq!(held.take("k", holder), Some(found(SWEEP)));
        assert_eq!(held.take("k", holder), None, "it was taken");
    }
}
