//! Names in a bucket: letters, digits, `-`, `_`, `/`, `=`, and single dots inside.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use convoke_core::backend::store::{ClaimKey, StoreError};
use uuid::Uuid;

/// The record that pings write to the claims bucket. The name of a claim has a dot.
pub(super) const CLAIMS_PING: &str = "ping";
/// The record of how far old claims of groups were dropped. Another format gets another name.
pub(super) const SWEEP: &str = "sweep-v1";
/// The record that pings write to the inbox bucket. In the name of a checkpoint, hexadecimal digits follow a `=`.
pub(super) const INBOX_PING: &str = "=ping";
/// Longest name. The server reads a subject and what comes with it into 4096 bytes.
const NAME_BYTES_MAX: usize = 2048;
/// Longest idempotency key.
const KEY_BYTES_MAX: usize = 255;
/// Stands before a key that is written as the bytes of a UUID. No other encoded key has this character.
const UUID_MARK: char = '=';

/// The name of a claim. No two claims share a name: the key has no dot once it is encoded, so the last dot ends the
/// scope.
pub(super) fn claim(key: &ClaimKey) -> Result<String, StoreError> {
    if !(1..=KEY_BYTES_MAX).contains(&key.key.len()) || !key.key.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(StoreError::refused("an idempotency key must have 1 to 255 visible ASCII characters"));
    }
    let mut name = escaped(&key.scope, 2 * key.key.len())?;
    name.push('.');
    match canonical_uuid(&key.key) {
        // Most keys are ids of messages. The server hashes, stores and indexes each byte of a name, so they get a short one.
        Some(uuid) => {
            name.push(UUID_MARK);
            URL_SAFE_NO_PAD.encode_string(uuid, &mut name);
        }
        None => URL_SAFE_NO_PAD.encode_string(&key.key, &mut name),
    }
    checked(name)
}

/// Reads a UUID in lower case with hyphens. Other spellings of it are other keys.
fn canonical_uuid(key: &str) -> Option<Uuid> {
    Uuid::try_parse(key).ok().filter(|uuid| uuid.hyphenated().encode_lower(&mut Uuid::encode_buffer()) == key)
}

/// The name of a checkpoint.
pub(super) fn checkpoint(scope: &str) -> Result<String, StoreError> {
    escaped(scope, 0)
}

/// A scope as a name, with room to append to it. What a name cannot have is written as `=` and two hexadecimal digits.
fn escaped(scope: &str, spare_bytes: usize) -> Result<String, StoreError> {
    let mut name = String::with_capacity(scope.len() + spare_bytes);
    let bytes = scope.as_bytes();
    for (at, &byte) in bytes.iter().enumerate() {
        match byte {
            b':' => name.push('/'),
            b'-' | b'_' => name.push(byte.into()),
            // a dot that would leave an empty word is escaped
            b'.' if at > 0 && at + 1 < bytes.len() && bytes[at - 1] != b'.' => name.push('.'),
            _ if byte.is_ascii_alphanumeric() => name.push(byte.into()),
            _ => name.push_str(&format!("={byte:02X}")),
        }
    }
    checked(name)
}

fn checked(name: String) -> Result<String, StoreError> {
    if (1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(name);
    }
    Err(StoreError::refused(format!("a scope and key must have 1 to {NAME_BYTES_MAX} characters in NATS")))
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn name(scope: &str, key: &str) -> String {
        claim(&ClaimKey { scope: scope.into(), key: key.into() }).expect("a name")
    }

    #[test]
    fn names_stay_as_they_are() {
        // what is stored today must be found by every later version
        assert_eq!(name("convoke:orders.place.v1", "k-1"), "convoke/orders.place.v1.ay0x");
        assert_eq!(checkpoint("convoke:orders:n1").expect("a name"), "convoke/orders/n1");
    }

    #[test]
    fn names_are_apart_and_the_server_takes_them() {
        let parts = [
            "a", "A", ".", "..", "a.b", ".a", "a.", "a..b", "a:b", "a/b", "=2E", "a=", "*", ">", "a-b", "a_b",
        ];
        let mut seen = HashSet::new();
        for scope in parts {
            assert!(seen.insert(checkpoint(scope).expect("a name")), "{scope}");
        }
        for scope in parts {
            for key in parts {
                let name = name(scope, key);
                let fits = |c: char| c.is_ascii_alphanumeric() || "-/_=.".contains(c);
                assert!(name.chars().all(fits) && !name.split('.').any(str::is_empty), "{name}");
                assert!(seen.insert(name), "{scope} {key}");
            }
        }
    }

    #[test]
    fn a_uuid_has_a_short_name_and_its_other_spellings_are_other_keys() {
        let uuid = "ffffffff-0000-0000-0000-000000000000";
        assert_eq!(name("s", uuid), "s.=_____wAAAAAAAAAAAAAAAA");
        assert_ne!(name("s", uuid), name("s", &uuid.to_uppercase()));
        assert_ne!(name("s", uuid), name("s", &uuid.replace('-', "")));
        assert_ne!(name("s", "61616161-6161-6161-6161-616161616161"), name("s", &"a".repeat(16)));
    }

    #[test]
    fn names_and_keys_have_a_limit() {
        assert!(claim(&ClaimKey { scope: "s".into(), key: "k".repeat(KEY_BYTES_MAX) }).is_ok());
        for key in [String::new(), "k".repeat(KEY_BYTES_MAX + 1), "a b".into(), "ä".into()] {
            assert!(claim(&ClaimKey { scope: "s".into(), key }).is_err());
        }
        for scope in [String::new(), "s".repeat(NAME_BYTES_MAX + 1)] {
            assert!(checkpoint(&scope).is_err());
        }
    }
}
