//! Sends commands, queries and events to a running system.
mod failed;
mod piped;

use std::{io::Read as _, time::Duration};

use convoke_core::{
    DeliveryError, MessageKind,
    backend::{
        text,
        transport::{Envelope, Payload, Response},
    },
    codec::{Codec, ShownPayload},
};
pub use piped::use_piped_payload;
use serde::{Serialize, de::IgnoredAny};
use serde_json::Value;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::{
    CommandFailure,
    cli::MessageFlags,
    settings::{self, Settings},
};

/// The largest payload that is read from standard input. NATS accepts no larger message.
pub const INPUT_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The pause before a request is sent again after `NotReady`.
const NOT_READY_PAUSE: Duration = Duration::from_millis(100);

/// An event that was stored.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct StoredEvent {
    /// The id of the event.
    pub id: Uuid,
}

/// Sends a command to one node that handles it, and returns the reply. An idempotent command runs once for each key.
///
/// # Errors
/// Returns an error if there is no reply. The error reports whether the command may have run.
pub async fn send(
    settings: &Settings,
    message: &MessageFlags,
    key: Option<&str>,
) -> Result<Value, CommandFailure> {
    request(settings, MessageKind::Command, message, key).await
}

/// Sends a query to one node that handles it, and returns the reply.
///
/// # Errors
/// Returns an error if there is no reply.
pub async fn query(settings: &Settings, message: &MessageFlags) -> Result<Value, CommandFailure> {
    request(settings, MessageKind::Query, message, None).await
}

async fn request(
    settings: &Settings,
    kind: MessageKind,
    message: &MessageFlags,
    key: Option<&str>,
) -> Result<Value, CommandFailure> {
    let (given, envelope) = (content(message)?, envelope(message, key)?); // before anything is connected
    let client = settings::connect(settings).await?.client_of(&settings.namespace)?;
    let deadline = deadline(settings, message);
    let ask = async |json: &str| loop {
        let response = match kind {
            MessageKind::Query => {
                client.query(&message.name, &payload(json), envelope.clone(), deadline).await
            }
            _ => client.send(&message.name, &payload(json), envelope.clone(), deadline).await,
        };
        // The last attempt needs time for its reply, or its outcome would be unknown.
        let has_time = Instant::now() + 3 * NOT_READY_PAUSE < deadline;
        if !(has_time && matches!(response, Ok(Response::Failed(DeliveryError::NotReady)))) {
            break response;
        }
        sleep(NOT_READY_PAUSE).await;
    };
    let mut response = ask(given.as_deref().unwrap_or("null")).await?;
    if given.is_none() && matches!(response, Response::Failed(DeliveryError::Undecodable(_))) {
        // nothing ran: `struct About;` reads the one, `struct About {}` the other
        response = ask("{}").await?;
    }
    match response {
        Response::Replied { payload, .. } => readable(&message.name, &payload),
        Response::Rejected { payload, .. } => {
            Err(failed::rejected(&message.name, readable(&message.name, &payload)?))
        }
        Response::Failed(failed) => {
            Err(failed::failed(&message.name, given.as_deref().unwrap_or("{}"), &failed))
        }
    }
}

/// Publishes an event. Events with the same key are handled in order.
///
/// # Errors
/// Returns an error unless the broker confirms the event. The error reports whether it may have been stored.
pub async fn publish(
    settings: &Settings,
    message: &MessageFlags,
    key: Option<&str>,
) -> Result<StoredEvent, CommandFailure> {
    let none = || {
        CommandFailure::usage(
            "the event needs a payload: without fields, use 'null' for `struct Opened;` or '{}' for `struct Opened {}`",
        )
    };
    let (json, envelope) = (content(message)?.ok_or_else(none)?, envelope(message, None)?);
    let client = settings::connect(settings).await?.client_of(&settings.namespace)?;
    client.check_format().await?;
    let deadline = deadline(settings, message);
    client.publish(&message.name, key, &payload(&json), &envelope, deadline).await?;
    Ok(StoredEvent { id: envelope.id() })
}

/// The content as it was given, when it is JSON. Numbers stay as they were written.
pub(crate) fn content(message: &MessageFlags) -> Result<Option<String>, CommandFailure> {
    let (json, advice) = match message.json.as_deref() {
        None => return Ok(None),
        Some("-") => (read_input()?, "it was read from standard input"),
        // PowerShell and `$(cat file)` pass on the byte order mark.
        Some(json) => {
            (json.trim_start_matches('\u{feff}').to_owned(), "put it in single quotes, like '{\"seats\": 2}'")
        }
    };
    match serde_json::from_str::<IgnoredAny>(&json) {
        Ok(_) => Ok(Some(json)),
        Err(error) => {
            Err(CommandFailure::usage(format!("the payload is not valid JSON ({error}); {advice}")))
        }
    }
}

fn read_input() -> Result<String, CommandFailure> {
    let unreadable = |why: String| format!("failed to read standard input: {why}");
    let mut bytes = Vec::new();
    let read = std::io::stdin().lock().take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes);
    if read.map_err(|error| CommandFailure::failed(unreadable(error.to_string())))? as u64 > INPUT_BYTES_MAX {
        return Err(CommandFailure::usage(format!(
            "standard input is too large for a message: it has more than {INPUT_BYTES_MAX} bytes"
        )));
    }
    text::decode(&bytes).map(String::from).map_err(|why| CommandFailure::usage(unreadable(why)))
}

pub(crate) fn envelope(message: &MessageFlags, key: Option<&str>) -> Result<Envelope, CommandFailure> {
    let mut envelope = Envelope::default();
    if let Some(key) = key {
        Envelope::check_key(key).map_err(CommandFailure::usage)?;
        envelope.idempotency_key = Some(key.into());
    }
    for (name, value) in &message.headers {
        envelope.headers.insert(name, value).map_err(CommandFailure::usage)?;
    }
    Ok(envelope)
}

/// The failure for JSON that a node could not decode, with the path of the field.
pub(crate) fn undecodable(name: &str, json: &str, why: &str) -> CommandFailure {
    failed::failed(name, json, &DeliveryError::Undecodable(why.to_owned()))
}

fn deadline(settings: &Settings, message: &MessageFlags) -> Instant {
    let of_nodes = || settings.config.clone().unwrap_or_default().request_timeout;
    Instant::now() + message.timeout.unwrap_or_else(of_nodes)
}

fn payload(json: &str) -> Payload {
    Payload::Bytes { codec: Codec::Json, bytes: json.to_owned().into() }
}

fn readable(name: &str, answer: &Payload) -> Result<Value, CommandFailure> {
    match ShownPayload::of(answer) {
        Some(ShownPayload::Payload(value)) => Ok(value),
        _ => Err(CommandFailure::failed(format!("{name} was handled, but its reply could not be decoded"))),
    }
}
