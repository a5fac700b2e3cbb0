//! Fair queueing for connections.
//!
//! Each queue is first in, first out, and lets only a few of its callers into the next one. A backlog therefore waits in its own
//! queue, and delays other callers by at most one round.
use std::{collections::HashMap, sync::Arc};

use convoke_core::{Context, backend::sync::Mutex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The right to go on to the next queue. It ends when it is dropped.
pub(crate) type Turn = Option<OwnedSemaphorePermit>;

/// A queue with a fixed number of turns.
#[derive(Debug, Clone)]
pub(crate) struct Turns(Arc<Semaphore>);

impl Turns {
    pub(crate) fn new(count: u32) -> Self {
        Self(Arc::new(Semaphore::new(count.max(1) as usize)))
    }

    pub(crate) async fn take(&self) -> Turn {
        Arc::clone(&self.0).acquire_owned().await.ok() // it is never closed
    }

    pub(crate) fn try_take(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0).try_acquire_owned().ok()
    }
}

/// One queue for each name, such as a handler or a command type.
#[derive(Debug)]
pub(crate) struct NamedTurns {
    count: u32,
    queues: Mutex<HashMap<Box<str>, Turns>>,
}

impl NamedTurns {
    pub(crate) fn new(count: u32) -> Self {
        Self { count, queues: Mutex::default() }
    }

    pub(crate) async fn take(&self, name: &str) -> Turn {
        self.queue(name).take().await
    }

    fn queue(&self, name: &str) -> Turns {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(name) {
            return queue.clone();
        }
        // Idle queues are removed, so the map is no larger than the number of callers.
        queues.retain(|_, queue| Arc::strong_count(&queue.0) > 1);
        queues.entry(name.into()).or_insert_with(|| Turns::new(self.count)).clone()
    }
}

/// The queues of handlers that want a transaction.
#[derive(Debug)]
pub(crate) struct HandlerTurns {
    by_handler: NamedTurns,
    background: Turns,
    all: Turns,
}

impl HandlerTurns {
    /// Background work leaves a fifth of the connections to sent commands and queries. All transactions together leave a tenth
    /// to code that uses the pool directly.
    pub(crate) fn new(connections: u32) -> Self {
        let background = connections - connections.div_ceil(5);
        Self {
            by_handler: NamedTurns::new(background),
            background: Turns::new(background),
            all: Turns::new(connections - connections / 10),
        }
    }

    pub(crate) async fn take(&self, cx: &Context) -> [Turn; 3] {
        if !cx.is_background() {
            return [None, None, self.all.take().await];
        }
        [self.by_handler.take(cx.handler()).await, self.background.take().await, self.all.take().await]
    }

    /// Takes the turns of a projection's batch that uses a connection of the handlers.
    pub(crate) async fn take_for_batch(&self) -> [Turn; 3] {
        [None, self.background.take().await, self.all.take().await]
    }
}
