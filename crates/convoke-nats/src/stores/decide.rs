//! What a claim or a change comes to, given what is stored. Nothing here waits or writes.

use std::time::Duration;

use convoke_core::backend::store::{Claim, ClaimHolder, Claimed};
use uuid::Uuid;

use super::record::{StoredClaim, StoredClaimState};

/// By how many nanoseconds a reading of the server's clock may lag behind it.
const READING_LAG_MAX: i64 = 5_000_000_000;

/// The record that is stored under a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FoundClaim {
    /// The latest revision; 0 when there was none.
    pub(super) revision: u64,
    /// The time at which the server stored it, in nanoseconds of its clock.
    pub(super) at: i64,
    /// `None` when there is none, or when it expired or was deleted and that is what the revision says.
    pub(super) record: Option<StoredClaim>,
}

/// The next step of a claim.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClaimStep {
    Answer(Claimed),
    /// Stores this over the revision that was found; then the key is owned.
    Write(StoredClaim),
}

/// The result of a holder's wish to change its record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClaimStanding<'a> {
    /// The holder holds the key.
    Holds(&'a StoredClaim),
    /// The holder held the key last, and ended or released that.
    Ended(StoredClaimState),
    /// Another one has it, or the record is gone.
    Lost,
}

impl FoundClaim {
    pub(super) const NOTHING: Self = Self { revision: 0, at: 0, record: None };

    /// The fence of a record that was found here.
    pub(super) fn fence(&self, record: &StoredClaim) -> u64 {
        if record.fence == 0 { self.revision } else { record.fence }
    }

    /// For how long the lease holds by the server's clock.
    pub(super) fn remaining(&self, now: i64) -> Duration {
        let Some(record) = self.record.as_ref().filter(|record| record.state == StoredClaimState::Running)
        else {
            return Duration::ZERO;
        };
        let held = Duration::from_nanos(u64::try_from(now.saturating_sub(self.at)).unwrap_or(0));
        record.lease().saturating_sub(held)
    }

    /// Returns the record, with its fence, if the server's clock was set back after storing it.
    pub(super) fn stored_in_future(&self, now: i64) -> Option<StoredClaim> {
        let record = self.record.as_ref().filter(|_| self.at.saturating_sub(now) > READING_LAG_MAX)?;
        Some(record.clone().fenced(self.fence(record)))
    }

    /// Returns `true` if the answer to a claim depends on the time.
    pub(super) fn may_be_busy(&self, claim: &Claim) -> bool {
        self.record.as_ref().is_some_and(|record| {
            record.state == StoredClaimState::Running
                && is_same_command(record, claim)
                && record.owner != claim.owner
        })
    }

    /// The next step of a claim, when another's lease holds for `remaining`.
    pub(super) fn claim(&self, claim: &Claim, remaining: Duration) -> ClaimStep {
        let Some(record) = &self.record else {
            return ClaimStep::Write(StoredClaim::running(claim, 0, claim.message_id, 1));
        };
        if !is_same_command(record, claim) {
            return ClaimStep::Answer(Claimed::Mismatch);
        }
        if let Some(outcome) = record.outcome() {
            return ClaimStep::Answer(Claimed::Done(outcome));
        }
        if record.state == StoredClaimState::Running && record.owner == claim.owner {
            // The answer to this owner's first call was lost. The lease counts from what it can see.
            let renewed = record.renewed(record.lease().max(claim.lease));
            return ClaimStep::Write(renewed.fenced(self.fence(record)));
        }
        if !remaining.is_zero() {
            return ClaimStep::Answer(Claimed::Busy { remaining });
        }
        ClaimStep::Write(StoredClaim::running(claim, 0, record.message_id, record.attempt.saturating_add(1)))
    }

    /// The standing of a holder.
    pub(super) fn standing(&self, holder: ClaimHolder) -> ClaimStanding<'_> {
        match &self.record {
            Some(record) if record.owner == holder.owner && self.fence(record) == holder.fence => {
                match record.state {
                    StoredClaimState::Running => ClaimStanding::Holds(record),
                    ended => ClaimStanding::Ended(ended),
                }
            }
            _ => ClaimStanding::Lost,
        }
    }
}

