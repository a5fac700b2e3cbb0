//! How a transport passes requests to their handlers.
use std::any::Any;

use super::Incoming;
use crate::{
    BoxFuture,
    message::{MessageKind, error::DeliveryError, payload::Payload},
};

/// Handles requests that a transport received.
pub trait Serve: Any + Send + Sync {
    /// Handles one request. If the handler's queue is full, it returns `Overloaded` instead of waiting.
    ///
    /// The transport may poll the future once in its receive loop, and move it to a task if it is not ready.
    fn serve(&self, incoming: Incoming) -> BoxFuture<'static, Response>;

    /// The wire names that [`serve_node`](super::Transport::serve_node) must receive. Default: `None`, for all names.
    fn forwarded_names(&self) -> Option<Vec<&'static str>> {
        None
    }
}

/// A queue group to join.
#[derive(Debug, Clone)]
pub struct ServeSpec {
    /// The wire name.
    pub name: &'static str,
    /// A command or a query.
    pub kind: MessageKind,
    /// The maximum number of requests queued between the socket and the handler. Further requests fail with
    /// `Overloaded`.
    pub queue_max: usize,
}

/// The response to a request.
#[derive(Debug)]
pub enum Response {
    /// The handler replied.
    Replied {
        /// The reply.
        payload: Payload,
        /// True if this is the stored outcome of an earlier request.
        replayed: bool,
    },
    /// The handler rejected the request.
    Rejected {
        /// The rejection.
        payload: Payload,
        /// True if this is the stored outcome of an earlier request.
        replayed: bool,
    },
    /// The request failed.
    Failed(DeliveryError),
}
