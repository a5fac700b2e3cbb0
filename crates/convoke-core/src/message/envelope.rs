use std::{
    fmt::{self, Write as _},
    sync::{Arc, OnceLock},
    time::Duration,
};

use crate::{
    base::clock::{millis, unix_ms},
    message::caller::CALLER_HEADER,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use uuid::Uuid;

/// The metadata that accompanies a message's payload.
#[derive(Clone, Default)]
pub struct Envelope {
    id: OnceLock<Uuid>, // made on first use: a local call that never asks pays nothing
    /// The ID of the first message in the chain, or `None` if this is the first.
    pub correlation: Option<Uuid>,
    /// The ID of the message whose handler created this one.
    pub causation: Option<Uuid>,
    /// The wire name of the message whose handler staged this one. Release 0.1.2 neither sets it nor passes it on.
    pub cause_name: Option<Box<str>>,
    /// The caller's deadline, or `None` if no caller is waiting.
    pub expiry: Option<Expiry>,
    /// The idempotency key of a command or event.
    pub idempotency_key: Option<Box<str>>,
    /// True if a client sent `Idempotency-Key`, which may have been empty. It is not transmitted.
    #[doc(hidden)]
    pub has_key_header: bool,
    /// The node that created the message.
    pub source: Option<Arc<str>>, // shared: each handler has the envelope
    /// The W3C trace context, if the trace is sampled.
    pub traceparent: Option<Box<str>>,
    /// The W3C `tracestate` that accompanies `traceparent`.
    pub tracestate: Option<Box<str>>,
    /// True if a node decided not to sample this trace. If it is `false` and there is no `traceparent`, no
    /// decision has been made yet.
    pub unsampled: bool,
    /// The headers that the sender added.
    pub headers: Headers,
}

/// The start of the part of the text form that holds [`Envelope::cause_name`].
const CAUSE_PART: &str = "cause=";

/// Room for the compact form of most envelopes; a longer one allocates again.
const TEXT_CAPACITY: usize = 192;

/// A deadline in its wire form.
///
/// The receiver counts `remaining` from the message's arrival, on its own clock. It uses the wall-clock time
/// only to drop messages that were delayed in a buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// Time left when the message was sent.
    pub remaining: Duration,
    /// The expiry as wall-clock time, in milliseconds since 1970.
    pub at_unix_ms: u64,
}

impl Expiry {
    /// The maximum clock skew between nodes. With more skew, a fresh message may be treated as expired.
    pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(30);

    /// A deadline `remaining` from now.
    pub fn after(remaining: Duration) -> Self {
        Self { remaining, at_unix_ms: unix_ms().saturating_add(millis(remaining)) }
    }

    /// Returns `true` if the deadline passed longer ago than the allowed clock skew, which means that the
    /// message was delayed in a buffer.
    pub fn is_stale(&self) -> bool {
        self.is_stale_at(unix_ms())
    }

    pub(crate) fn is_stale_at(&self, unix_ms: u64) -> bool {
        unix_ms > self.at_unix_ms.saturating_add(millis(Self::CLOCK_SKEW_MAX))
    }
}

/// An error from parsing an [`Envelope`] header.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
pub struct EnvelopeError(EnvelopeProblem);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum EnvelopeProblem {
    #[error("malformed envelope: {0}")]
    Malformed(&'static str),
    #[error("a newer release of Convoke wrote the envelope in format {0}, and this release reads format 1")]
    Newer(u64),
}

fn malformed(problem: &'static str) -> EnvelopeError {
    EnvelopeError(EnvelopeProblem::Malformed(problem))
}

impl Envelope {
    /// The maximum length of the text form. It is twice the size of a key, a source and three IDs.
    pub const TEXT_BYTES_MAX: usize = 1024;
    /// The maximum length of an idempotency key.
    pub const KEY_BYTES_MAX: usize = 255;

    /// An envelope with this id.
    pub fn with_id(id: Uuid) -> Self {
        Self { id: OnceLock::from(id), ..Self::default() }
    }

    /// The ID of the message. It is a UUIDv7, unless it was derived from a cause or a key.
    pub fn id(&self) -> Uuid {
        *self.id.get_or_init(Uuid::now_v7)
    }

