use std::sync::Arc;

use tokio::time::Instant;

use super::{ConnectionLine, WatchedConnection};

/// An attempt of a call. When it is dropped without an answer, by a timeout here or by a caller who gave up, that
/// counts.
pub(super) struct CallAttempt<'a> {
    link: &'a WatchedConnection,
    line: &'a Arc<ConnectionLine>,
    began: Instant,
    open: bool,
}

impl<'a> CallAttempt<'a> {
    pub(super) fn new(link: &'a WatchedConnection, line: &'a Arc<ConnectionLine>) -> Self {
        Self { link, line, began: Instant::now(), open: true }
    }

    /// The server is there, whatever it said.
    pub(super) fn answered(mut self) {
        self.open = false;
        self.line.watchdog.lock().answered();
    }

    /// The connection is known to be broken, and reconnects by itself.
    pub(super) fn broken(mut self) {
        self.open = false;
    }
}

impl Drop for CallAttempt<'_> {
    fn drop(&mut self) {
        // A caller with little patience says little about the server.
        if self.open && self.began.elapsed() >= self.link.attempt_timeout / 2 {
            self.link.unanswered(self.line, self.began);
        }
    }
}
