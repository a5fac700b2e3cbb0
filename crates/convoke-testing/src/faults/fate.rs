//! What happens to one call.
use std::time::Duration;

use convoke_core::backend::{
    store::StoreError,
    transport::{TransportError, TransportErrorKind},
};
use tokio::time::{Instant, sleep, sleep_until};

/// The time for which a store that says nothing is waited for. A real one has such a limit of its own.
const SILENCE: Duration = Duration::from_secs(1);

/// The fate of one call to the outside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct CallFate {
    pub(super) delay: Duration,
    pub(super) loss: Option<CallLoss>,
}

/// The part of a call that gets lost, and how its sender learns of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CallLoss {
    /// The call never takes effect.
    Message(LossReport),
    /// The call takes effect, and nobody is told.
    Answer(LossReport),
}

/// The way in which a sender learns that something got lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LossReport {
    /// The sender hears nothing until its deadline.
    Silence,
    /// The sender's connection breaks while it waits.
    Break,
    /// The sender cannot send at all.
    Away,
}

/// An error that tells a caller of a loss.
pub(crate) trait LossError {
    /// The error.
    fn broken(how: LossReport) -> Self;
}

impl LossError for TransportError {
    fn broken(how: LossReport) -> Self {
        match how {
            LossReport::Silence => TransportErrorKind::TimedOut,
            LossReport::Break => TransportErrorKind::Disconnected,
            LossReport::Away => TransportErrorKind::Unavailable,
        }
        .into()
    }
}

impl LossError for StoreError {
    fn broken(how: LossReport) -> Self {
        Self::unavailable(match how {
            LossReport::Silence => "timed out",
            LossReport::Break => "the connection broke while waiting",
            LossReport::Away => "no connection",
        })
    }
}

impl CallFate {
    pub(crate) fn is_loss(&self) -> bool {
        self.loss.is_some()
    }

    /// The call, as it goes. What is delayed beyond its deadline is lost.
    pub(crate) async fn befall<T, E: LossError>(
        self,
        by: Option<Instant>,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        if !self.delay.is_zero() {
            if by.is_some_and(|by| Instant::now() + self.delay >= by) {
                return lost(LossReport::Silence, by).await;
            }
            sleep(self.delay).await;
        }
        match self.loss {
            None => call.await,
            Some(CallLoss::Message(how)) => lost(how, by).await,
            Some(CallLoss::Answer(how)) => {
                let _ = call.await; // it took effect, or it failed: its caller learns neither
                lost(how, by).await
            }
        }
    }
}

async fn lost<T, E: LossError>(how: LossReport, by: Option<Instant>) -> Result<T, E> {
    if how == LossReport::Silence {
        sleep_until(by.unwrap_or_else(|| Instant::now() + SILENCE)).await;
    }
    Err(E::broken(how))
}

impl std::fmt::Display for CallFate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if !self.delay.is_zero() {
            write!(f, "delayed by {:?}", self.delay)?;
            f.write_str(if self.loss.is_some() { ", " } else { "" })?;
        }
        match self.loss {
            None => Ok(()),
            Some(CallLoss::Message(how)) => write!(f, "message lost, {}", how.word()),
            Some(CallLoss::Answer(how)) => write!(f, "reply lost, {}", how.word()),
        }
    }
}

impl LossReport {
    fn word(self) -> &'static str {
        match self {
            Self::Silence => "no reply until the deadline",
            Self::Break => "the connection breaks",
            Self::Away => "no connection",
        }
    }
}