    /// Sets the message ID.
    pub fn set_id(&mut self, id: Uuid) {
        self.id = OnceLock::from(id);
    }

    /// Returns the correlation ID that messages caused by this one inherit.
    pub fn correlation_or_id(&self) -> Uuid {
        self.correlation.unwrap_or_else(|| self.id())
    }

    /// Checks that an idempotency key has 1 to [`KEY_BYTES_MAX`](Self::KEY_BYTES_MAX) visible ASCII
    /// characters.
    ///
    /// # Errors
    /// Returns a description of the problem.
    pub fn check_key(key: &str) -> Result<(), &'static str> {
        match key.len() {
            0 => Err("an idempotency key must not be empty"),
            1 if key == "-" => {
                Err("an idempotency key must not be a lone `-`, which means no key on the wire")
            }
            n if n > Self::KEY_BYTES_MAX => Err("an idempotency key must have at most 255 characters"),
            _ if !key.bytes().all(|b| b.is_ascii_graphic()) => {
                Err("an idempotency key must have only visible ASCII characters, without spaces")
            }
            _ => Ok(()),
        }
    }

    /// Returns the key in the value of an `Idempotency-Key` header, which may be quoted.
    ///
    /// # Errors
    /// Returns a description of the problem.
    #[doc(hidden)]
    pub fn key_in_header(value: &str) -> Result<String, &'static str> {
        let key = unquoted(value).unwrap_or_else(|| value.to_owned());
        Self::check_key(&key).map(|()| key)
    }

    /// Takes the key from any value of an `Idempotency-Key` header. An empty one is no key, and another invalid one is replaced
    /// by its hash. Stores hold that hash, so the formula must never change.
    #[doc(hidden)]
    pub fn set_key_from_header(&mut self, value: &str) {
        let mut key = unquoted(value).unwrap_or_else(|| value.to_owned());
        if !key.is_empty() && Self::check_key(&key).is_err() {
            key = format!("xxh3-{:032x}", xxhash_rust::xxh3::xxh3_128(key.as_bytes()));
        }
        if let Ok(Some(caller)) = self.caller() {
            key = caller.own_key(key);
        }
        (self.idempotency_key, self.has_key_header) = ((!key.is_empty()).then(|| key.into()), true);
    }

    /// Formats the envelope as one header:
    /// `1 <id> <remaining ms> <at ms> <correlation> <causation> <source> <key>`.
    ///
    /// IDs are 22 characters of base64url, and `-` marks an absent field. A trailing `0` marks an unsampled
    /// trace, and `cause=<name>` may follow.
    pub fn to_text(&self) -> String {
        let (remaining, at) = self.expiry.map_or((0, 0), |e| (millis(e.remaining), e.at_unix_ms));
        let (source, key) = (self.source.as_deref(), self.idempotency_key.as_deref());
        let mut text = String::with_capacity(TEXT_CAPACITY);
        text.push_str("1 ");
        push_id(&mut text, Some(self.id()));
        let _ = write!(text, " {remaining} {at} "); // to a string it does not fail
        push_id(&mut text, self.correlation);
        text.push(' ');
        push_id(&mut text, self.causation);
        for word in [source, key] {
            text.push(' ');
            text.push_str(word.unwrap_or("-"));
        }
        text.push_str(if self.unsampled { " 0" } else { "" });
        let fits = |name: &&str| {
            text.len() + CAUSE_PART.len() + name.len() < Self::TEXT_BYTES_MAX && !name.contains(' ')
        };
        if let Some(name) = self.cause_name.as_deref().filter(fits) {
            text.extend([" ", CAUSE_PART, name]);
        }
        text
    }

    /// Returns the version and the message ID of a newer release's envelope. Every version starts with these two.
    pub(crate) fn newer_version(text: &str) -> Option<(u64, Uuid)> {
        let mut parts = text.split(' ');
        let version = parts
            .next()
            .filter(|text| !text.starts_with('+'))?
            .parse()
            .ok()
            .filter(|version| *version > 1)?;
        Some((version, parse_id(parts.next()?).ok()??))
    }

    /// Parses the form that [`to_text`](Self::to_text) writes. Trace context and headers are transmitted
    /// separately. Further parts of the form `name=value` are additions of a newer release, and are ignored.
    ///
    /// # Errors
    /// Returns an error if any part is malformed, or if the version is newer.
    pub fn from_text(text: &str) -> Result<Self, EnvelopeError> {
        if text.len() > Self::TEXT_BYTES_MAX {
            return Err(malformed("longer than 1024 bytes"));
        }
        let mut parts = text.split(' ');
        let mut next = || parts.next().ok_or(malformed("a part is missing"));
        if next()? != "1" {
            let newer =
                Self::newer_version(text).map(|(version, _)| EnvelopeError(EnvelopeProblem::Newer(version)));
            return Err(newer.unwrap_or_else(|| malformed("an unknown version")));
        }
        let id = parse_id(next()?)?.ok_or(malformed("no id"))?;
        let number = |text: &str| text.parse::<u64>().map_err(|_| malformed("not a number of milliseconds"));
        let (remaining, at_unix_ms) = (number(next()?)?, number(next()?)?);
        let expiry =
            (at_unix_ms != 0).then_some(Expiry { remaining: Duration::from_millis(remaining), at_unix_ms });
        let (correlation, causation) = (parse_id(next()?)?, parse_id(next()?)?);
        let (source, idempotency_key) = (word(next()?)?, word(next()?)?);
        let cause_name = parts.clone().find_map(|part| part.strip_prefix(CAUSE_PART)).map(Box::from);
        let mut parts = parts.filter(|part| !part.contains('='));
        let unsampled = match parts.next() {
            None => false,
            Some("0") => true,
            Some(_) => return Err(malformed("the part after the key is not `0`")),
        };
        if parts.next().is_some() {
            return Err(malformed("more than nine parts"));
        }
        if idempotency_key.is_some_and(|key| Self::check_key(key).is_err()) {
            return Err(malformed("an invalid idempotency key"));
        }
        Ok(Self {
            correlation,
            causation,
            cause_name,
            expiry,
            idempotency_key: idempotency_key.map(Box::from),
            source: source.map(Arc::from),
            unsampled,
            ..Self::with_id(id)
        })
    }
}

