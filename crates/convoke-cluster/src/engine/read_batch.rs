//! Linearizable reads that wait at the same time share one request for the read index.
//!
//! A batch is closed before its request is made. So its index is never older than a write that ended before one of its reads began.

use tokio::sync::{Mutex, mpsc, oneshot};

use super::batch::{BATCH_MAX, next_batch};

/// The reads that wait for the next batch.
pub(crate) struct ReadQueue {
    queue: mpsc::Sender<oneshot::Sender<u64>>,
    queued: Mutex<mpsc::Receiver<oneshot::Sender<u64>>>,
}

impl ReadQueue {
    pub(crate) fn new() -> Self {
        let (queue, queued) = mpsc::channel(BATCH_MAX);
        Self { queue, queued: Mutex::new(queued) }
    }

    /// Waits for the read index of the next batch. Returns `None` when the request of that batch failed.
    pub(crate) async fn read_index(&self) -> Option<u64> {
        let (answer, answered) = oneshot::channel();
        self.queue.send(answer).await.ok()?;
        answered.await.ok()
    }

    /// Makes one request for each batch, one after the other. Runs for ever.
    pub(crate) async fn answer_batches<F: Future<Output = Option<u64>>>(
        &self,
        mut request: impl FnMut() -> F,
    ) {
        let mut queued = self.queued.lock().await;
        while let Some(reads) = next_batch(&mut queued).await {
            if let Some(index) = request().await {
                for read in reads {
                    let _ = read.send(index); // its caller may have given up
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, time::Duration};

    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Begins reads at these times. Each request takes 10 ms and answers with its own number, unless that is `failing`.
    async fn indexes_of(begin_ms: &[u64], failing: Option<u64>) -> Vec<Option<u64>> {
        let (queue, requests) = (ReadQueue::new(), Cell::new(0));
        let request = || async {
            requests.set(requests.get() + 1);
            sleep(Duration::from_millis(10)).await;
            Some(requests.get()).filter(|number| Some(*number) != failing)
        };
        let read = async |begin_ms: &u64| {
            sleep(Duration::from_millis(*begin_ms)).await;
            queue.read_index().await
        };
        tokio::select! {
            biased;
            () = queue.answer_batches(request) => unreachable!("it runs for ever"),
            indexes = join_all(begin_ms.iter().map(read)) => indexes,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn reads_that_begin_during_a_request_share_the_next_one() {
        assert_eq!(indexes_of(&[0, 3, 7, 15], None).await, [1, 2, 2, 3].map(Some));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_request_fails_its_own_batch_only() {
        assert_eq!(indexes_of(&[0, 3, 7, 15], Some(2)).await, [Some(1), None, None, Some(3)]);
    }
}
