//! Tasks that end with their owner.
use futures_util::future::BoxFuture;
use tokio_util::task::AbortOnDropHandle;

/// Spawns a task that is cancelled when its handle is dropped.
///
/// The future is boxed, so that tokio's task code is compiled once instead of once per caller.
pub(crate) fn spawn_owned<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> AbortOnDropHandle<T> {
    let task: BoxFuture<'static, T> = Box::pin(task);
    AbortOnDropHandle::new(tokio::spawn(task))
}
