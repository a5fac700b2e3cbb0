use std::{borrow::Cow, time::Duration};

use bytes::Bytes;
use convoke_core::{
    backend::{
        format::RecordFormat,
        store::{Claim, StoreError, StoredOutcome},
    },
    codec::Codec,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The form that is written, and the only one that is read.
const VERSION: u8 = 1;
const FORMAT: RecordFormat = RecordFormat::new("claim", VERSION as u64);
/// The first byte of a record: a MessagePack array of nine fields. A newer release may append up to six more.
const NINE_FIELDS: u8 = 0x99;
/// Room for all of a record but its answer.
const HEAD_BYTES_MAX: usize = 96;

/// A claim as it is stored, in MessagePack. To save room, it is an array whose first element is the version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredClaim {
    version: u8,
    pub(super) state: StoredClaimState,
    pub(super) owner: Uuid,
    /// The revision of the claim's own write; 0 in that write, which cannot know it.
    pub(super) fence: u64,
    pub(super) message_id: Uuid,
    pub(super) fingerprint: u128,
    pub(super) attempt: u32,
    /// Counted from the time the server gave this revision.
    lease_ms: u64,
    pub(super) answer: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "u8", try_from = "u8")]
pub(super) enum StoredClaimState {
    Running = 0,
    Released = 1,
    Replied = 2,
    Rejected = 3,
}

impl From<StoredClaimState> for u8 {
    fn from(state: StoredClaimState) -> Self {
        state as Self
    }
}

impl TryFrom<u8> for StoredClaimState {
    type Error = String;

    fn try_from(number: u8) -> Result<Self, String> {
        [Self::Running, Self::Released, Self::Replied, Self::Rejected]
            .into_iter()
            .find(|state| u8::from(*state) == number)
            .ok_or_else(|| format!("{number} is not a valid claim state"))
    }
}

impl StoredClaim {
    /// A run under this claim.
    pub(super) fn running(claim: &Claim, fence: u64, message_id: Uuid, attempt: u32) -> Self {
        Self {
            version: VERSION,
            state: StoredClaimState::Running,
            owner: claim.owner,
            fence,
            message_id,
            fingerprint: claim.fingerprint,
            attempt,
            lease_ms: ms(claim.lease),
            answer: Bytes::new(),
        }
    }
    pub(super) fn renewed(&self, lease: Duration) -> Self {
        Self { lease_ms: ms(lease), ..self.clone() }
    }
    pub(super) fn released(&self) -> Self {
        Self { state: StoredClaimState::Released, lease_ms: 0, ..self.clone() }
    }
    pub(super) fn ended(&self, outcome: &StoredOutcome) -> Self {
        let state = if outcome.rejected { StoredClaimState::Rejected } else { StoredClaimState::Replied };
        Self { state, lease_ms: 0, answer: outcome.answer.clone(), ..self.clone() }
    }

    /// The record with the fence of the claim it goes on with.
    pub(super) fn fenced(self, fence: u64) -> Self {
        Self { fence, ..self }
    }

    pub(super) fn lease(&self) -> Duration {
        Duration::from_millis(self.lease_ms)
    }
    /// The outcome, when there is one.
    pub(super) fn outcome(&self) -> Option<StoredOutcome> {
        let rejected = match self.state {
            StoredClaimState::Running | StoredClaimState::Released => return None,
            StoredClaimState::Replied => false,
            StoredClaimState::Rejected => true,
        };
        Some(StoredOutcome { rejected, answer: self.answer.clone() })
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(HEAD_BYTES_MAX + self.answer.len());
        rmp_serde::encode::write(&mut bytes, self)
            .expect("a record has nothing that MessagePack cannot hold");
        bytes.into()
    }
    pub(super) fn decode(name: &str, bytes: &[u8]) -> Result<Self, StoreError> {
        let mut bytes = Cow::Borrowed(bytes);
        match *bytes {
            [length @ 0x91..=0x9f, version @ 0..=0x7f, ..] => {
                FORMAT.check_version(name, version.into())?;
                if length > NINE_FIELDS {
                    bytes.to_mut()[0] = NINE_FIELDS; // decoding ends before the added fields
                }
            }
            _ => FORMAT.check(name, Codec::MessagePack, &bytes)?,
        }
        let unreadable = |why: String| StoreError::refused(format!("failed to decode a stored claim: {why}"));
        let record: Self = rmp_serde::from_slice(&bytes).map_err(|error| unreadable(error.to_string()))?;
        match record.version {
            VERSION => Ok(record),
            other => Err(unreadable(format!("its format is {other}, but this version reads {VERSION}"))),
        }
    }
}

/// Rounded up, so that a lease is never shorter than it was asked for.
fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> StoredClaim {
        let claim = Claim {
            owner: Uuid::from_u128(1),
            message_id: Uuid::from_u128(2),
            fingerprint: u128::MAX - 1,
            lease: Duration::from_micros(1500),
        };
        StoredClaim::running(&claim, 0, claim.message_id, 1)
    }

    #[test]
    fn a_record_comes_back_in_every_state() {
        let running = record();
        let outcome = |rejected| StoredOutcome { rejected, answer: vec![0, 0xff].into() };
        let all =
            [running.released(), running.ended(&outcome(false)), running.ended(&outcome(true)), running];
        for record in all {
            assert_eq!(StoredClaim::decode("k", &record.encode()).expect("ours"), record);
        }
        assert_eq!(record().lease(), Duration::from_millis(2), "rounded up");
        assert_eq!(record().ended(&outcome(true)).outcome(), Some(outcome(true)));
    }

    #[test]
    fn a_record_is_small() {
        assert!(record().encode().len() < 90, "{}", record().encode().len());
    }

    #[test]
    fn what_we_did_not_write_is_told() {
        let later = StoredClaim { version: 2, ..record() };
        let text = StoredClaim::decode("k", &later.encode()).expect_err("of a later version").to_string();
        assert!(text.contains("wrote the claim `k` in format 2"), "{text}");
        assert!(StoredClaim::decode("k", b"x").is_err());
        let mut odd = record().encode().to_vec();
        odd[2] = 9; // the state
        assert!(
            StoredClaim::decode("k", &odd)
                .expect_err("no state")
                .to_string()
                .contains("9 is not a valid claim state")
        );
    }
}
