//! Recovers the ordering key of a parked message.
//!
//! Format 1 stores only a hash of the handler and the key, and format 2 needs a hash of each. A derived key is the text
//! of one of the message's fields, so each value in the payload is tried against the old hash.
use std::fmt;

use convoke_core::codec::{Codec, fingerprint};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use uuid::Uuid;

/// Values that are nested deeper are not tried.
const DEPTH_MAX: usize = 128;

/// The hashes of a handler and a key, as they appear in subjects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyHashes {
    pub(super) old: String,
    pub(super) key: String,
    pub(super) handler: String,
}

/// Tries the `given` keys and each value in the payload, and returns those whose old hash is wanted.
pub(super) fn recover(
    handler: &str,
    (codec, payload): (Codec, &[u8]),
    given: &[String],
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<KeyHashes> {
    let hash = |name: &str, text: &str| format!("{:032x}", fingerprint(name, text.as_bytes()));
    let mut found = Vec::new();
    let mut try_key = |key: &str| {
        let old = hash(handler, key);
        if is_wanted(&old) && !found.iter().any(|known: &KeyHashes| known.old == old) {
            found.push(KeyHashes { old, key: hash("key", key), handler: hash("handler", handler) });
        }
    };
    given.iter().for_each(|key| try_key(key));
    // If the payload cannot be decoded, the values before the error have been tried.
    if codec == Codec::Json {
        let _ = Values(&mut try_key).deserialize(&mut serde_json::Deserializer::from_slice(payload));
    } else {
        let mut decoder = rmp_serde::Deserializer::from_read_ref(payload);
        decoder.set_max_depth(DEPTH_MAX);
        let _ = Values(&mut try_key).deserialize(&mut decoder);
    }
    found
}

/// Passes the text of each value in a payload to a function.
struct Values<'a>(&'a mut dyn FnMut(&str));

impl Values<'_> {
    fn text<E>(self, value: impl fmt::Display) -> Result<(), E> {
        (self.0)(&value.to_string());
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Values<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Values<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }
    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }
    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.text(value)
    }
    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.text(value)
    }
    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.text(value)
    }
    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.text(value)
    }
    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        self.text(value)
    }
    /// MessagePack stores UUIDs and 128-bit numbers as 16 bytes.
    fn visit_bytes<E: Error>(self, value: &[u8]) -> Result<(), E> {
        let Ok(id) = Uuid::from_slice(value) else { return Ok(()) };
        (self.0)(&id.as_u128().to_string());
        self.text(id)
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(Values(&mut *self.0))?.is_some() {}
        Ok(())
    }
    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while entries.next_key_seed(Values(&mut *self.0))?.is_some() {
            entries.next_value_seed(Values(&mut *self.0))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde::Serialize;

    use super::*;

    #[derive(Serialize)]
    struct Shipped {
        note: Option<String>,
        lines: Vec<(String, i32)>,
        order: Uuid,
    }

    #[test]
    fn a_key_is_found_in_any_field_of_either_codec_or_among_the_given_ones() {
        let event = Shipped { note: None, lines: vec![("tea".into(), -7)], order: Uuid::now_v7() };
        for codec in [Codec::MessagePack, Codec::Json] {
            let payload = codec.encode(&event).expect("it encodes");
            let found = |key: &str, given: &[String]| {
                let old = format!("{:032x}", fingerprint("ship", key.as_bytes()));
                recover("ship", (codec, &payload), given, |hash| hash == old).len()
            };
            for key in ["tea", "-7", &event.order.to_string()] {
                assert_eq!(found(key, &[]), 1, "{key} in {codec:?}");
            }
            assert_eq!((found("order-7", &[]), found("order-7", &["order-7".into()])), (0, 1));
        }
    }
}
