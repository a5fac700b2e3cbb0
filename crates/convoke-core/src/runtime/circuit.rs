//! Holds a handler's work back while an operator has paused the handler.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::SystemTime,
};

use crate::{base::sync::Mutex, message::error::DeliveryError};

/// The circuit breaker of one handler on one node.
#[derive(Debug, Default)]
pub(crate) struct HandlerCircuit {
    is_paused: AtomicBool,
    status: Mutex<CircuitStatus>,
}

/// What holds a handler's work back on this node.
#[derive(Debug, Clone, Default)]
pub(crate) struct CircuitStatus {
    /// The operator's reason, which may be empty.
    pub(crate) paused: Option<Arc<str>>,
    /// The start of the outage, while no attempt succeeds.
    pub(crate) failing_since: Option<SystemTime>,
    /// The messages that wait on this node. The broker may have more.
    pub(crate) waiting: u64,
    pub(crate) last_error: Option<String>,
}

impl HandlerCircuit {
    /// Pauses the handler for this reason, or resumes it. Running attempts finish.
    pub(crate) fn set_paused(&self, reason: Option<Arc<str>>) {
        let mut status = self.status.lock();
        self.is_paused.store(reason.is_some(), Ordering::Release);
        status.paused = reason;
    }

    pub(crate) fn status(&self) -> CircuitStatus {
        self.status.lock().clone()
    }

    /// Rejects a request while the handler is paused.
    pub(crate) fn admit_request(&self, handler: &str) -> Result<(), DeliveryError> {
        if self.is_paused.load(Ordering::Acquire) {
            return Err(DeliveryError::Unavailable(format!("the handler `{handler}` is paused")));
        }
        Ok(())
    }
}
