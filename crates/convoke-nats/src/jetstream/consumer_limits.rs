//! Creates consumers within the limits of the server, the account and the stream.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::api::{self, ApiError};
use crate::{
    base::error::Error,
    connection::{health::TransportVitals, request::RequestInbox},
};

const ACK_PENDING_TOO_HIGH: u32 = 10121;
const BATCH_TOO_LARGE: u32 = 10125;
const INACTIVE_TOO_LONG: u32 = 10153;
/// The server reports one exceeded limit at a time: up to three for `max_ack_pending`, and one for each other setting.
const ADJUSTMENTS_MAX: usize = 5;

impl RequestInbox {
    /// Creates or updates a consumer. A setting that exceeds one of the server's limits is lowered to that limit.
    pub(crate) async fn write_consumer<T: DeserializeOwned>(
        &self,
        stream: &str,
        name: &str,
        config: Value,
        action: &str,
    ) -> Result<T, ApiError> {
        let verb = format!("CONSUMER.CREATE.{stream}.{name}");
        let mut body = json!({"stream_name": stream, "config": config, "action": action});
        for _ in 0..ADJUSTMENTS_MAX {
            let error = match self.api(&verb, &body).await {
                Ok(consumer) => return Ok(consumer),
                Err(error) => error,
            };
            let Some((setting, allowed)) = allowed_setting(&error) else { return Err(error) };
            tracing::warn!(consumer = name, setting, %error, "lowered a consumer's setting to the server's limit");
            body["config"][setting] = allowed.into();
        }
        self.api(&verb, &body).await
    }
}

/// The setting that the server rejected, and a value that it accepts. The server replaces 0 with its limit.
fn allowed_setting(error: &ApiError) -> Option<(&'static str, u64)> {
    let ApiError::Answer(answer) = error else { return None };
    match answer.err_code {
        ACK_PENDING_TOO_HIGH => {
            let limit = answer.description.rsplit(' ').next().and_then(|limit| limit.parse().ok());
            Some(("max_ack_pending", limit.unwrap_or(0)))
        }
        BATCH_TOO_LARGE => Some(("max_batch", 0)),
        INACTIVE_TOO_LONG => Some(("inactive_threshold", 0)),
        _ => None,
    }
}

/// The most messages that one pull may request from a consumer with this configuration.
pub(crate) fn batch_max(config: &Value) -> Option<usize> {
    config["max_batch"].as_u64().filter(|limit| *limit > 0).and_then(|limit| limit.try_into().ok())
}

/// Describes a failed request about a consumer, and logs it if a limit was the cause.
pub(crate) fn failure(vitals: &TransportVitals, stream: &str, name: &str, error: &ApiError) -> Error {
    let text = format!("failed to create the consumer {name}: {error}");
    let fix = match error.err_code() {
        api::CONSUMERS_MAX => format!(
            "the stream {stream} has reached its limit of consumers; remove unused ones with `convoke prune`, or \
             raise the server's `default_max_consumers` or the account's `max_consumers`"
        ),
        api::ACCOUNT_FULL => "raise the account's limits".to_owned(),
        _ if error.may_exceed_ha_assets() => {
            let error = Error::unavailable(format!("{text}: {}", api::HA_ASSETS_FIX));
            vitals.limit_reached(&error);
            return error;
        }
        _ if error.is_temporary() => return Error::unavailable(text),
        _ => return Error::refused(text),
    };
    let error = Error::limit(format!("{text}: {fix}"));
    vitals.limit_reached(&error);
    error
}
