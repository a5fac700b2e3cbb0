//! Ends messages that an operator no longer wants: those that keep failing, and jobs that wait for a paused handler.
use std::{
    fmt::Display,
    time::{Duration, UNIX_EPOCH},
};

use futures_util::future::try_join_all;
use tokio::time::sleep;
use tracing::info;

use super::{JobAdmin, JobAdminError, JobAdminErrorKind, JobReply};
use crate::{
    backend::transport::{DelayedCommand, Outgoing, PARTITION_UNKEYED, TransportError},
    base::clock::millis,
    message::{MessageKind, envelope::Envelope},
    runtime::{
        circuit::{MessageNames, OperatorOrder},
        context::derived_id,
        dispatch::HandlerEndpoint,
        node::why_never_paused,
        tenant::TENANT_END,
    },
};

/// The delayed commands that one request examines.
const BATCH: usize = 128;
/// The time in which every node reads a new order.
const SPREADS_WITHIN: Duration = Duration::from_millis(2500);
/// A retry that is due this soon is left where it is, because moving it could make a second copy.
const DUE_SOON: Duration = Duration::from_secs(3);
/// How far a node's reading of the broker's clock may be off.
const CLOCK_ERROR: Duration = Duration::from_millis(100);

impl JobAdmin {
    /// Performs [`JobRequest::GiveUp`](super::JobRequest::GiveUp).
    pub(super) async fn give_up(
        &self,
        mut order: OperatorOrder,
        preview: bool,
        after: Option<u64>,
    ) -> Result<JobReply, JobAdminError> {
        let node = &self.mediator.node;
        order.handler = self.mediator.pauses().full_name(&order.handler, [])?;
        let named = node.activity.handlers.iter().filter(|one| one.info.title == order.handler);
        let handlers: Vec<_> = named.filter(|one| why_never_paused(&one.info).is_none()).collect();
        let problem = match (node.tenant_header.is_some(), &order.tenant, &order.key) {
            _ if handlers.is_empty() => Some("the handler has no dead letters"),
            (false, Some(_), _) => Some("the service has no tenants"),
            (true, None, Some(_)) => Some("the service has tenants, so a key needs its tenant"),
            (_, tenant, key) => tenant
                .iter()
                .chain(key)
                .any(|text| text.len() > Envelope::KEY_BYTES_MAX)
                .then_some("a key or tenant may have at most 255 bytes"),
        };
        if let Some(problem) = problem {
            return Err(JobAdminError::new(JobAdminErrorKind::Invalid, problem));
        }
        let Some(after) = after else {
            let messages = handlers.iter().map(|one| one.circuit.count_failing(&order)).sum();
            if !preview {
                order.failing_before = node.transport.now_ms() + 1;
                node.pauses.add_order(&order, order.failing_before).await.map_err(unconfirmed)?;
                info!(handler = order.handler, "an operator ended the retries of failing messages");
                sleep(SPREADS_WITHIN).await;
            }
            let has_jobs = handlers.iter().any(|one| one.info.kind == MessageKind::Command);
            return Ok(JobReply::Failing { messages, next: has_jobs.then_some(0) });
        };
        let page = node.transport.delayed(after, BATCH, self.deadline()).await.map_err(unconfirmed)?;
        let selected = |job: DelayedCommand| {
            let handler = handlers.iter().find(|one| one.info.name == job.name && job.envelope.is_retry())?;
            let body =
                job.payload.as_ref().and_then(|payload| handler.read(payload, &node.config.limits).ok());
            order
                .selects(&MessageNames::of(node, &job.envelope, body.as_deref()))
                .then_some((handler.info.name, job))
        };
        let jobs: Vec<_> = page.commands.into_iter().filter_map(selected).collect();
        let messages = jobs.len();
        if !preview {
            try_join_all(jobs.into_iter().map(|(name, job)| self.make_due(name, job)))
                .await
                .map_err(unconfirmed)?;
        }
        Ok(JobReply::Failing { messages, next: page.next })
    }

    /// Replaces a delayed retry with one that is due now. The node that receives it applies the order.
    async fn make_due(&self, name: &'static str, job: DelayedCommand) -> Result<(), TransportError> {
        let (transport, mut envelope) = (&self.mediator.node.transport, job.envelope);
        let Some(payload) = job.payload.filter(|_| job.due > transport.now() + DUE_SOON) else {
            return Ok(());
        };
        let delayed = envelope.id();
        envelope.set_id(derived_id(delayed, self.mediator.service(), "convoke give up", 0));
        let copy =
            Outgoing { name, kind: MessageKind::Command, partition: PARTITION_UNKEYED, payload, envelope };
        transport.enqueue(copy, None, self.deadline()).await?;
        transport.cancel(delayed, self.deadline()).await.map(drop)
    }

    /// Cancels the job that may be in a paused handler's queue under this key. Returns `false` if the handler is not paused.
    ///
    /// A queue cannot be searched by key. Every node reads the order before it reads the end of the pause.
    pub(super) async fn cancel_queued(
        &self,
        endpoint: &HandlerEndpoint,
        key: &str,
    ) -> Result<bool, JobAdminError> {
        let (node, handler) = (&self.mediator.node, endpoint.info.title.clone());
        if !self.mediator.viewer().is_operator()
            || !node.pauses.read().await.map_err(unconfirmed)?.contains_key(&handler)
        {
            return Ok(false);
        }
        let (tenant, key) = match key.split_once(TENANT_END).filter(|_| node.tenant_header.is_some()) {
            Some((tenant, key)) => (Some(tenant.to_owned()), key),
            None => (None, key),
        };
        let queued_before =
            millis(node.transport.now().duration_since(UNIX_EPOCH).unwrap_or_default() + CLOCK_ERROR);
        let order =
            OperatorOrder { handler, tenant, key: Some(key.to_owned()), failing_before: 0, queued_before };
        node.pauses.add_order(&order, queued_before).await.map_err(unconfirmed)?;
        sleep(2 * CLOCK_ERROR).await; // a job that is enqueued after this call is not cancelled
        Ok(true)
    }
}

fn unconfirmed(error: impl Display) -> JobAdminError {
    let text = format!("failed to complete the request ({error}); it is safe to repeat it");
    JobAdminError::new(JobAdminErrorKind::Unavailable, text)
}
