//! Encoding of payloads, and decoding of untrusted payloads within [`Limits`].

mod error;
mod fieldless;
mod fingerprint;
mod identity;
mod json;
mod limits;
mod message;
mod msgpack;
mod repair;
mod serializer;
mod shown;

pub use error::{CodecError, CodecErrorKind};
pub use fingerprint::fingerprint;
pub(crate) use fingerprint::{field_fingerprints, unit_fingerprint};
pub use identity::{FINGERPRINT_HEADER, fingerprint_before_defaults};
pub(crate) use identity::{command_fingerprint, equivalent_fingerprints};
pub use limits::Limits;
pub(crate) use message::canonical;
pub use shown::ShownPayload;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::base::text;

/// Room for a typical message, so that encoding it allocates once.
const ENCODED_BYTES_HINT: usize = 256;

/// A payload format.
///
/// Encoding does not check [`Limits`]. The receiver applies its own limits when it decodes.
///
/// ```
/// use convoke_core::codec::{Codec, Limits};
///
/// let codec = Codec::default();
/// let payload = codec.encode(&("apples", 3))?;
/// let back: (String, u32) = codec.decode(&payload, &Limits::default())?;
/// assert_eq!(back, ("apples".to_owned(), 3));
/// # Ok::<(), convoke_core::codec::CodecError>(())
/// ```
#[doc(alias = "serialization")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub enum Codec {
    /// MessagePack with field names, so that you can add fields and read it from other languages.
    ///
    /// A `Vec<u8>` is encoded as an array with one number per byte. Use [`Bytes`] or `serde_bytes` for a
    /// compact encoding.
    #[default]
    MessagePack,
    /// JSON, for people and browsers.
    Json,
}

