//! Ends a SQLite statement that nobody waits for. It runs on its connection's thread, so dropping its future does not end it.
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// While it is raised, the statements of the connection that watches it fail.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    pub(crate) fn set(&self, is_raised: bool) {
        self.0.store(is_raised, Ordering::SeqCst);
    }

    /// Returns the callback that tells SQLite whether to go on.
    #[cfg(feature = "sqlite")]
    pub(crate) fn may_continue(&self) -> impl Fn() -> bool + Send + use<> {
        let is_raised = Arc::clone(&self.0);
        move || !is_raised.load(Ordering::SeqCst)
    }
}
