//! The versions of stored records, which keep a node from misreading what a newer release wrote.
//!
//! A record is a map with named fields. Its version is the number in its field `format`, and a record without one has
//! version 1. A release that only adds fields keeps the version. Older releases ignore such fields, and keep them in
//! [`UnknownFields`] when they rewrite the record. Any other change raises the version, and older releases stop with
//! [`NewerFormat`].
mod newer_records;
mod unknown_fields;

use std::{error::Error, fmt, iter};

use serde::Deserialize;

use crate::message::{
    codec::{Codec, Limits},
    envelope::Envelope,
};
pub use newer_records::NewerRecords;
use unknown_fields::AnyValue;
pub use unknown_fields::UnknownFields;

/// The storage format that this release writes. It covers everything that nodes store, on every backend.
pub const STORAGE_FORMAT: u32 = 7;

/// The causes of an error that [`NewerFormat::find`] searches.
const CAUSES_MAX: usize = 16;

/// A kind of stored record, and its newest version that this release reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordFormat {
    kind: &'static str,
    version: u64,
}

impl RecordFormat {
    /// Describes a kind of record. `kind` is a noun for messages, such as `checkpoint`.
    pub const fn new(kind: &'static str, version: u64) -> Self {
        Self { kind, version }
    }

    /// Checks the version of an encoded record. Call it before you decode the record, because a newer one may have any
    /// other fields. Bytes that are no record pass, and fail to decode afterwards.
    ///
    /// # Errors
    /// Returns an error if a newer release wrote the record. `name` identifies the record in it.
    pub fn check(self, name: impl fmt::Display, codec: Codec, record: &[u8]) -> Result<(), NewerFormat> {
        #[derive(Deserialize)]
        struct Head {
            format: AnyValue,
        }
        match codec.decode(record, &Limits::default().payload_bytes_max(usize::MAX)) {
            Ok(Head { format: AnyValue::Unsigned(found) }) => self.check_version(name, found),
            _ => Ok(()),
        }
    }

    /// Like [`check`](Self::check), for a record that keeps its version elsewhere.
    ///
    /// # Errors
    /// Returns an error if `found` is higher than this release reads.
    pub fn check_version(self, name: impl fmt::Display, found: u64) -> Result<(), NewerFormat> {
        if found <= self.version { Ok(()) } else { Err(self.newer(name, Some(found))) }
    }

    /// Returns the error for a record in a form that this release does not know, with its version if it has one.
    pub fn newer(self, name: impl fmt::Display, found: Option<u64>) -> NewerFormat {
        NewerFormat { format: self, name: name.to_string(), found }
    }
}

impl Envelope {
    /// Checks the version of an envelope's text.
    ///
    /// # Errors
    /// Returns an error if a newer release wrote the envelope. Its message must wait for a node of that release.
    pub fn check_format(text: &str) -> Result<(), NewerFormat> {
        let newer = Self::newer_version(text);
        newer.map_or(Ok(()), |(version, id)| Err(RecordFormat::new("message", 1).newer(id, Some(version))))
    }
}

/// A newer release of Convoke wrote a record.
///
/// The operation must stop, and leave the record as it is. Never treat the record as absent or as damaged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewerFormat {
    format: RecordFormat,
    name: String,
    found: Option<u64>,
}

impl NewerFormat {
    /// Looks for this error in an error and its causes.
    pub fn find<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Self> {
        iter::successors(Some(error), |&error| error.source())
            .take(CAUSES_MAX)
            .find_map(|error| error.downcast_ref())
    }
}

impl fmt::Display for NewerFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { format: RecordFormat { kind, version }, name, found } = self;
        write!(f, "a newer release of Convoke wrote the {kind} `{name}` ")?;
        match found {
            Some(found) => write!(f, "in format {found}")?,
            None => f.write_str("in an unknown format")?,
        }
        write!(f, ", and this release reads format {version}; upgrade this program")
    }
}

impl Error for NewerFormat {}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const STEPS: RecordFormat = RecordFormat::new("steps", 1);

    #[test]
    fn only_a_higher_number_in_the_field_format_is_newer() {
        for codec in [Codec::MessagePack, Codec::Json] {
            let check = |record| STEPS.check("a:b", codec, &codec.encode(&record).unwrap());
            for same in
                [json!({}), json!({"format": 1, "more": [1]}), json!({"format": {"answer": 2}}), json!(null)]
            {
                assert_eq!(check(same), Ok(()));
            }
            assert_eq!(
                check(json!({"before": {"format": 1}, "format": 2})).unwrap_err().to_string(),
                "a newer release of Convoke wrote the steps `a:b` in format 2, and this release reads format 1; \
                 upgrade this program"
            );
            assert_eq!(STEPS.check("a:b", codec, b"\xc1{"), Ok(()), "damage is not a newer format");
        }
    }
}
