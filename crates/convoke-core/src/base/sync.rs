//! A mutex that ignores poisoning, and a cheap way for a task to yield.
use std::sync::{MutexGuard, PoisonError};

/// A mutex that ignores poisoning.
///
/// Use it only for data that is changed in single steps, so that a panic cannot leave the data inconsistent.
#[derive(Debug, Default)]
pub struct Mutex<T>(std::sync::Mutex<T>);

impl<T> Mutex<T> {
    /// Creates a mutex that holds `value`.
    pub const fn new(value: T) -> Self {
        Self(std::sync::Mutex::new(value))
    }

    /// Blocks until the mutex is free, and locks it.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the value without locking, since the reference is exclusive.
    pub fn get_mut(&mut self) -> &mut T {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Moves the task behind those that are ready now.
///
/// Unlike `tokio::task::yield_now`, it does not wait until the thread runs out of work and has polled for I/O.
#[doc(hidden)]
pub async fn requeue() {
    let mut has_yielded = false;
    std::future::poll_fn(|task| {
        if std::mem::replace(&mut has_yielded, true) {
            return std::task::Poll::Ready(());
        }
        task.waker().wake_by_ref();
        std::task::Poll::Pending
    })
    .await;
}