/// The content of a structured-field string, the IETF draft's form of a key. `None` if `text` is not one.
fn unquoted(text: &str) -> Option<String> {
    let mut quoted = text.strip_prefix('"')?.strip_suffix('"')?.chars();
    let mut content = String::new();
    while let Some(next) = quoted.next() {
        content.push(match next {
            '\\' => quoted.next().filter(|escaped| matches!(escaped, '"' | '\\'))?,
            '"' => return None,
            plain => plain,
        });
    }
    Some(content)
}

/// Adds an id as 22 characters, `-` for none.
fn push_id(text: &mut String, id: Option<Uuid>) {
    match id {
        Some(id) => URL_SAFE_NO_PAD.encode_string(id.as_bytes(), text),
        None => text.push('-'),
    }
}

fn word(text: &str) -> Result<Option<&str>, EnvelopeError> {
    match text {
        "" => Err(malformed("an empty part")), // it was cut short
        "-" => Ok(None),
        text => Ok(Some(text)),
    }
}

fn parse_id(text: &str) -> Result<Option<Uuid>, EnvelopeError> {
    if text == "-" {
        return Ok(None);
    }
    let mut bytes = [0; 16];
    match URL_SAFE_NO_PAD.decode_slice(text, &mut bytes) {
        Ok(16) => Ok(Some(Uuid::from_bytes(bytes))),
        _ => Err(malformed("not an id")),
    }
}

impl fmt::Debug for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Envelope")
            .field("id", &self.id())
            .field("expiry", &self.expiry)
            .finish_non_exhaustive()
    }
}

/// The custom headers of a message.
///
/// Names are stored in lower case. A message has at most [`Headers::COUNT_MAX`] headers and
/// [`Headers::BYTES_MAX`] bytes of them.
#[derive(Default, PartialEq, Eq)]
pub struct Headers(Vec<(Box<str>, Box<str>)>);

