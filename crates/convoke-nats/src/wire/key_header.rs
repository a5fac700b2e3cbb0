//! The `Idempotency-Key` header of clients that are not written with Convoke.
//!
//! An application header of that name travels as `x-idempotency-key`, and is not a key.
use std::sync::Once;

use async_nats::HeaderMap;
use convoke_core::backend::transport::Envelope;

pub(super) const NAME: &str = "Idempotency-Key";

/// Takes the header as the key of a sent or enqueued command.
///
/// A query has no effect to repeat. An event keeps the ID that its stream gave it, because records of handled events hold that ID.
pub(super) fn read(subject: &str, headers: &HeaderMap, envelope: &mut Envelope) -> Result<(), String> {
    static EVENT_WARNING: Once = Once::new();
    match subject.split('.').nth(1) {
        Some("qry") => {}
        Some("evt") => EVENT_WARNING.call_once(|| {
            tracing::warn!(subject, "`Idempotency-Key` does not deduplicate an event; give it an ID in `Nats-Msg-Id` and the `Convoke` header");
        }),
        _ => set_key(headers, envelope).map_err(|problem| format!("header {NAME}: {problem}"))?,
    }
    Ok(())
}

fn set_key(headers: &HeaderMap, envelope: &mut Envelope) -> Result<(), &'static str> {
    let named = headers.iter().filter(|(name, _)| NAME.eq_ignore_ascii_case(name.as_ref()));
    let mut values = named.flat_map(|(_, values)| values);
    let (Some(value), None) = (values.next(), values.next()) else {
        return Err("the header appears more than once");
    };
    let key = Envelope::key_in_header(value.as_str())?;
    if envelope.idempotency_key.as_deref().is_some_and(|other| other != key) {
        return Err("the `Convoke` header has another key; send only one of them");
    }
    (envelope.idempotency_key, envelope.has_key_header) = (Some(key.into()), true);
    Ok(())
}
