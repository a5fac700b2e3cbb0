//! The `Idempotency-Key` header of clients that are not written with Convoke.
//!
//! An application header of that name travels as `x-idempotency-key`, and is not a key.
use std::{collections::BTreeSet, sync::Once};

use async_nats::HeaderMap;
use convoke_core::backend::transport::Envelope;

pub(super) const NAME: &str = "Idempotency-Key";

/// Takes the header as the key of a sent or enqueued command, unless its envelope has a key.
///
/// A query has no effect to repeat. An event keeps the ID that its stream gave it, because records of handled events hold that ID.
pub(super) fn read(subject: &str, headers: &HeaderMap, envelope: &mut Envelope) {
    static EVENT_WARNING: Once = Once::new();
    match subject.split('.').nth(1) {
        Some("qry") => {}
        Some("evt") => EVENT_WARNING.call_once(|| {
            tracing::warn!(subject, "`Idempotency-Key` does not deduplicate an event; give it an ID in `Nats-Msg-Id` and the `Convoke` header");
        }),
        _ if envelope.idempotency_key.is_some() => {}
        _ => {
            // Repeated headers are one list, as in HTTP. It is sorted, because the map has no order.
            let named = headers.iter().filter(|(name, _)| NAME.eq_ignore_ascii_case(name.as_ref()));
            let values: BTreeSet<&str> = named.flat_map(|(_, values)| values).map(|value| value.as_str()).collect();
            envelope.set_key_from_header(&Vec::from_iter(values).join(","));
        }
    }
}
