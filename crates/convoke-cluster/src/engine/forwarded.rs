//! The application on top of a node of the cluster: it handles what is for the leader.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use convoke_core::{
    DeliveryError,
    backend::{
        coordinator::{ForwardedRequests, frame},
        transport::Response,
    },
    codec::Limits,
};

use super::{net::ASK_BYTES_MAX, rpc::MemberResponse};
use crate::ErrorKind;

/// The most bytes of a request, or of its answer. What stands around it takes little.
pub(crate) const REQUEST_BYTES_MAX: usize = ASK_BYTES_MAX - 1024;

/// The application's node, once it runs. Clones are the same.
#[derive(Debug, Clone, Default)]
pub(crate) struct ForwardedHandler(Arc<OnceLock<ForwardedRequests>>);

impl ForwardedHandler {
    /// From now on requests are handed to it. Only the first one counts: a node of a cluster belongs to one application.
    pub(crate) fn runs(&self, requests: ForwardedRequests) {
        if self.0.set(requests).is_err() {
            tracing::error!("this cluster node already belongs to another app; use one cluster node per app");
        }
    }

    /// The bounds of its messages.
    pub(crate) fn limits(&self) -> Limits {
        self.0.get().map(|requests| *requests.limits()).unwrap_or_default()
    }

    /// Handles a request that another member forwarded to this one as to the leader.
    pub(crate) async fn handle(&self, request: &[u8]) -> MemberResponse {
        let Some(requests) = self.0.get() else {
            let message = "the application has not started on this node".to_owned();
            return MemberResponse::Failed { kind: ErrorKind::Unavailable, message };
        };
        let answer = requests.handle(request).await;
        MemberResponse::Handled(if answer.len() > REQUEST_BYTES_MAX {
            too_large(answer.len())
        } else {
            answer
        })
    }
}

/// The handler ran, and its caller is told so.
fn too_large(bytes: usize) -> Bytes {
    let text = format!("the reply has {bytes} bytes, and the limit between members is {REQUEST_BYTES_MAX}");
    frame::answer(Response::Failed(DeliveryError::fault(text)))
}
