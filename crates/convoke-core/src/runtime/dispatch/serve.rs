use std::{
    ops::Deref,
    sync::{Arc, atomic::Ordering},
};

use futures_util::FutureExt;
use tokio::time::Instant;

use crate::{
    BoxFuture,
    backend::transport::{Incoming, Response, Serve},
    base::clock::unix_ms,
    handler::behavior::{Delivered, Delivery},
    message::{
        codec::Codec,
        error::DeliveryError,
        payload::{MessageBody, Payload},
    },
    runtime::{
        claim::{Conflicts, Waiter},
        context::Context,
        dispatch::{HandlerEndpoint, leader_only::LeaderRequest},
        metrics::NotAdmitted,
        node::NodeInner,
    },
};

/// A handler and its node, as a transport sees it. One count for both, because each call has it.
#[derive(Clone)]
pub(crate) struct EndpointServer(Arc<SharedEndpoint>);

/// The parts that an [`EndpointServer`] shares. Its count has a cache line of its own.
#[repr(align(64))]
pub(crate) struct SharedEndpoint {
    pub(crate) node: Arc<NodeInner>,
    pub(crate) endpoint: Arc<HandlerEndpoint>,
}

impl Deref for EndpointServer {
    type Target = SharedEndpoint;

    fn deref(&self) -> &SharedEndpoint {
        &self.0
    }
}

impl Serve for EndpointServer {
    fn serve(&self, incoming: Incoming) -> BoxFuture<'static, Response> {
        // Nothing around it: each layer of futures would hold what arrived once more.
        let Payload::Bytes { codec, .. } = incoming.payload else {
            return Box::pin(self.clone().handle(incoming).map(failed_or_not));
        };
        let server = self.clone();
        Box::pin(
            self.clone()
                .handle(incoming)
                .map(move |served| server.endpoint.encoded(failed_or_not(served), codec)),
        )
    }
}

impl EndpointServer {
    pub(crate) fn new(node: Arc<NodeInner>, endpoint: Arc<HandlerEndpoint>) -> Self {
        Self(Arc::new(SharedEndpoint { node, endpoint }))
    }

    /// The same server with a count of its own.
    pub(crate) fn apart(&self) -> Self {
        Self::new(self.node.clone(), self.endpoint.clone())
    }

    /// Handles one request from its arrival to its answer.
    async fn handle(self, incoming: Incoming) -> Result<Response, DeliveryError> {
        let SharedEndpoint { node, endpoint } = &*self;
        let _admitted = endpoint.gate.admit().map_err(|full| endpoint.count_not_admitted(full))?;
        let now = Instant::now();
        let (deadline, body) = endpoint.opened(node, &incoming, now)?;
        if endpoint.info.options.leader.is_some() {
            let asked = LeaderRequest { body, incoming, deadline, forwarded: false };
            return Box::pin(self.serve_led(asked)).await;
        }
        endpoint.admit_request(node).map_err(|refused| endpoint.count_not_admitted(refused))?;
        if endpoint.info.idempotent {
            // a box of its own: it is large, and most requests are not idempotent
            return Box::pin(self.serve_once(body, &incoming, deadline, None)).await;
        }
        if endpoint.info.read.is_fresh {
            Box::pin(endpoint.wait_until_fresh(node, deadline)).await?;
        }
        let cx = Context::new(self.clone(), incoming.envelope, endpoint.deadline(Some(deadline)));
        if endpoint.may_rerun() {
            return Box::pin(self.serve_writing(body, cx)).await;
        }
        answered(endpoint.run(node, Delivery { body, cx: Arc::new(cx) }).await, false)
    }

    /// Runs again while another writer was faster.
    pub(super) async fn serve_writing(
        &self,
        body: Arc<dyn MessageBody>,
        cx: Context,
    ) -> Result<Response, DeliveryError> {
        let cx = Arc::new(cx);
        let mut conflicts = Conflicts::default();
        loop {
            match self.run(body.clone(), cx.clone()).await {
                Err(failed) if let Some(conflict) = failed.conflict() => {
                    let waited =
                        Box::pin(conflicts.back_off(conflict, self, Waiter::Caller(cx.deadline()))).await;
                    waited.map_err(|end| cx.logged(end.into()))?;
                }
                Err(failed) if conflicts.count() > 0 => return Err(failed.after_a_run()),
                Err(failed) => return Err(failed.after_attempts(cx.attempt())),
                delivered => {
                    if !self.endpoint.writes && !cx.has_staged() {
                        self.endpoint.may_take_transaction.store(false, Ordering::Relaxed);
                    }
                    return answered(delivered, false);
                }
            }
        }
    }

    pub(super) async fn run(&self, body: Arc<dyn MessageBody>, cx: Arc<Context>) -> Delivered {
        self.endpoint.run(&self.node, Delivery { body, cx }).await
    }
}

impl HandlerEndpoint {
    /// Encodes the answer to an encoded request here, where its type is known. What fails is left for the transport to report.
    pub(super) fn encoded(&self, mut response: Response, codec: Codec) -> Response {
        if let Response::Replied { payload, .. } | Response::Rejected { payload, .. } = &mut response
            && let Payload::Answer(answer) = payload
            && let Some(bytes) = self.read.encode_answer(&**answer, codec)
        {
            *payload = Payload::Bytes { codec, bytes };
        }
        response
    }

    fn count_stale(&self) {
        if let Some(metrics) = &self.metrics {
            metrics.refused(NotAdmitted::Stale);
        }
    }

    /// Until when somebody waits, and what is asked; or what is wrong with it.
    pub(super) fn opened(
        &self,
        node: &NodeInner,
        incoming: &Incoming,
        now: Instant,
    ) -> Result<(Instant, Arc<dyn MessageBody>), DeliveryError> {
        let deadline = match &incoming.envelope.expiry {
            Some(expiry) if expiry.is_stale_at(unix_ms()) => {
                self.count_stale();
                return Err(DeliveryError::TimedOut);
            }
            Some(expiry) => incoming.received + expiry.remaining,
            None => incoming.received + node.config.request_timeout,
        };
        if deadline <= now {
            self.count_stale();
            return Err(DeliveryError::TimedOut); // the caller has given up: no work is started for nobody
        }
        node.check_tenant(&self.info, Some(&incoming.envelope)).map_err(DeliveryError::Invalid)?;
        if incoming.envelope.has_key_header {
            self.check_key_header(node, &incoming.envelope)?;
        }
        let body = self
            .read(&incoming.payload, &node.config.limits)
            .map_err(|error| DeliveryError::Undecodable(error.to_string()))?;
        body.validate().map_err(DeliveryError::Invalid)?;
        Ok((deadline, body))
    }
}

fn failed_or_not(served: Result<Response, DeliveryError>) -> Response {
    served.unwrap_or_else(Response::Failed)
}

/// A delivery's end as an answer.
pub(super) fn answered(delivered: Delivered, replayed: bool) -> Result<Response, DeliveryError> {
    let answer = delivered?;
    let rejected = answer.is_rejected();
    let payload = Payload::Answer(answer.body);
    Ok(if rejected {
        Response::Rejected { payload, replayed }
    } else {
        Response::Replied { payload, replayed }
    })
}