fn is_same_command(record: &StoredClaim, claim: &Claim) -> bool {
    record.fingerprint == claim.fingerprint || record.message_id == claim.message_id
}

/// The answer to the owner of a record that was stored as `revision`.
pub(super) fn owned(record: &StoredClaim, revision: u64) -> Claimed {
    let fence = if record.fence == 0 { revision } else { record.fence };
    let message_id: Uuid = record.message_id;
    Claimed::Owned { fence, message_id, attempt: record.attempt }
}

#[cfg(test)]
mod tests {
    use convoke_core::backend::store::StoredOutcome;

    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn claim(owner: u128) -> Claim {
        Claim {
            owner: Uuid::from_u128(owner),
            message_id: Uuid::from_u128(100 + owner),
            fingerprint: 7,
            lease: Duration::from_secs(10),
        }
    }

    fn found(record: StoredClaim) -> FoundClaim {
        FoundClaim { revision: 5, at: SECOND, record: Some(record) }
    }

    fn running() -> StoredClaim {
        StoredClaim::running(&claim(1), 0, claim(1).message_id, 1)
    }

    #[test]
    fn a_free_key_is_written_also_over_what_is_left_of_an_expired_one() {
        let marker = FoundClaim { revision: 9, ..FoundClaim::NOTHING };
        for nothing in [FoundClaim::NOTHING, marker] {
            assert_eq!(nothing.claim(&claim(1), Duration::ZERO), ClaimStep::Write(running()));
        }
    }

    #[test]
    fn a_lease_ends_by_the_servers_times_alone() {
        let found = found(running());
        assert_eq!(found.remaining(SECOND), Duration::from_secs(10));
        assert_eq!(found.remaining(4 * SECOND), Duration::from_secs(7));
        assert_eq!(found.remaining(11 * SECOND), Duration::ZERO);
        // the server's clock went back: at most the lease is left, never more
        assert_eq!(found.remaining(-SECOND), Duration::from_secs(10));
    }

    #[test]
    fn another_owner_waits_and_then_takes_over_under_the_first_id() {
        let found = found(running());
        let remaining = Duration::from_secs(3);
        assert_eq!(found.claim(&claim(2), remaining), ClaimStep::Answer(Claimed::Busy { remaining }));
        let taken = StoredClaim::running(&claim(2), 0, claim(1).message_id, 2);
        assert_eq!(found.claim(&claim(2), Duration::ZERO), ClaimStep::Write(taken));
    }

    #[test]
    fn the_same_owner_is_told_its_fence_again() {
        let ClaimStep::Write(again) = found(running()).claim(&claim(1), Duration::ZERO) else {
            panic!("not written")
        };
        assert_eq!(again, running().fenced(5));
        let owned = owned(&again, 8);
        assert_eq!(owned, Claimed::Owned { fence: 5, message_id: claim(1).message_id, attempt: 1 });
    }

    #[test]
    fn another_payload_is_a_mismatch_in_every_state() {
        let other = Claim { fingerprint: 8, ..claim(2) };
        let outcome = StoredOutcome { rejected: false, answer: "x".into() };
        for record in [running(), running().released(), running().ended(&outcome)] {
            assert_eq!(found(record).claim(&other, Duration::ZERO), ClaimStep::Answer(Claimed::Mismatch));
        }
    }

    #[test]
    fn only_the_holder_with_the_latest_fence_holds() {
        let holder = ClaimHolder { owner: claim(1).owner, fence: 5 };
        let live = found(running());
        assert_eq!(live.standing(holder), ClaimStanding::Holds(&running()));
        assert_eq!(live.standing(ClaimHolder { fence: 4, ..holder }), ClaimStanding::Lost);
        assert_eq!(live.standing(ClaimHolder { owner: claim(2).owner, ..holder }), ClaimStanding::Lost);
        assert_eq!(FoundClaim { revision: 6, ..FoundClaim::NOTHING }.standing(holder), ClaimStanding::Lost);
        let released = found(running().released());
        assert_eq!(released.standing(holder), ClaimStanding::Ended(StoredClaimState::Released));
    }
}
