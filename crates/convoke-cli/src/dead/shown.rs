use std::fmt;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use convoke_core::__private::error_texts::is_undecodable;
use convoke_core::{
    backend::transport::Payload,
    codec::{Codec, ShownPayload},
    dead_letter::StoredDeadLetter,
};
use jiff::Timestamp;
use serde::Serialize;

use crate::print::wrapped;

const WIDTH: usize = 80;
/// Behind a letter's number.
const MARGIN: usize = 10;

/// A dead letter, prepared for text or JSON output.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct ShownLetter {
    /// The number that identifies it in commands. Later dead letters have higher numbers.
    pub number: u64,
    /// The time at which the dead letter was stored.
    pub dead_lettered_at: Timestamp,
    /// The earlier name of `dead_lettered_at`, which scripts may still read.
    buried_at: Timestamp,
    /// The service whose handler failed.
    pub service: String,
    /// The message's wire name.
    pub name: String,
    /// The handler that failed. It is empty if no handler ran, as for an undecodable message.
    pub handler: String,
    /// The node it ran on.
    pub node: String,
    /// The target of a replay: `node.<node>`, `group.<group>` or `jobs.all`.
    pub target: String,
    /// The message's id.
    pub message_id: String,
    /// The number of failed attempts.
    pub attempts: u32,
    /// The number of earlier replays.
    pub replays: u32,
    /// The error and its causes.
    pub errors: Vec<String>,
    /// The W3C trace context the message travelled with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<String>,
    /// The headers of the sender.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
    /// The payload, if it was requested.
    #[serde(flatten)]
    pub payload: Option<ShownPayload>,
    /// The stored bytes, if `payload` shows them in a converted form.
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<String>,
}

/// One page of dead letters, oldest first.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct ShownPage {
    /// The dead letters, without their payloads.
    pub letters: Vec<ShownLetter>,
    /// The value of `--after` for the next page, or `None` on the last page.
    pub next: Option<u64>,
}

impl ShownLetter {
    pub(super) fn without_payload(letter: &StoredDeadLetter) -> Self {
        let dead = &letter.letter;
        let envelope = &dead.message.envelope;
        let dead_lettered_at = Timestamp::try_from(letter.dead_lettered_at).unwrap_or_default();
        Self {
            number: letter.number,
            dead_lettered_at,
            buried_at: dead_lettered_at,
            service: letter.service.clone(),
            name: dead.message.name.to_string(),
            handler: dead.handler.clone(),
            node: dead.node.clone(),
            target: dead.target(),
            message_id: envelope.id().to_string(),
            attempts: dead.attempts,
            replays: dead.replays,
            errors: dead.errors.clone(),
            traceparent: None,
            headers: Vec::new(),
            payload: None,
            payload_base64: None,
        }
    }

    pub(super) fn with_payload(letter: &StoredDeadLetter) -> Self {
        let envelope = &letter.letter.message.envelope;
        let own = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let stored = &letter.letter.message.payload;
        let payload = ShownPayload::of(stored);
        // The other variant writes `payload_base64` itself.
        let is_decoded = matches!(payload, Some(ShownPayload::Payload(_)));
        Self {
            traceparent: envelope.traceparent.as_ref().map(ToString::to_string),
            headers: envelope.headers.iter().map(own).collect(),
            payload,
            payload_base64: is_decoded.then(|| base64_unless_json(stored)).flatten(),
            ..Self::without_payload(letter)
        }
    }
}

/// Encodes a payload that JSON cannot represent as it is, such as one with a binary UUID.
fn base64_unless_json(payload: &Payload) -> Option<String> {
    let (codec, bytes) = payload.encoded(Codec::default()).ok()?;
    // `Codec::decode` would convert binary UUIDs to strings.
    let is_binary =
        codec == Codec::MessagePack && rmp_serde::from_slice::<serde_json::Value>(&bytes).is_err();
    is_binary.then(|| STANDARD.encode(&bytes))
}

/// To the second: people compare it with a clock.
fn time(at: Timestamp) -> String {
    at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

fn handler(shown: &ShownLetter) -> &str {
    match &*shown.handler {
        "" if shown.errors.first().is_some_and(|error| is_undecodable(error)) => "failed decoding",
        "" => "no handler",
        handler => handler,
    }
}

/// The error with its causes. An error that already ends with its cause is not repeated.
fn error_chain(errors: &[String]) -> String {
    let chain = errors.iter().cloned().reduce(|chain, cause| match chain.ends_with(&cause) {
        true => chain,
        false => format!("{chain}: {cause}"),
    });
    chain.unwrap_or_else(|| "no error was recorded".to_owned())
}

impl fmt::Display for ShownPage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.letters.is_empty() {
            return f.write_str("no dead letters");
        }
        for one in &self.letters {
            let (number, at, name) = (one.number, time(one.dead_lettered_at), &one.name);
            let line = format!("{at}  {name}  {} of {} on {}", handler(one), one.service, one.node);
            writeln!(f, "{number:>8}  {}", wrapped(&line, MARGIN, WIDTH))?;
            let error = error_chain(&one.errors);
            let attempts =
                if one.attempts == 1 { "1 attempt" } else { &format!("{} attempts", one.attempts) };
            let replays =
                if one.replays == 0 { String::new() } else { format!(", replayed {}x", one.replays) };
            let line = format!("{attempts}{replays}: {error}");
            writeln!(f, "{:MARGIN$}{}", "", wrapped(&line, MARGIN, WIDTH))?;
        }
        match (self.letters.len(), self.next) {
            (_, Some(next)) => write!(f, "\nmore: add --after {next}"),
            (1, None) => f.write_str("\n1 dead letter"),
            (count, None) => write!(f, "\n{count} dead letters"),
        }
    }
}

impl fmt::Display for ShownLetter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LABEL: usize = 11;
        let mut row = |label: &str, text: &str| writeln!(f, "{label:<LABEL$}{}", wrapped(text, LABEL, WIDTH));
        row("number", &self.number.to_string())?;
        row("failed at", &time(self.dead_lettered_at))?;
        row("message", &format!("{} {}", self.name, self.message_id))?;
        row("handler", &format!("{} of {} on {}", handler(self), self.service, self.node))?;
        row("replay to", &self.target)?;
        row("attempts", &self.attempts.to_string())?;
        row("replays", &self.replays.to_string())?;
        for (number, error) in self.errors.iter().enumerate() {
            row(if number == 0 { "error" } else { "because" }, error)?;
        }
        if let Some(traceparent) = &self.traceparent {
            row("trace", traceparent)?;
        }
        for (name, value) in &self.headers {
            row("header", &format!("{name}: {value}"))?;
        }
        let number = self.number;
        let next = format!(
            "fix the cause and run `convoke dead replay {number}`, or discard it with `convoke dead drop {number}`"
        );
        row("next", &next)?;
        match &self.payload {
            Some(ShownPayload::Payload(value)) => write!(f, "\n{value:#}"),
            Some(ShownPayload::PayloadBase64(text)) => {
                write!(f, "\nfailed to decode the payload; in base64:\n{text}")
            }
            None => Ok(()),
        }
    }
}
