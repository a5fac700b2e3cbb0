//! Operating on jobs by wire name, for the dashboard, the CLI and tests.
mod error;
mod give_up;
mod history;
mod letter_search;
mod listing;
mod mailbox;
mod report;
mod request;

use std::{sync::Arc, time::SystemTime};

use tokio::time::Instant;
use uuid::Uuid;

pub use error::{JobAdminError, JobAdminErrorKind};
pub use history::{HistoryDetail, HistoryEntry, KeyHistory};
pub use mailbox::JobMailbox;
pub use report::{JobPhase, JobReport, WorkflowPage};
pub use request::{JobReply, JobRequest, NewJob};

use crate::{
    backend::transport::{Outgoing, PARTITION_UNKEYED, TransportErrorKind, partition_of},
    message::{MessageKind, codec::Codec, envelope::Envelope, payload::Payload},
    runtime::{dispatch::HandlerEndpoint, mediator::Mediator, tenant::TENANT_END},
    schedule::Tick,
    workflow::{JobErrorKind, KeyUse, UntypedJob},
};

/// Lists, inspects, cancels and starts the jobs that this node handles, by wire name.
///
/// It is meant for tools. In application code, [`Mediator::job`] and [`Mediator::enqueue`] are typed.
///
/// In an app with [tenants](crate::App::tenant), it writes a key as `TENANT/KEY`. If the mediator has a tenant or a caller,
/// all other jobs are unknown, and running a schedule is `Forbidden`.
#[derive(Debug, Clone)]
pub struct JobAdmin {
    mediator: Mediator,
}

impl Mediator {
    /// Returns a handle for listing this service's waiting workflows and for running its schedules on demand.
    pub fn jobs(&self) -> JobAdmin {
        JobAdmin { mediator: self.clone() }
    }
}

impl JobAdmin {
    /// The maximum number of workflows on a page.
    pub const PAGE_MAX: usize = 100;

    /// Returns a job's state, its finished steps and its result.
    ///
    /// # Errors
    /// Returns an error if this node does not handle the command, the job is unknown, or the stores are unavailable.
    pub async fn report(&self, command: &str, key: &str) -> Result<JobReport, JobAdminError> {
        self.handler_of(command)?;
        let job = self.job(command, key)?;
        let report = JobReport::of(command, key, job.state().await?);
        let mut report = report.ok_or_else(|| JobAdminError::unknown_job(command, key))?;
        if matches!(report.state, JobPhase::Running | JobPhase::Retrying) {
            report.failure = job.failure().await?;
        }
        Ok(report.with_steps(job.steps().await?, report::STEPS_MAX))
    }

    /// Cancels a workflow, like [`Job::cancel`](crate::job::Job::cancel).
    ///
    /// While the handler is paused, an operator can also cancel a job that is due and has not started. The call then succeeds
    /// for any key, because a queue cannot be searched.
    ///
    /// # Errors
    /// Returns an error if this node does not handle the command, the job is unknown or finished, or the stores are
    /// unavailable.
    pub async fn cancel(&self, command: &str, key: &str) -> Result<(), JobAdminError> {
        let handler = self.handler_of(command)?;
        match self.job(command, key)?.cancel().await {
            Err(error)
                if error.kind() == JobErrorKind::Unknown && self.cancel_queued(handler, key).await? =>
            {
                Ok(())
            }
            cancelled => Ok(cancelled?),
        }
    }

