//! The answers of a node that others ask as the leader.
use std::sync::Arc;

use super::leader_only::{SETTLE, settle_forwarded};
use crate::{
    BoxFuture,
    backend::{
        forward::ForwardedRequests,
        report::{ASK, NodeInspector},
        transport::{Incoming, Response, Serve},
    },
    message::error::DeliveryError,
    runtime::{dispatch::EndpointServer, node::NodeInner},
};

/// The answer of a node that another one asks as the leader.
pub(crate) struct ForwardedAnswer(pub(crate) Arc<NodeInner>);

impl Serve for ForwardedAnswer {
    fn serve(&self, incoming: Incoming) -> BoxFuture<'static, Response> {
        let node = self.0.clone();
        Box::pin(async move {
            match &*incoming.name {
                SETTLE => return settle_forwarded(&node, incoming).await.unwrap_or_else(Response::Failed),
                ASK => return NodeInspector::new(&node).respond(&incoming.payload).await,
                _ => {}
            }
            match node.endpoints.get(&*incoming.name).cloned() {
                Some(endpoint) => EndpointServer::new(node, endpoint).forwarded(incoming).await,
                None => Response::Failed(DeliveryError::NoHandler),
            }
        })
    }

    fn forwarded_names(&self) -> Option<Vec<&'static str>> {
        let infos = self.0.endpoints.values().map(|endpoint| &endpoint.info);
        let mut names: Vec<_> =
            infos.filter(|info| info.options.leader.is_some()).map(|info| info.name).collect();
        if !names.is_empty() {
            names.push(SETTLE);
        }
        names.push(ASK);
        Some(names)
    }
}

impl ForwardedAnswer {
    /// The same for those who hold no node alive.
    pub(crate) fn requests(node: &Arc<NodeInner>) -> ForwardedRequests {
        let weak = Arc::downgrade(node);
        let serve = move |incoming| match weak.upgrade() {
            Some(node) => Self(node).serve(incoming),
            None => {
                let stopped = DeliveryError::Unavailable("the node stopped".to_owned());
                Box::pin(std::future::ready(Response::Failed(stopped))) as BoxFuture<'static, Response>
            }
        };
        ForwardedRequests::new(node.config.limits, Arc::new(serve))
    }
}
