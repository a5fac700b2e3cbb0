mod hold;

use hold::LockHold;
use std::sync::Arc;
use tokio::{task::AbortHandle, time::Instant};

use super::{FencedStore, attempt::LockAttempt};
use crate::Error;

/// A held lock. The lock is released when the guard is dropped or its lease expires.
///
/// The lease is renewed in the background. If renewal fails for the whole duration of the lease, the lock is
/// [`lost`](Self::lost).
#[derive(Debug)]
#[must_use = "the lock is released when this guard is dropped"]
pub struct Guard {
    hold: Arc<LockHold>,
    renewal: AbortHandle,
}

impl Guard {
    pub(super) fn new(attempt: LockAttempt, fence: u64, sent: Instant) -> Self {
        let hold = Arc::new(LockHold::new(attempt, fence, sent));
        let renewal = hold.runtime().spawn(hold.clone().keep()).abort_handle();
        Self { hold, renewal }
    }

    /// Returns the fencing token, which is greater than that of every earlier holder and less than that of
    /// every later one.
    ///
    /// Pass it to a store that rejects writes with an older token.
    #[doc(alias = "fencing token")]
    #[must_use]
    pub fn fence(&self) -> u64 {
        self.hold.fence()
    }

    /// The name of the lock.
    #[must_use]
    pub fn name(&self) -> &str {
        self.hold.name()
    }

    /// Returns `true` if the lease is still valid by this process's clock, counted from when the last renewal
    /// was sent. It makes no network call.
    ///
    /// An invalid guard never becomes valid again. If the process is paused right after this check, only the
    /// [`fence`](Self::fence) protects it.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.hold.is_valid()
    }

    /// Completes when the lock is no longer held, because its lease expired or it was released.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        self.hold.lost()
    }

    /// Writes to a store that checks fencing tokens.
    ///
    /// # Errors
    /// Returns [`ErrorKind::Lost`](crate::ErrorKind::Lost) without contacting the store if the lock is no
    /// longer held. Otherwise it returns the store's error.
    pub async fn fenced_write<S: FencedStore>(
        &self,
        store: &S,
        write: S::Write,
    ) -> Result<S::Written, S::Error> {
        if !self.is_valid() {
            return Err(Error::lost(self.name()).into());
        }
        store.write_fenced(self.name(), self.fence(), write).await
    }

    /// Releases the lock and waits for confirmation. Dropping the guard releases it in the background.
    ///
    /// # Errors
    /// Returns the cluster's error. Renewal stops in any case, so the lease then expires by itself.
    pub async fn release(self) -> Result<(), Error> {
        self.renewal.abort();
        self.hold.release().await
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.renewal.abort();
        self.hold.abandon();
    }
}
