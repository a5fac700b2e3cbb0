//! Who sent a command, as a part of its fingerprint. A store keeps the first attempt's, so each retry is compared with that.
use std::sync::{
    LazyLock,
    atomic::{AtomicU64, Ordering},
};

use tracing::warn;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::{
    backend::store::ClaimKey,
    base::log_limit::LogLimit,
    message::{caller::Caller, envelope::Envelope},
    runtime::node::NodeInner,
};

/// The most subsets of a caller's roles that are compared with the first attempt's. Those that leave out the fewest come first.
const ROLE_SETS_MAX: usize = 8192;
/// The number of recent keys whose headers a node without the edition remembers.
const RECENT_KEYS: usize = 16_384;

static OTHER_HEADERS: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// What an app says about its callers.
#[derive(Debug, Default)]
pub(crate) struct CallerRules {
    /// The names of the headers that a retry may change, in lower case.
    pub(crate) incidental: Vec<String>,
    pub(crate) row_security: bool,
    /// In each place, half of a key's hash and half of its headers' hash.
    recent_keys: std::sync::OnceLock<Box<[AtomicU64]>>,
}

/// Hashes of a command's headers, caller and roles. Stores hold them, so the formulas must never change.
#[derive(Default)]
pub(crate) struct RequestMark {
    /// The caller and the headers, in the upper 96 bits. It is 0 if there are none.
    sender: u128,
    roles: Vec<u32>,
}

impl RequestMark {
    /// Returns the fingerprint with this mark.
    pub(crate) fn on(&self, fingerprint: u128) -> u128 {
        fingerprint ^ self.sender ^ u128::from(self.roles.iter().fold(0, |all, role| all ^ role))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sender == 0
    }

    /// Returns the hash of the first attempt's roles, if `stored` is this sender's mark on this fingerprint.
    pub(crate) fn first_roles(&self, fingerprint: u128, stored: u128) -> Option<u32> {
        u32::try_from(stored ^ fingerprint ^ self.sender).ok().filter(|_| !self.is_empty())
    }

    /// Returns `true` if the caller still has each role of the set with this hash.
    pub(crate) fn has_roles(&self, first: u32) -> bool {
        // Each set has the index from which further roles can be left out, so that no set is built twice.
        let (mut sets, mut next) = (vec![(self.roles.iter().fold(0, |all, role| all ^ role), 0)], 0);
        while let Some(&(set, from)) = sets.get(next).filter(|_| sets.len() < ROLE_SETS_MAX) {
            sets.extend(self.roles.iter().enumerate().skip(from).map(|(at, role)| (set ^ role, at + 1)));
            next += 1;
        }
        sets.iter().any(|(set, _)| *set == first)
    }
}

impl NodeInner {
    /// Returns the mark of a command. A key that a handler chose is shared by all who cause it, so that has none.
    pub(crate) fn request_mark(&self, envelope: &Envelope) -> RequestMark {
        if !has_outside_key(envelope) || envelope.headers.is_empty() {
            return RequestMark::default();
        }
        let caller = envelope.caller().ok().flatten();
        let headers = if self.config.edition.is_2027() { self.headers_hash(envelope) } else { 0 };
        let id = caller.as_ref().map_or(0, |caller| xxh3_128(caller.own_key("k".to_owned()).as_bytes()));
        let roles = caller.iter().flat_map(Caller::roles);
        let mut roles: Vec<_> = roles.map(|role| half(xxh3_64(role.as_bytes()))).collect();
        roles.sort_unstable();
        roles.dedup();
        RequestMark { sender: (headers ^ id) << u32::BITS, roles }
    }

    /// Without the edition, warns if this node has seen the key with other headers. `is_first`: no attempt had the key before.
    pub(crate) fn compare_headers(&self, key: &ClaimKey, envelope: &Envelope, is_first: bool) {
        if self.config.edition.is_2027() || !has_outside_key(envelope) {
            return;
        }
        let (recent, headers) = (&self.caller_rules.recent_keys, self.headers_hash(envelope));
        if headers == 0 && recent.get().is_none() {
            return;
        }
        let recent = recent.get_or_init(|| (0..RECENT_KEYS).map(|_| AtomicU64::new(0)).collect());
        let hash = xxh3_64([&*key.scope, &*key.key].join(" ").as_bytes());
        let place = &recent[half(hash) as usize % RECENT_KEYS];
        let seen = hash >> u32::BITS << u32::BITS | u64::from(half(xxh3_64(&headers.to_be_bytes())));
        let first =
            if is_first { place.swap(seen, Ordering::Relaxed) } else { place.load(Ordering::Relaxed) };
        if !is_first
            && first != seen
            && first >> u32::BITS == seen >> u32::BITS
            && let Some(requests) = OTHER_HEADERS.count()
        {
            warn!(
                scope = key.scope,
                requests,
                "a request got the stored reply of one with other headers; if a header names the user, use a `Caller` or \
                 edition 2027, and otherwise mark it with `App::incidental`"
            );
        }
    }

    /// The tenant is a part of the key, and Convoke's own headers change from copy to copy.
    fn headers_hash(&self, envelope: &Envelope) -> u128 {
        let is_compared = |name: &str| {
            !name.starts_with("convoke-")
                && !name.starts_with("convoke.")
                && self.tenant_header.as_deref() != Some(name)
                && !self.caller_rules.incidental.iter().any(|incidental| incidental == name)
        };
        let compared = envelope.headers.iter().filter(|(name, _)| is_compared(name));
        compared.fold(0, |all, (name, value)| all ^ xxh3_128([name, value].join(" ").as_bytes()))
    }
}

fn has_outside_key(envelope: &Envelope) -> bool {
    envelope.idempotency_key.is_some() && envelope.causation.is_none()
}

#[expect(clippy::cast_possible_truncation, reason = "half of a hash is a hash")]
fn half(hash: u64) -> u32 {
    hash as u32
}