    /// Enqueues one extra tick for a scheduled handler, such as `Reports::nightly`. Returns the tick's wire name.
    ///
    /// The tick is due now, and the handler's regular ticks do not change. `id` becomes the key of the job, so
    /// repeating the call with the same ID runs the handler once.
    ///
    /// # Errors
    /// Returns an error if this node has no such schedule, or the broker does not confirm the tick.
    pub async fn run_schedule(&self, handler: &str, id: Uuid) -> Result<&'static str, JobAdminError> {
        self.mediator.viewer().check_operator("run a schedule").map_err(JobAdminError::forbidden)?;
        let all = self.mediator.node.endpoints.values().map(|endpoint| &endpoint.info);
        let scheduled: Vec<_> = all.filter(|info| info.options.schedule.is_some()).collect();
        let Some(name) = scheduled.iter().find(|info| info.title == handler).map(|info| info.name) else {
            let mut known: Vec<_> = scheduled.iter().map(|info| format!("`{}`", info.title)).collect();
            known.sort_unstable();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            let text = format!("`{handler}` is not a scheduled handler of this service, which has: {known}");
            return Err(JobAdminError::new(JobAdminErrorKind::NoHandler, text));
        };
        let payload = Payload::Message(Arc::new(Tick {
            due: self.mediator.node.transport.timestamp().into(),
            missed: 0,
        }));
        let (kind, envelope) = (MessageKind::Command, Envelope::with_id(id));
        self.store(Outgoing { name, kind, partition: PARTITION_UNKEYED, payload, envelope }, None).await?;
        Ok(name)
    }

    /// Decodes and validates a command before it is stored, so that a mistake does not become a dead letter.
    async fn enqueue(&self, job: NewJob) -> Result<&'static str, JobAdminError> {
        let NewJob { id, command, json, key, headers, delay } = job;
        let invalid = |text: String| JobAdminError::new(JobAdminErrorKind::Invalid, text);
        let endpoint = self.handler_of(&command)?;
        if endpoint.info.options.schedule.is_some() {
            return Err(invalid(format!("`{command}` is the tick of a schedule; run the schedule instead")));
        }
        let payload = Payload::Bytes { codec: Codec::Json, bytes: json.into() };
        let body = endpoint
            .read(&payload, &self.mediator.node.config.limits)
            .map_err(|error| JobAdminError::new(JobAdminErrorKind::Undecodable, error.to_string()))?;
        let mut envelope = Envelope::with_id(id);
        body.validate()
            .and_then(|()| envelope.set_key(key))
            .and_then(|()| headers.iter().try_for_each(|(name, value)| envelope.add_header(name, value)))
            .and_then(|()| self.mediator.node.check_tenant(&endpoint.info, Some(&envelope)))
            .map_err(|violations| invalid(format!("{command}: {violations}")))?;
        let due = |delay| {
            self.mediator
                .node
                .transport
                .now()
                .checked_add(delay)
                .ok_or_else(|| invalid("the delay is too long".to_owned()))
        };
        let due = delay.map(due).transpose()?;
        let (name, partition) =
            (endpoint.info.name, body.key().map_or(PARTITION_UNKEYED, |key| partition_of(&key)));
        let job = Outgoing { name, kind: MessageKind::Command, partition, payload, envelope };
        if self.mediator.node.key_use(&job, due, self.deadline()).await == KeyUse::OtherPayload {
            return Err(invalid(format!(
                "{command}: the idempotency key was used with another payload; use a new key"
            )));
        }
        self.store(job, due).await?;
        Ok(name)
    }

    async fn store(&self, mut job: Outgoing, due: Option<SystemTime>) -> Result<(), JobAdminError> {
        job.envelope.source = Some(self.mediator.node().into());
        let stored = self.mediator.node.store_job(job, due, self.deadline()).await;
        stored.map(drop).map_err(|error| {
            let fate = match error.kind() {
                TransportErrorKind::TimedOut | TransportErrorKind::Disconnected => "may or may not be stored",
                _ => "was not stored",
            };
            JobAdminError::new(JobAdminErrorKind::Unavailable, format!("the job {fate}: {error}"))
        })
    }

    /// Finds a job by its key as operators see it.
    #[doc(hidden)]
    pub fn job(&self, command: &str, key: &str) -> Result<UntypedJob, JobAdminError> {
        let node = &self.mediator.node;
        let Some(header) = node.tenant_header.as_deref().filter(|_| !node.is_tick(command)) else {
            return Ok(self.mediator.job_by_name(command, key));
        };
        let Some((tenant, own_key)) = key.split_once(TENANT_END) else {
            let text = format!("the service has tenants: write the key as `TENANT{TENANT_END}{key}`");
            return Err(JobAdminError::new(JobAdminErrorKind::Invalid, text));
        };
        let is_own = || self.mediator.required_tenant().is_ok_and(|own| own.as_deref() == Some(tenant));
        if !self.mediator.viewer().is_operator() && !is_own() {
            return Err(JobAdminError::unknown_job(command, key));
        }
        Ok(self.mediator.with_header(header, tenant).job_by_name(command, own_key))
    }

    /// Other services may share the broker and the stores, so a node acts only on the commands that it handles.
    fn handler_of(&self, command: &str) -> Result<&HandlerEndpoint, JobAdminError> {
        let endpoint = self.mediator.node.endpoints.get(command);
        endpoint
            .map(|endpoint| &**endpoint)
            .filter(|endpoint| endpoint.info.kind == MessageKind::Command)
            .ok_or_else(|| {
                let text =
                    format!("the service {} does not handle a command `{command}`", self.mediator.service());
                JobAdminError::new(JobAdminErrorKind::NoHandler, text)
            })
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.mediator.node.config.request_timeout
    }
}
