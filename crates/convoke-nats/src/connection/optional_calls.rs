//! Calls that the NATS user may lack the permission for, without that being a problem of the node.

use convoke_core::backend::sync::Mutex;
use tokio::sync::oneshot;

use super::denied::DeniedSubject;

/// The optional calls in flight. The server reports a denial by its subject alone, and never answers the call.
#[derive(Debug, Default)]
pub(crate) struct OptionalCalls(Mutex<Vec<(String, oneshot::Sender<()>)>>);

impl OptionalCalls {
    /// Runs a call that publishes to `subject`. Returns `None` if the server denies that.
    pub(crate) async fn run<T>(&self, subject: String, call: impl Future<Output = T>) -> Option<T> {
        let (deny, denied) = oneshot::channel();
        {
            let mut calls = self.0.lock();
            calls.retain(|(_, deny)| !deny.is_closed());
            calls.push((subject, deny));
        }
        tokio::select! {
            answer = call => Some(answer),
            _ = denied => None,
        }
    }

    /// Ends the call that this denial is about. Returns `false` if there is none.
    pub(super) fn deny(&self, denied: &DeniedSubject) -> bool {
        let mut calls = self.0.lock();
        let is_meant = |(subject, deny): &(String, oneshot::Sender<()>)| {
            !denied.subscribe && *subject == denied.subject && !deny.is_closed()
        };
        calls.iter().position(is_meant).is_some_and(|at| calls.remove(at).1.send(()).is_ok())
    }
}
