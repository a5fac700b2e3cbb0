//! Group commit: the rows that arrive during one write share the next.
use std::{collections::HashMap, iter, sync::Arc};

use tokio::sync::{mpsc, oneshot};

use crate::backend::{
    queue::{PAGE_BYTES, QueueRow, QueueStore},
    transport::{TransportError, TransportErrorKind},
};

/// The most calls in a write, and in the queue before it.
const BATCH_MAX: usize = 512;

/// Rows with one ID, and the channel for their number.
type QueuedRows = (Vec<QueueRow>, oneshot::Sender<Result<Option<u64>, TransportError>>);

/// The queue before the task that writes. The task ends when this is dropped.
pub(super) struct RowWriter(mpsc::Sender<QueuedRows>);

impl RowWriter {
    pub(super) fn start(store: Arc<dyn QueueStore>, scope: String) -> Self {
        let (queue, queued) = mpsc::channel(BATCH_MAX);
        tokio::spawn(write_batches(store, scope, queued));
        Self(queue)
    }

    /// Returns the number of a new row, or `None` if all were stored already.
    pub(super) async fn write(&self, rows: Vec<QueueRow>) -> Result<Option<u64>, TransportError> {
        let (caller, number) = oneshot::channel();
        self.0.send((rows, caller)).await.map_err(|_| TransportErrorKind::Unavailable)?;
        number.await.map_err(|_| TransportErrorKind::Disconnected)?
    }
}

async fn write_batches(store: Arc<dyn QueueStore>, scope: String, mut queue: mpsc::Receiver<QueuedRows>) {
    while let Some(first) = queue.recv().await {
        let (mut rows, mut callers, mut bytes) = (Vec::new(), Vec::new(), 0);
        let queued = iter::once(first).chain(iter::from_fn(|| queue.try_recv().ok()));
        for (own, caller) in queued.filter(|(_, caller)| !caller.is_closed()).take(BATCH_MAX) {
            bytes += own.iter().map(|row| row.message.len()).sum::<usize>();
            callers.push((own.first().map(|row| row.id).unwrap_or_default(), caller));
            rows.extend(own);
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        if rows.is_empty() {
            continue;
        }
        match store.append(&scope, &rows).await {
            Ok(stored) => {
                let mut numbers: HashMap<_, _> = stored.into_iter().collect();
                for (id, caller) in callers {
                    let _ = caller.send(Ok(numbers.remove(&id))); // the caller may have given up
                }
            }
            Err(error) => {
                let cause = std::error::Error::source(&error).map_or_else(String::new, ToString::to_string);
                // Those that queued meanwhile learn the cause too. Their own write could outlast their deadlines.
                let waiting = iter::from_fn(|| queue.try_recv().ok()).take(BATCH_MAX);
                let waiting = waiting.map(|(_, caller)| (TransportErrorKind::Unavailable, caller));
                for (kind, caller) in
                    callers.into_iter().map(|(_, caller)| (error.kind(), caller)).chain(waiting)
                {
                    let _ = caller.send(Err(TransportError::new(kind, cause.clone()))); // as above
                }
            }
        }
    }
}
