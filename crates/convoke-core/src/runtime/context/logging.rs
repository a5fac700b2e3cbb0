//! The log lines about a handler's message.
use tracing::{Span, error, level_filters::LevelFilter};

use super::Context;
use crate::{
    base::{redact::redacted, telemetry::traces_enabled},
    message::{
        error::{DeliveryError, joined},
        payload::MessageBody,
    },
    runtime::about_message::{AboutMessage, shown_key},
};

impl Context {
    /// Keeps the message's key for logs and traces, if anything records them.
    #[inline]
    pub(crate) fn note_key(&self, body: &dyn MessageBody) {
        if LevelFilter::current() != LevelFilter::OFF || traces_enabled() {
            self.keep_key(body);
        }
    }

    #[cold]
    fn keep_key(&self, body: &dyn MessageBody) {
        if let Some(key) = shown_key(body, self.envelope().filter(|_| self.is_stored())) {
            self.key.get_or_init(|| key);
        }
    }

    /// The span of the lines that the handler writes.
    #[inline]
    pub(crate) fn handler_span(&self) -> Span {
        // The fields need the message's ID, which a call that nobody observes never creates.
        if LevelFilter::current() == LevelFilter::OFF { Span::none() } else { self.about().handler_span() }
    }

    /// Writes a line about this message outside its handler's run.
    pub(crate) fn log(&self, line: impl FnOnce()) {
        self.about().log(line);
    }

    /// Logs the fault or timeout of a command or query, and returns it. The retry loop logs those of stored messages.
    #[cold]
    pub(crate) fn logged(&self, failed: DeliveryError) -> DeliveryError {
        match &failed {
            _ if self.is_stored() || failed.conflict().is_some() => {}
            DeliveryError::Faulted(fault) if fault.is_waiting() || fault.source().is::<HandlerPanic>() => {}
            DeliveryError::Faulted(fault) => {
                self.log(|| error!(error = &*redacted(&joined(&fault.chain())), "a handler failed"));
            }
            DeliveryError::TimedOut if self.attempt() > 0 => self.log(|| error!("a handler timed out")),
            _ => {}
        }
        failed
    }

    fn about(&self) -> AboutMessage<'_> {
        AboutMessage {
            node: self.node_inner(),
            name: self.name(),
            handler: self.handler(),
            id: self.id(),
            key: self.key.get().map(|key| &**key),
            envelope: self.envelope(),
        }
    }
}

/// The fault of a handler that panicked. It was logged when it was caught.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct HandlerPanic(pub(crate) String);