impl Codec {
    /// Returns the media type of this format.
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::MessagePack => "application/msgpack",
            Self::Json => "application/json",
        }
    }

    /// Returns the codec for a media type, if there is one.
    ///
    /// Case and parameters (`; charset=utf-8`) are ignored. The older MessagePack media types and all `+json`
    /// types are recognized.
    pub fn from_content_type(content_type: &str) -> Option<Self> {
        const MESSAGE_PACK: [&str; 3] =
            ["application/msgpack", "application/x-msgpack", "application/vnd.msgpack"];
        let media_type = content_type.split(';').next().unwrap_or_default().trim();
        if MESSAGE_PACK.iter().any(|name| name.eq_ignore_ascii_case(media_type)) {
            return Some(Self::MessagePack);
        }
        let (_, subtype) = media_type.split_once('/')?;
        let suffix = subtype.rsplit_once('+').map(|(_, suffix)| suffix);
        let json = Self::Json.content_type().eq_ignore_ascii_case(media_type)
            || suffix.is_some_and(|suffix| suffix.eq_ignore_ascii_case("json"));
        json.then_some(Self::Json)
    }

    /// Returns the codec of a payload that has no content type.
    ///
    /// In MessagePack, each byte that JSON can start with is a whole value, so a longer payload cannot be both. A bare number
    /// is never taken for JSON, because `7` is also the MessagePack form of 55.
    #[doc(hidden)]
    #[inline]
    pub fn detect(payload: &[u8]) -> Self {
        let is_json = matches!(payload, [0..=0x7F | 0xEF, _, ..])
            && matches!(
                text::without_bom(payload).trim_ascii(),
                [b'{' | b'[' | b'"', ..] | b"null" | b"true" | b"false"
            );
        if is_json { Self::Json } else { Self::MessagePack }
    }

    /// Encodes a value.
    ///
    /// # Errors
    /// Returns [`CodecErrorKind::Encode`] if the value's `Serialize` implementation fails or the format
    /// cannot represent it. For example, JSON map keys must be strings or numbers.
    pub fn encode<T>(self, value: &T) -> Result<Bytes, CodecError>
    where
        T: Serialize + ?Sized,
    {
        let mut buffer = Vec::with_capacity(ENCODED_BYTES_HINT);
        match self {
            Self::MessagePack => {
                let mut serializer = rmp_serde::Serializer::new(&mut buffer).with_struct_map();
                value.serialize(&mut serializer).map_err(CodecError::encode)?;
            }
            Self::Json => serde_json::to_writer(&mut buffer, value).map_err(CodecError::encode)?,
        }
        Ok(Bytes::from(buffer))
    }

    /// Checks the payload against the limits and decodes it. The value must use the whole payload.
    ///
    /// The check is a single pass without recursion or allocation, and costs a fraction of the decoding. It
    /// runs before `T` sees any data, because the parsers' own guards do not cover every type. Without it, a
    /// crafted MessagePack payload of 120 KB could overflow the stack and abort the process.
    ///
    /// A unit struct ignores any fields in the payload, and a struct reads a unit's payload as if it had no
    /// fields. In MessagePack, addresses and UUIDs are also accepted where `T` expects their string form, as
    /// it does inside tagged, untagged and flattened types. JSON must be UTF-8, and may start with a byte order
    /// mark.
    ///
    /// # Errors
    /// Returns any [`CodecErrorKind`] except [`Encode`](CodecErrorKind::Encode). The payload is not a valid
    /// `T`, so retrying cannot help.
    pub fn decode<'de, T>(self, payload: &'de [u8], limits: &Limits) -> Result<T, CodecError>
    where
        T: Deserialize<'de>,
    {
        let payload = if self == Self::Json { text::without_bom(payload) } else { payload };
        self.decode_as_written(payload, limits).or_else(|error| self.decode_leniently(payload, limits, error))
    }

    #[cold]
    fn decode_leniently<'de, T: Deserialize<'de>>(
        self,
        payload: &[u8],
        limits: &Limits,
        error: CodecError,
    ) -> Result<T, CodecError> {
        if self == Self::Json
            && error.kind() != CodecErrorKind::TooLarge
            && let Some(encoding) = text::wide_encoding(payload)
        {
            return Err(CodecError::wide_encoding(encoding));
        }
        if self == Self::MessagePack
            && error.kind() == CodecErrorKind::Trailing
            && matches!(payload, [b' '..=b'~', ..])
        {
            return Err(CodecError::text());
        }
        if error.kind() != CodecErrorKind::Malformed {
            return Err(error);
        }
        let repaired = || (self == Self::MessagePack).then(|| repair::decode(payload, limits)).flatten();
        fieldless::decode(self, payload).or_else(repaired).ok_or(error)
    }

    #[inline]
    fn decode_as_written<'de, T>(self, payload: &'de [u8], limits: &Limits) -> Result<T, CodecError>
    where
        T: Deserialize<'de>,
    {
        match self {
            Self::MessagePack => Self::decode_record(payload, limits),
            Self::Json => {
                self.check(payload, limits)?;
                serde_json::from_slice(payload).map_err(CodecError::from_json)
            }
        }
    }

    /// Decodes MessagePack exactly as it was written. Use it for Convoke's own records, because [`decode`](Self::decode)
    /// compiles four decoders for each type.
    #[inline]
    pub(crate) fn decode_record<'de, T>(payload: &'de [u8], limits: &Limits) -> Result<T, CodecError>
    where
        T: Deserialize<'de>,
    {
        Self::MessagePack.check(payload, limits)?;
        rmp_serde::from_slice(payload).map_err(CodecError::from_msgpack)
    }

    #[inline]
    fn check(self, payload: &[u8], limits: &Limits) -> Result<(), CodecError> {
        if payload.len() > limits.payload_bytes_max {
            return Err(CodecError::too_large(payload.len(), limits.payload_bytes_max));
        }
        match self {
            Self::MessagePack => msgpack::check(payload, limits),
            Self::Json => json::check(payload, limits),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Codec, Limits};

    #[track_caller]
    fn check(content_type: &str, expected: Option<Codec>) {
        assert_eq!(Codec::from_content_type(content_type), expected, "{content_type:?}");
    }

    #[test]
    fn each_codec_recognises_its_own_content_type() {
        for codec in [Codec::MessagePack, Codec::Json] {
            check(codec.content_type(), Some(codec));
        }
    }

    #[test]
    fn case_spaces_and_parameters_do_not_matter() {
        check("Application/JSON ; charset=utf-8", Some(Codec::Json));
        check(" application/MSGPACK;v=1", Some(Codec::MessagePack));
    }

    #[test]
    fn other_names_of_the_two_formats_are_understood() {
        check("application/x-msgpack", Some(Codec::MessagePack));
        check("application/vnd.msgpack", Some(Codec::MessagePack));
        check("application/problem+json", Some(Codec::Json));
        check("application/vnd.orders.v1+JSON", Some(Codec::Json));
    }

    #[test]
    fn json_may_have_a_byte_order_mark_and_other_encodings_are_named() {
        let decode = |bytes: &[u8]| Codec::Json.decode::<Vec<String>>(bytes, &Limits::default());
        assert_eq!(decode("\u{feff}[\"a\"]".as_bytes()).expect("it is JSON"), ["a"]);
        for text in ["[\"a\"]", "\u{feff}[\"a\"]"] {
            for unit in [u16::to_le_bytes, u16::to_be_bytes] {
                let error = decode(&text.encode_utf16().flat_map(unit).collect::<Vec<_>>())
                    .expect_err("it is UTF-16");
                assert_eq!(error.to_string(), "malformed JSON: the payload is UTF-16; send it as UTF-8");
            }
        }
    }

    #[test]
    fn json_is_detected_only_where_it_cannot_be_message_pack() {
        for json in
            ["{}", "[1]", "\"a\"", " \r\n\t{\"a\": 1}", "\u{feff}{}", "null\n", "true", "false", "{\"cut"]
        {
            assert_eq!(Codec::detect(json.as_bytes()), Codec::Json, "{json:?}");
        }
        for byte in 0..=u8::MAX {
            assert_eq!(Codec::detect(&[byte]), Codec::MessagePack, "{byte}");
        }
        for other in [&b""[..], b"17", b"nothing", b"\x81\xa1{\x01", b"\xa2{}"] {
            assert_eq!(Codec::detect(other), Codec::MessagePack, "{other:?}");
        }
    }

    #[test]
    fn text_that_is_read_as_message_pack_names_the_missing_content_type() {
        let error = Codec::MessagePack.decode::<u32>(b"17", &Limits::default()).expect_err("it is text");
        assert!(error.to_string().contains("`content-type: application/json`"), "{error}");
    }

    #[test]
    fn anything_else_has_no_codec() {
        for other in
            ["", ";", "json", "+json", "text/plain", "application/jsonp", "application/json+xml", "ä/ö+jsön"]
        {
            check(other, None);
        }
    }
}
