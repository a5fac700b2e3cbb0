//! Ties a service's store to its broker.
//!
//! The store and the broker each keep a record with their own ID and the ID of the other. A node that finds another
//! pairing relays nothing from the outbox and claims no key. See "A store belongs to one broker" in the manual.
mod record;
mod sides;

use std::{fmt, sync::Arc};

#[doc(inline)]
pub use super::scopes::SCOPE_SUFFIX;
use crate::{
    backend::{
        store::InboxStore,
        stores::Stores,
        transport::{NodeIdentity, Transport},
    },
    config::{is_name, profile::Profile},
    message::{
        codec::{Codec, Limits},
        start_error::Error,
    },
};
pub(crate) use sides::{ANSWER_WAIT, CHECK_EVERY, Pair, PairingChange, PairingSides, Unpaired};

/// A broker's side of one service's pairing, which [`Transport::pairing`] returns.
pub struct BrokerPairing {
    records: Arc<dyn InboxStore>,
    profile: Profile,
}

impl BrokerPairing {
    /// `records` holds one record, next to the broker's messages, so that a backup of the broker includes it. Under a
    /// profile above [`Profile::Fast`], only [`adopt`] changes a pairing.
    pub fn new(records: impl InboxStore, profile: Profile) -> Self {
        Self { records: Arc::new(records), profile }
    }
}

impl fmt::Debug for BrokerPairing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerPairing").field("profile", &self.profile).finish_non_exhaustive()
    }
}

/// Returns whether a store's pairing record names a broker, or `None` if it names no partner or cannot be read.
#[doc(hidden)]
pub fn has_broker(record: &[u8]) -> Option<bool> {
    let record: record::PairingRecord = Codec::decode_record(record, &Limits::default()).ok()?;
    record.partner.map(|partner| !partner.is_nil())
}

/// Pairs a service's store with a broker, as `convoke store adopt` does. Returns a description of the pairing that it
/// has replaced, if any.
///
/// The transport does not need to be open. For a service without a broker, pass an `InProcess` bus.
///
/// # Errors
/// Returns an error if neither side knows the service, if a node of another pairing is running, or if the store or the broker fails.
pub async fn adopt(
    namespace: &str,
    service: &str,
    stores: &Stores,
    transport: &dyn Transport,
) -> Result<Option<String>, Error> {
    let failed = |cause: &dyn fmt::Display| Error::start(format!("failed to adopt the store: {cause}"));
    if !is_name(namespace) || !is_name(service) {
        return Err(failed(&"a namespace and a service name have 1 to 64 letters, digits, `-` and `_`"));
    }
    let identity =
        NodeIdentity { namespace: namespace.into(), service: service.into(), node: "adopt".into() };
    let mut sides = PairingSides::new(&identity, stores, transport, true)
        .ok_or_else(|| failed(&"the transport keeps no pairing for this service"))?;
    if sides.is_unknown().await {
        return Err(failed(&format_args!(
            "no node of `{service}` has used this store or this broker; check the name"
        )));
    }
    sides.is_adopting = true;
    match sides.settle(None, drop).await {
        Ok((_, replaced)) => Ok(replaced.map(|change| change.text)),
        Err(Unpaired::Failed(error)) => Err(failed(&error)),
        Err(Unpaired::Rejected(PairingChange { text, .. })) => Err(Error::start(text)),
    }
}
