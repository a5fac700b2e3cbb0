use super::{
    limits::{KEY_BYTES_MAX, SCOPE_BYTES_MAX, VALUE_BYTES_MAX},
    machine::KvRefusal,
};
use crate::{Error, ErrorKind};

/// The sentence for a refusal.
pub(super) fn refused(refusal: KvRefusal) -> Error {
    match refusal {
        KvRefusal::Unreadable => {
            Error::refused("the cluster cannot decode this command: its nodes run different versions")
        }
        KvRefusal::NoKey => Error::refused("a key must not be empty"),
        KvRefusal::Key { bytes } => too_large("key", bytes, KEY_BYTES_MAX),
        KvRefusal::Value { bytes } => too_large("value", bytes, VALUE_BYTES_MAX),
        KvRefusal::Scope { bytes } => too_large("fencing token name", bytes, SCOPE_BYTES_MAX),
        KvRefusal::Ttl => Error::refused("a TTL must be greater than zero"),
        KvRefusal::Full => Error::full("the key-value store is full; delete some keys first"),
    }
}

fn too_large(what: &str, bytes: u64, max: usize) -> Error {
    let kind = ErrorKind::TooLarge { bytes, bytes_max: max as u64 };
    Error::new(kind, format!("the {what} has {bytes} bytes, and the limit is {max}"))
}
