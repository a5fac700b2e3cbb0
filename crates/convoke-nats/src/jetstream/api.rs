//! Requests to JetStream's own API, through our inbox.

use std::{fmt, time::Duration};

use async_nats::Message;
use bytes::Bytes;
use convoke_core::backend::transport::{TransportError, TransportErrorKind};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::Instant;

use crate::connection::request::RequestInbox;

/// Longest answer of the API.
const API_TIMEOUT: Duration = Duration::from_secs(5);
/// A question without an answer is asked again after this: what comes while a cluster chooses a leader never has one.
const ASKED_AGAIN: Duration = Duration::from_secs(1);

/// The remedy if [`ApiError::may_exceed_ha_assets`].
pub(crate) const HA_ASSETS_FIX: &str = "a server has reached its `max_ha_assets`, or too few servers are up; raise that \
    limit, or remove unused consumers with `convoke prune`";

/// JetStream refused, or was not reached.
#[derive(Debug)]
pub(crate) enum ApiError {
    /// The server answered with an error.
    Answer(ApiErrorBody),
    /// The server did not answer.
    Transport(TransportError),
}

/// An error as JetStream writes it.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct ApiErrorBody {
    pub(crate) code: u16,
    #[serde(default)]
    pub(crate) err_code: u32,
    #[serde(default)]
    pub(crate) description: String,
}

pub(crate) const NOT_ENABLED: u32 = 10076;
pub(crate) const NOT_ENABLED_FOR_ACCOUNT: u32 = 10039;
pub(crate) const CONSUMER_NOT_FOUND: u32 = 10014;
pub(crate) const STREAM_NOT_FOUND: u32 = 10059;
/// A stream of this name was created meanwhile, with other settings.
pub(crate) const STREAM_EXISTS: u32 = 10058;
pub(crate) const FILTERS_OVERLAP: u32 = 10100;
/// The stream has as many consumers as the server or the account allows.
pub(crate) const CONSUMERS_MAX: u32 = 10026;
/// Storage, memory, the account's limits, or other resources are used up.
pub(crate) const NO_ROOM: [u32; 4] = [NO_STORAGE, 10028, ACCOUNT_FULL, 10023];
/// The server or the account cannot reserve a stream's size.
pub(crate) const NO_STORAGE: u32 = 10047;
pub(crate) const ACCOUNT_FULL: u32 = 10002;
pub(crate) const STREAMS_MAX: u32 = 10027;
const STREAM_TOO_LARGE: u32 = 10122;
const INVALID_STREAM: u32 = 10052;
pub(crate) const NOT_STORED: u32 = 10077;
/// There is none of this number, or it was deleted.
pub(crate) const NO_SUCH_MESSAGE: [u32; 3] = [10037, 10043, 10057];
/// Several copies at a server that stands alone.
pub(crate) const NOT_CLUSTERED: u32 = 10074;
pub(crate) const MESSAGE_TOO_LARGE: u32 = 10054;
/// In a cluster: too few servers are there now to hold the copies.
const NO_PEERS: u32 = 10005;
/// A consumer of this name was made meanwhile, perhaps by a request of ours whose answer came too late.
const CONSUMER_EXISTS: u32 = 10148;
/// The latest message of the subject is another one than expected.
pub(crate) const WRONG_LAST_SEQUENCE: u32 = 10071;
/// In a cluster: nothing was compared, for another write of the same subject, perhaps ours, is not stored yet.
pub(crate) const WRITE_UNDER_WAY: u32 = 10164;
/// In a cluster: a message of this id was taken, and is not stored yet.
pub(crate) const IN_PROCESS: u32 = 10158;

impl ApiError {
    /// A failure that may pass.
    pub(crate) fn unavailable(text: String) -> Self {
        Self::Transport(TransportError::new(TransportErrorKind::Unavailable, text))
    }

    /// Reports any failure as an outage, with the same text.
    pub(crate) fn into_unavailable(self) -> TransportError {
        TransportError::new(TransportErrorKind::Unavailable, self.to_string())
    }

