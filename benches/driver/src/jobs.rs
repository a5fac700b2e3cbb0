//! Lets the task that enqueues a job wait until the job's handler has run.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{sync::oneshot, time::timeout};

use crate::BoxError;

/// The steps of each workflow.
pub const STEPS: u32 = 10;
/// How long a job may take, from the call that enqueues it.
const HANDLED_WITHIN: Duration = Duration::from_secs(20);

/// The jobs in flight, by number. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct PendingJobs(Arc<Mutex<HashMap<u32, oneshot::Sender<()>>>>);

impl PendingJobs {
    /// Enqueues a job, and returns its number once its handler has called [`handled`](Self::handled).
    ///
    /// # Errors
    ///
    /// Returns an error if `enqueue` fails or the job is not handled in time.
    pub async fn run(
        &self,
        number: u32,
        enqueue: impl Future<Output = Result<(), BoxError>>,
    ) -> Result<u32, BoxError> {
        let (sender, handled) = oneshot::channel();
        self.lock().insert(number, sender);
        let job = async {
            enqueue.await?;
            Ok(handled.await.map(|()| number)?)
        };
        timeout(HANDLED_WITHIN, job)
            .await
            .map_err(|_| format!("a job took longer than {HANDLED_WITHIN:?}"))?
    }

    /// Reports that a job's handler has run.
    pub fn handled(&self, number: u32) {
        if let Some(sender) = self.lock().remove(&number) {
            let _ = sender.send(()); // its task may have timed out
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u32, oneshot::Sender<()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