impl Headers {
    /// The maximum number of headers in a message.
    pub const COUNT_MAX: usize = 32;
    /// The maximum total size of header names and values, in bytes.
    pub const BYTES_MAX: usize = 8 * 1024;

    /// Adds a header, replacing any with the same name. Whitespace around the value is trimmed, as it would
    /// be on the wire.
    ///
    /// # Errors
    /// Returns a description if the name is not a token, the value has control characters, or a limit is
    /// reached.
    pub fn insert(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        let token = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
        if name.is_empty() || !name.bytes().all(token) {
            return Err("a header name may contain only letters, digits, `-`, `_` and `.`");
        }
        if value.chars().any(char::is_control) {
            return Err("a header value must not contain control characters");
        }
        let (name, value) = (name.to_ascii_lowercase(), value.trim());
        let others = || self.0.iter().filter(|(known, _)| **known != *name);
        let bytes: usize = others().map(|(n, v)| n.len() + v.len()).sum();
        if others().count() == Self::COUNT_MAX || bytes + name.len() + value.len() > Self::BYTES_MAX {
            return Err("too many headers: at most 32 in 8 KiB"); // and the one of this name stays
        }
        self.0.retain(|(known, _)| **known != *name);
        self.0.push((name.into(), value.into()));
        Ok(())
    }

    /// Returns the value of a header. Names are case-insensitive.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// Removes the header of this name, which is in lower case.
    pub(crate) fn remove(&mut self, name: &str) {
        self.0.retain(|(known, _)| **known != *name);
    }

    /// The caller's header, and those of these names, which are in lower case.
    pub(crate) fn only(&self, names: &[String]) -> Self {
        if self.is_empty() {
            return Self::default();
        }
        let is_kept = |known: &str| known == CALLER_HEADER || names.iter().any(|name| name == known);
        Self(self.0.iter().filter(|(known, _)| is_kept(known)).cloned().collect())
    }

    /// All headers, in the order they were added.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Returns `true` if there is no header.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Clone for Headers {
    #[inline]
    fn clone(&self) -> Self {
        // Most messages have none, and cloning even an empty vector is a call.
        if self.is_empty() { Self::default() } else { Self(self.0.clone()) }
    }
}

impl fmt::Debug for Headers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.iter().map(|(name, _)| name)).finish() // values may be secrets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_form_comes_back() {
        let mut envelope = Envelope::with_id(Uuid::now_v7());
        envelope.causation = Some(Uuid::now_v7());
        envelope.expiry = Some(Expiry::after(Duration::from_millis(1500)));
        envelope.idempotency_key = Some("order-17".into());
        envelope.unsampled = true;
        envelope.cause_name = Some("orders.place.v1".into());
        let back = Envelope::from_text(&envelope.to_text()).expect("its own text");
        assert_eq!(back.to_text(), envelope.to_text());
        assert_eq!((back.expiry, back.unsampled), (envelope.expiry, true));
    }

    #[test]
    fn what_is_not_an_envelope_is_refused() {
        for text in ["", "1", "2 x", "1 short 0 0 - - - -", "1 - 0 0 - - - -"] {
            assert!(Envelope::from_text(text).is_err(), "{text:?}");
        }
        let long = format!("1 {}", "x".repeat(Envelope::TEXT_BYTES_MAX));
        assert_eq!(
            Envelope::from_text(&long).unwrap_err().to_string(),
            "malformed envelope: longer than 1024 bytes"
        );
    }

    #[test]
    fn headers_have_limits() {
        let mut headers = Headers::default();
        for n in 0..Headers::COUNT_MAX {
            headers.insert(&format!("h{n}"), "v").expect("below the limit");
        }
        assert!(headers.insert("one-more", "v").is_err());
        headers.insert("H0", "replaced").expect("the same name");
        assert_eq!(headers.get("h0"), Some("replaced"));
        headers.insert("h0", " a b\u{3000}").expect("the same name");
        assert_eq!(headers.get("h0"), Some("a b"));
        assert!(headers.insert("x", "line\r\nbreak").is_err());
        assert!(Headers::default().insert("x", &"v".repeat(Headers::BYTES_MAX)).is_err());
    }
}
