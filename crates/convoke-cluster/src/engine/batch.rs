//! Batches of proposals and of reads, which form without a timer.

use std::iter::from_fn;

use tokio::{sync::mpsc, task::yield_now};

/// The most items in a batch, and in the queue before it. Senders wait while the queue is full.
pub(super) const BATCH_MAX: usize = 1024;

/// Waits for an item, lets the tasks that are ready add theirs, and returns all of them. `None`: the queue is closed.
pub(super) async fn next_batch<T>(queue: &mut mpsc::Receiver<T>) -> Option<Vec<T>> {
    let mut batch = vec![queue.recv().await?];
    // Tokio runs a woken task next, so without this most batches would hold one item.
    yield_now().await;
    batch.extend(from_fn(|| queue.try_recv().ok()).take(BATCH_MAX - 1));
    Some(batch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_that_is_ready_joins_the_batch() {
        let (sender, mut queue) = mpsc::channel(BATCH_MAX);
        sender.try_send(1).expect("the queue has room");
        tokio::spawn(async move { sender.send(2).await });
        assert_eq!(next_batch(&mut queue).await, Some(vec![1, 2]));
        assert_eq!(next_batch(&mut queue).await, None);
    }

    #[tokio::test]
    async fn an_item_beyond_a_full_batch_is_in_the_next_one() {
        let (sender, mut queue) = mpsc::channel(BATCH_MAX + 1);
        (0..=BATCH_MAX).for_each(|item| sender.try_send(item).expect("the queue has room"));
        assert_eq!(next_batch(&mut queue).await, Some((0..BATCH_MAX).collect()));
        assert_eq!(next_batch(&mut queue).await, Some(vec![BATCH_MAX]));
    }
}
