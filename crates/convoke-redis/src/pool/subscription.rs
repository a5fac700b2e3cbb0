//! The subscription to wake-ups. It has its own connection, because Redis closes a subscriber whose replies exceed 32 MB.
use std::time::Duration;

use redis::RedisResult;
use tokio::time::Instant;
use tracing::warn;

use super::{WatchedConnection, client::RedisClient};
use crate::error::{AnswerVerdict, verdict};

/// After this time, the next waiter subscribes again. That restores a connection whose own reconnects have failed.
const TRUSTED_FOR: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Subscription {
    /// `None` until somebody waits.
    wire: Option<RedisClient>,
    confirmed: Option<Instant>,
    is_rejected: bool,
}

impl Subscription {
    pub(super) async fn confirm(&mut self, link: &WatchedConnection) -> RedisResult<()> {
        if self.is_rejected || self.confirmed.is_some_and(|at| at.elapsed() < TRUSTED_FOR) {
            return Ok(());
        }
        let wire = match self.wire.take().filter(|wire| !wire.is_retired()) {
            Some(wire) => wire,
            None => link.endpoint.wire(&link.waiters)?,
        };
        match self.wire.insert(wire).subscribe(&link.channel).await {
            Ok(()) => self.confirmed = Some(Instant::now()),
            Err(error) if verdict(&error) == AnswerVerdict::Lasting => {
                warn!(%error, "Redis rejected the subscription; waiting callers will poll");
                (self.wire, self.is_rejected) = (None, true);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