    pub(crate) fn err_code(&self) -> u32 {
        if let Self::Answer(answer) = self { answer.err_code } else { 0 }
    }
    /// Nobody listens: there is no JetStream, or it is not ready.
    pub(crate) fn is_no_api(&self) -> bool {
        matches!(self, Self::Transport(error) if error.kind() == TransportErrorKind::NoHandler)
    }
    /// Returns `true` if a stream's size exceeds what the account or the servers can reserve.
    pub(crate) fn lacks_storage(&self) -> bool {
        let Self::Answer(ApiErrorBody { err_code, description, .. }) = self else { return false };
        match *err_code {
            NO_PEERS => description.contains("insufficient storage") && !description.contains("peer offline"),
            code => [NO_STORAGE, ACCOUNT_FULL, STREAM_TOO_LARGE].contains(&code),
        }
    }
    /// Returns `true` for the errors that `max_ha_assets` causes. None of them names it, and an outage can cause them too.
    pub(crate) fn may_exceed_ha_assets(&self) -> bool {
        let Self::Answer(ApiErrorBody { description, .. }) = self else { return false };
        ["insufficient resources", "system limit reached", "miscellaneous issue"]
            .iter()
            .any(|text| description.contains(text))
    }
    /// The server's limit, such as `1m0s`, if a stream's duplicate window exceeds it.
    pub(crate) fn duplicate_window_limit(&self) -> Option<&str> {
        let Self::Answer(ApiErrorBody { err_code: INVALID_STREAM, description, .. }) = self else {
            return None;
        };
        Some(description.strip_prefix("duplicates window")?.split_once("server limit of ")?.1)
    }
    /// Returns `true` if asking again later may help.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Answer(answer) => {
                [NO_PEERS, CONSUMER_EXISTS].contains(&answer.err_code)
                    || answer.code >= 500 && ![NOT_ENABLED, INVALID_STREAM].contains(&answer.err_code)
            }
            Self::Transport(_) => true,
        }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Answer(answer) => write!(f, "{} ({})", answer.description, answer.err_code),
            Self::Transport(error) => error.fmt(f),
        }
    }
}

impl RequestInbox {
    /// Asks the API, for example `STREAM.INFO.ORDERS`.
    pub(crate) async fn api<T: DeserializeOwned>(&self, verb: &str, body: &Value) -> Result<T, ApiError> {
        read(&self.ask(verb, body).await?.payload)
    }

    /// Like [`api`](Self::api), but returns the reply as it is.
    pub(super) async fn ask(&self, verb: &str, body: &Value) -> Result<Message, ApiError> {
        let payload = if body.is_null() { Bytes::new() } else { Bytes::from(body.to_string()) };
        let deadline = Instant::now() + API_TIMEOUT;
        let changes_nothing = verb == "INFO" || verb.contains(".INFO.") || verb.contains(".GET.");
        self.link().is_usable(deadline).await; // without a connection, the request below fails
        loop {
            let until = if changes_nothing { deadline.min(Instant::now() + ASKED_AGAIN) } else { deadline };
            match self.request(self.link().api_subject(verb), None, payload.clone(), None, until).await {
                Ok(message) => return Ok(message),
                Err(error) if error.kind() == TransportErrorKind::TimedOut && until < deadline => {}
                Err(error)
                    if changes_nothing
                        && error.kind() == TransportErrorKind::Disconnected
                        && self.link().moves().is_moving() =>
                {
                    self.link().is_usable(deadline).await;
                }
                Err(error) => return Err(ApiError::Transport(error)),
            }
        }
    }

    /// Like [`api`](Self::api), but returns `None` if the server replies with one of the codes in `not_found`.
    pub(crate) async fn api_if_exists<T: DeserializeOwned>(
        &self,
        verb: &str,
        body: &Value,
        not_found: &[u32],
    ) -> Result<Option<T>, ApiError> {
        match self.api(verb, body).await {
            Err(error) if not_found.contains(&error.err_code()) => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Like [`api`](Self::api), but returns `None` if the NATS user may not ask this. That affects neither startup nor health.
    pub(crate) async fn api_if_permitted<T: DeserializeOwned>(
        &self,
        verb: &str,
        body: &Value,
    ) -> Result<Option<T>, ApiError> {
        self.link()
            .optional_calls()
            .run(self.link().api_subject(verb), self.api(verb, body))
            .await
            .transpose()
    }
}

/// The answer, or the error in it.
pub(crate) fn read<T: DeserializeOwned>(payload: &[u8]) -> Result<T, ApiError> {
    #[derive(Deserialize)]
    struct MaybeError {
        error: Option<ApiErrorBody>,
    }
    let unreadable = |err: serde_json::Error| {
        ApiError::Transport(TransportError::new(TransportErrorKind::Unavailable, err))
    };
    if let Some(error) = serde_json::from_slice::<MaybeError>(payload).map_err(unreadable)?.error {
        return Err(ApiError::Answer(error));
    }
    serde_json::from_slice(payload).map_err(unreadable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_come_back_is_told_from_what_stays() {
        let is_temporary = |err_code, code| {
            ApiError::Answer(ApiErrorBody { code, err_code, description: String::new() }).is_temporary()
        };
        assert!(is_temporary(NO_PEERS, 400), "servers that are away come back");
        assert!(is_temporary(10008, 503), "a cluster chooses its leader");
        assert!(!is_temporary(NOT_ENABLED, 503) && !is_temporary(FILTERS_OVERLAP, 400));
    }
}
