//! Sent idempotent commands: a duplicate gets the stored outcome, and every other end of the claim is a reply.
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::time::Instant;
use tracing::{error, warn};

use super::serve::{EndpointServer, SharedEndpoint, answered};
use crate::{
    backend::{
        coordinator::leadership::Fence,
        store::{ClaimKey, StoreError, StoredOutcome},
        transport::{Incoming, Response},
    },
    handler::{OnStoreError, behavior::Answer},
    message::{
        caller::CALLER_HEADER,
        denied::Denied,
        envelope::Envelope,
        error::DeliveryError,
        payload::{MessageBody, Payload},
    },
    runtime::{
        claim::{ClaimEnd, ClaimedMessage, LostLeases, NoRerun, OwnedClaim, Waiter},
        context::{Context, OutcomeRecord},
        dispatch::HandlerEndpoint,
        metrics::Repeat,
        node::NodeInner,
        outbox::CommitError,
    },
};

const LOST_ROLE: &str =
    "the caller has lost a role since the first request with this idempotency key, which may have run";

/// An idempotent command whose caller waits for the reply.
struct SentCommand<'a> {
    server: &'a EndpointServer,
    body: Arc<dyn MessageBody>,
    incoming: &'a Incoming,
    deadline: Instant,
    fence: Option<Fence>,
    /// True if the handler ran without an outcome, because its lease was lost or its writes conflicted.
    ran_before: AtomicBool,
}

impl EndpointServer {
    pub(super) async fn serve_once(
        &self,
        body: Arc<dyn MessageBody>,
        incoming: &Incoming,
        deadline: Instant,
        fence: Option<Fence>,
    ) -> Result<Response, DeliveryError> {
        let command = SentCommand { server: self, body, incoming, deadline, fence, ran_before: false.into() };
        let served = command.serve().await;
        served.map_err(|failed| if command.ran_before.into_inner() { failed.after_a_run() } else { failed })
    }
}

