//! What a request's head says about how its message is sent.

use convoke_core::{
    Executed, Message, MessageKind, backend::transport::Envelope, codec::Codec, wiring::Kind,
};
use http::header::ACCEPT;
use http::{HeaderMap, StatusCode};
use ring::digest::{SHA256, digest};

use crate::ProblemDetails;

const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The bytes of a caller's hash that prefix its keys, in hexadecimal.
const CALLER_HASH_BYTES: usize = 16;

/// The key of a command as the client sent it, without quotes. A query has no effect to repeat, so there it says nothing.
pub(super) fn idempotency_key<M: Message>(
    headers: &HeaderMap,
    caller: Option<&str>,
) -> Result<Option<String>, ProblemDetails> {
    let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if <M::Kind as Kind>::KIND != MessageKind::Command {
        return Ok(None);
    }
    if !M::IDEMPOTENT {
        let text =
            format!("`{}` is not idempotent, so a retry would run it again; remove the header", M::NAME);
        return Err(bad_key(&text));
    }
    if values.next().is_some() {
        return Err(bad_key("the header appears more than once"));
    }
    let key = value
        .to_str()
        .map_err(|_| bad_key("an idempotency key must contain only visible ASCII characters"))?;
    let key = Envelope::key_in_header(key).map_err(bad_key)?;
    let most = Envelope::KEY_BYTES_MAX - caller.map_or(0, |_| 2 * CALLER_HASH_BYTES + 1);
    if key.len() > most {
        return Err(bad_key(&format!("an idempotency key must have at most {most} characters")));
    }
    Ok(Some(key))
}

/// The key of one caller. A hash, because names may be long, secret, or chosen so that they run into the key.
pub(super) fn key_of(caller: &str, key: &str) -> String {
    let hash = digest(&SHA256, caller.as_bytes());
    let mut own: String =
        hash.as_ref().iter().take(CALLER_HASH_BYTES).map(|byte| format!("{byte:02x}")).collect();
    own.push(':');
    own + key
}

/// Returns `true` if a key has the form under which the keys of a [`Caller`](convoke_core::Caller) are stored.
pub(super) fn is_key_of_an_authenticated(key: &str) -> bool {
    key.starts_with('~') && key.matches(':').count() >= 2
}

/// Returns `true` if a key has the form that [`key_of`] gives it. Anyone who knows a caller's name can compute that form.
pub(super) fn is_key_of_a_caller(key: &str) -> bool {
    let is_hash =
        |hash: &str| hash.len() == 2 * CALLER_HASH_BYTES && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    key.split_once(':').is_some_and(|(hash, _)| is_hash(hash))
}

/// Percent-encodes a key for use in a path.
pub(super) fn path_segment(key: &str) -> String {
    let encoded = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    key.bytes().map(encoded).collect()
}

pub(super) fn bad_key(text: &str) -> ProblemDetails {
    ProblemDetails::new(StatusCode::BAD_REQUEST, format!("header Idempotency-Key: {text}"))
        .code("idempotency-key")
        .title("The idempotency key cannot be used")
        .executed(Executed::No)
}

/// The codec of the reply: JSON, unless MessagePack is wanted more.
pub(super) fn accepted(headers: &HeaderMap) -> Codec {
    let (mut json, mut message_pack) = (0, 0);
    let lines = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    for range in lines.flat_map(|line| line.split(',')) {
        let weight = weight(range);
        match Codec::from_content_type(range) {
            Some(Codec::MessagePack) => message_pack = weight.max(message_pack),
            Some(_) => json = weight.max(json),
            None => {}
        }
    }
    if message_pack > json { Codec::MessagePack } else { Codec::Json }
}

/// The `q` of a media range, in thousandths.
fn weight(range: &str) -> u32 {
    let q = range.split(';').skip(1).find_map(|parameter| {
        let (name, value) = parameter.split_once('=')?;
        name.trim().eq_ignore_ascii_case("q").then(|| value.trim())
    });
    match q {
        None => 1000,
        Some(q) => q.parse::<f32>().map_or(0, |q| (q.clamp(0.0, 1.0) * 1000.0) as u32),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_pack_is_written_when_it_is_wanted_more_than_json() {
        for (accept, expected) in [
            ("", Codec::Json),
            ("*/*", Codec::Json),
            ("text/html, application/*", Codec::Json),
            ("application/msgpack", Codec::MessagePack),
            ("application/x-msgpack, */*;q=0.1", Codec::MessagePack),
            ("application/msgpack, application/json", Codec::Json),
            ("application/json;q=0.5, application/msgpack;q=0.6", Codec::MessagePack),
            ("application/json;q=0.7, application/msgpack; q=0.6", Codec::Json),
            ("application/msgpack;q=0", Codec::Json),
            ("application/msgpack;q=x", Codec::Json),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, accept.parse().expect("a header value"))]);
            assert_eq!(accepted(&headers), expected, "{accept}");
        }
    }
}