impl SentCommand<'_> {
    async fn serve(&self) -> Result<Response, DeliveryError> {
        let Self { server, incoming, .. } = *self;
        let SharedEndpoint { node, endpoint } = &**server;
        let key = &Arc::new(node.claim_key(endpoint.info.name, &incoming.envelope));
        let body = &*self.body;
        let fingerprint = endpoint
            .fingerprint(body, incoming, &node.config.limits)
            .map_err(|error| DeliveryError::Undecodable(error.to_string()))?;
        let (message_id, waiter) = (incoming.envelope.id(), Waiter::Caller(self.deadline));
        let lost = &LostLeases::default();
        let message = ClaimedMessage { server, key, message_id, fingerprint, body, incoming, waiter, lost };
        match message.run(|claim| self.attempt(claim)).await {
            ClaimEnd::Ran(served) => served,
            ClaimEnd::Done(outcome) => {
                if incoming.envelope.headers.get(CALLER_HEADER).is_some() {
                    Box::pin(endpoint.check_replay(self.body.clone(), self.context(), outcome.clone()))
                        .await?;
                }
                if let Some(metrics) = &endpoint.metrics {
                    metrics.repeated(Repeat::Reply);
                }
                Ok(endpoint.replay(outcome))
            }
            ClaimEnd::KeyReused => Err(DeliveryError::KeyReused),
            ClaimEnd::LostRole => Err(Denied::forbidden(LOST_ROLE).into()),
            ClaimEnd::Unchecked(error) => Err(DeliveryError::Unavailable(error.to_string())),
            ClaimEnd::Interrupted => Err(DeliveryError::InProgress),
            ClaimEnd::Contended => Err(NoRerun::OutOfTime.into()),
            ClaimEnd::StoreFailed(error) => Box::pin(self.serve_without_store(&error)).await,
            ClaimEnd::Unrecorded { fault, .. } => {
                let line = || error!(error = %fault, "failed to store a command's outcome");
                node.log_about(incoming, &endpoint.info.title, line);
                Err(DeliveryError::Faulted(fault))
            }
        }
    }

    /// Runs the handler once and commits its outcome. A fault is not an outcome, so it releases the claim.
    async fn attempt(&self, claim: OwnedClaim<'_>) -> Result<Result<Response, DeliveryError>, CommitError> {
        let SharedEndpoint { node, endpoint } = &**self.server;
        let attempts_before = claim.attempt.saturating_sub(1);
        let mut cx = self.context();
        cx.set_attempts_before(attempts_before);
        cx.set_claim(claim.holder.fence, claim.message_id);
        cx.set_place(|| OutcomeRecord::Claim(Box::new(claim.key.clone())));
        let cx = Arc::new(cx);
        let ended = async {
            let witness = claim.witness(&cx);
            let delivered = claim.guard(self.server.run(self.body.clone(), cx.clone())).await?;
            drop(witness);
            let stored =
                |answer: &Answer| endpoint.stored_outcome(answer).map_err(|failed| cx.logged(failed));
            match delivered.and_then(|answer| Ok((stored(&answer)?, answer))) {
                Ok((outcome, answer)) => {
                    claim.commit(&outcome, node.config.retention, &cx.take_staged()).await?;
                    cx.forget_steps().await;
                    Ok(answered(Ok(answer), false))
                }
                Err(failed) => {
                    Box::pin(cx.review_steps(&failed)).await;
                    claim.release().await;
                    let failed = failed.after_attempts(cx.attempt() - attempts_before);
                    failed.conflict().map_or(Ok(Err(failed)), |conflict| Err(CommitError::Conflict(conflict)))
                }
            }
        };
        ended.await.inspect_err(|_| {
            self.ran_before.fetch_or(cx.attempt() > attempts_before, Ordering::Relaxed);
        })
    }

    /// Runs the handler without a claim if its options allow that. The claim of a newer release may hold an outcome, so
    /// it never does.
    async fn serve_without_store(&self, error: &StoreError) -> Result<Response, DeliveryError> {
        let SharedEndpoint { node, endpoint } = &**self.server;
        let name = endpoint.info.name;
        let is_outage = error.newer_format().is_none();
        if is_outage && endpoint.info.options.on_store_error == OnStoreError::Proceed {
            if let Some(requests) = node.outage_lines.unclaimed.count() {
                warn!(name, requests, %error, "running without an idempotency claim; a duplicate may run again");
            }
            return answered(self.server.run(self.body.clone(), Arc::new(self.context())).await, false);
        }
        if is_outage && let Some(requests) = node.outage_lines.refused.count() {
            warn!(name, requests, %error, "command rejected: the idempotency store is unavailable");
        }
        let store = node.stores.idempotency.name();
        Err(endpoint.count_not_admitted(DeliveryError::Unavailable(format!("{store}: {error}"))))
    }

    fn context(&self) -> Context {
        let deadline = self.server.endpoint.deadline(Some(self.deadline));
        let mut cx = Context::new(self.server.clone(), self.incoming.envelope.clone(), deadline);
        cx.set_leading(self.fence);
        cx
    }
}

impl HandlerEndpoint {
    /// An answer as it is stored.
    pub(crate) fn stored_outcome(&self, answer: &Answer) -> Result<StoredOutcome, DeliveryError> {
        let bytes = match self.read.encode_answer(&*answer.body, StoredOutcome::CODEC) {
            Some(bytes) => bytes,
            None => answer.body.encode(StoredOutcome::CODEC).map_err(DeliveryError::fault)?,
        };
        if bytes.len() > StoredOutcome::BYTES_MAX {
            return Err(DeliveryError::fault(
                "the reply is larger than the limit for a stored outcome (256 KiB)",
            ));
        }
        Ok(StoredOutcome { rejected: answer.is_rejected(), answer: bytes })
    }

    /// A stored outcome as an answer.
    fn replay(&self, outcome: StoredOutcome) -> Response {
        // No encoded reply is empty.
        if outcome.answer.is_empty() {
            let text =
                "the job with this key has succeeded, but its reply was too large or could not be encoded";
            return Response::Failed(DeliveryError::fault(text));
        }
        let rejected = outcome.rejected;
        let payload = Payload::Answer(self.read.stored(outcome));
        if rejected {
            Response::Rejected { payload, replayed: true }
        } else {
            Response::Replied { payload, replayed: true }
        }
    }
}

impl NodeInner {
    /// The record of one idempotent command.
    pub(crate) fn claim_key(&self, name: &str, envelope: &Envelope) -> ClaimKey {
        let key = match &envelope.idempotency_key {
            Some(key) => key.to_string(),
            None => envelope.id().to_string(),
        };
        self.command_claim(name, self.tenant_of(envelope), key)
    }
}
