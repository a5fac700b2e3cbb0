//! Inspecting and cancelling enqueued commands.
mod cancellation;
mod dead;
mod error;
pub(super) mod finished;
mod keyed;
mod lost_timer;
mod note;
pub(super) mod record;
mod retry;
mod state;

use std::{
    fmt::{self, Display},
    marker::PhantomData,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::{
    awaited::AwaitedEvents,
    continuation::{BROKER_TIMEOUT, enqueue},
    steps_record::StepsRecord,
};
use crate::{
    backend::{
        store::{ClaimKey, ClaimStatus, StoreError, StoredOutcome, VersionedRecord},
        transport::TransportErrorKind,
    },
    message::{Command, envelope::Envelope},
    runtime::{context::derived_id, mediator::Mediator, node::NodeInner},
};
use cancellation::UNCHECKED_MAX;
pub(crate) use dead::{DeadStage, note_dead_letter};
pub use error::{JobError, JobErrorKind};
pub(crate) use keyed::KeyUse;
pub(crate) use lost_timer::QueueWatch;
use record::JobRecord;
pub use retry::FailedAttempt;
pub(crate) use retry::RetryCopy;
pub use state::{JobState, JobStep, JobWait};

/// The longest wire name that is looked up.
const NAME_BYTES_MAX: usize = 256;

/// A handle to an enqueued command. Get one from [`Mediator::job`].
pub struct Job<C> {
    untyped: UntypedJob,
    command: PhantomData<fn() -> C>,
}

/// A [`Job`] whose command is known only by its wire name. Get one from [`Mediator::job_by_name`].
#[derive(Debug, Clone)]
pub struct UntypedJob {
    mediator: Mediator,
    command: String,
    key: String,
}

impl Mediator {
    /// Returns a handle for inspecting or cancelling the enqueued command with this idempotency key. If the
    /// command was enqueued without a key, pass its ID.
    ///
    /// The node must use the same stores and the same [tenant header](crate::App::tenant) as the service that handles
    /// the command. With tenants, it finds only the jobs of this mediator's [tenant](Self::with_header). A handler's mediator
    /// looks among the jobs that the tenant's callers share, and then among those of its message's caller.
    ///
    /// ```no_run
    /// # use convoke_core::{BoxError, Command, Mediator, job::JobState};
    /// # async fn example<Fulfil: Command>(mediator: Mediator) -> Result<(), BoxError> {
    /// let job = mediator.job::<Fulfil>("order-17");
    /// if let JobState::Waiting { event, until, .. } = job.state().await? {
    ///     println!("it waits for {event} until {until:?}");
    ///     job.cancel().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn job<C: Command>(&self, key: impl Display) -> Job<C> {
        Job { untyped: self.job_by_name(C::NAME, key), command: PhantomData }
    }

    /// Like [`job`](Self::job), for tools that have the command's wire name but not its type.
    pub fn job_by_name(&self, command: &str, key: impl Display) -> UntypedJob {
        UntypedJob { mediator: self.clone(), command: command.to_owned(), key: self.own_key(key.to_string()) }
    }
}

impl<C: Command> Job<C> {
    /// Returns a state that the job had at some moment during the call.
    ///
    /// # Errors
    /// Returns an error if the key is invalid, the store is unavailable, or the outcome cannot be decoded.
    pub async fn state(&self) -> Result<JobState<Result<C::Reply, C::Error>>, JobError> {
        let limits = self.untyped.mediator.limits();
        let decode = |StoredOutcome { rejected, answer }| match rejected {
            false => StoredOutcome::CODEC.decode(&answer, &limits).map(Ok),
            true => StoredOutcome::CODEC.decode(&answer, &limits).map(Err),
        };
        self.untyped.state().await?.try_map(decode).map_err(|error| {
            JobError::new(
                JobErrorKind::Undecodable,
                format!("failed to decode the outcome of `{}`: {error}", C::NAME),
            )
        })
    }

    /// Returns the workflow's finished steps, oldest first. A job that is done has none, because they are
    /// deleted with its outcome.
    ///
    /// # Errors
    /// Returns an error if the job is unknown or the store is unavailable.
    pub async fn steps(&self) -> Result<Vec<JobStep>, JobError> {
        self.untyped.steps().await
    }

    /// Cancels the job. If it has begun no step, its handler does not start again, and it is dead-lettered. In a workflow,
    /// the current wait and all later ones return a fault that [is a cancellation](crate::Fault::is_cancelled), unless
    /// their event was published before this call.
    ///
    /// A running handler is never interrupted, and one that does not wait again runs to its end. A dead-lettered
    /// job sees the cancellation when it is replayed. To cancel a delayed command that has not started, use
    /// [`Mediator::cancel`].
    ///
    /// # Errors
    /// Returns `Unknown` or `Finished` without changing anything. After `Unavailable`, call it again.
    pub async fn cancel(&self) -> Result<(), JobError> {
        self.untyped.cancel().await
    }
}

impl UntypedJob {
    /// Like [`Job::state`], but leaves the outcome encoded.
    ///
    /// # Errors
    /// Returns an error if the key is invalid or the store is unavailable.
    pub async fn state(&self) -> Result<JobState<StoredOutcome>, JobError> {
        self.in_time(async {
            let (key, claim) = self.look().await?;
            match claimed_state(self.node(), &self.command, &key, claim).await.map_err(JobError::of_store)? {
                JobState::Waiting { waits, is_cancelled, .. } if self.has_lost_timer(&waits).await? => {
                    Ok(JobState::GaveUp { error: lost_timer::LOST.to_owned(), is_cancelled })
                }
                JobState::Unknown => self.unclaimed_state(&key).await,
                state => Ok(state),
            }
        })
        .await
    }

    /// See [`Job::steps`].
    ///
    /// # Errors
    /// Returns an error if the job is unknown or the store is unavailable.
    pub async fn steps(&self) -> Result<Vec<JobStep>, JobError> {
        self.in_time(async {
            let Some(message_id) = self.unfinished().await? else { return Ok(Vec::new()) };
            let (identity, job) = (&self.node().identity, self.record(message_id).await?.value);
            let service = if job.service.is_empty() { &identity.service } else { &job.service };
            let scope = identity.steps_scope(service, &self.command, message_id);
            let steps = VersionedRecord::<StepsRecord>::load(&self.node().stores.inbox, scope).await;
            let step =
                |(name, at): (&str, Option<u64>)| JobStep { name: name.to_owned(), finished: at.map(time) };
            Ok(steps.map_err(JobError::of_store)?.value.history().into_iter().map(step).collect())
        })
        .await
    }

    /// See [`Job::cancel`].
    ///
    /// # Errors
    /// Returns `Unknown` or `Finished` without changing anything. After `Unavailable`, call it again.
    pub async fn cancel(&self) -> Result<(), JobError> {
        self.in_time(async {
            let Some(message_id) = self.unfinished().await? else {
                return Err(JobError::new(JobErrorKind::Finished, format!("{self} has already finished")));
            };
            let mut record = self.record(message_id).await?;
            let stream_end = self.stream_end().await?;
            let mark = |job: &mut JobRecord| {
                let is_new = job.cancelled_after.is_none();
                job.is_cancelled = true;
                job.cancelled_after.get_or_insert(stream_end);
                is_new
            };
            record.update(mark).await.map_err(JobError::of_store)?;
            if record.value.waits.is_empty() {
                sleep(UNCHECKED_MAX).await;
            }
            self.wake(message_id, &record.value).await
        })
        .await
    }

    /// Returns the latest failed attempt of a job that is running or waiting for a retry.
    pub(crate) async fn failure(&self) -> Result<Option<FailedAttempt>, JobError> {
        self.in_time(async {
            let Some(message_id) = self.unfinished().await? else { return Ok(None) };
            Ok(self.record(message_id).await?.value.failure)
        })
        .await
    }

    /// The position of the newest event, or one before all events if the transport does not report it.
    async fn stream_end(&self) -> Result<(u64, u64), JobError> {
        let (transport, by) = (&self.node().transport, Instant::now() + BROKER_TIMEOUT);
        let end = if let Some(bus) = transport.in_process()
            && let Some(end) = bus.table_end(by).await
        {
            end
        } else {
            transport.event_range(by).await.map(|range| (range.epoch, range.last))
        };
        match end {
            Ok(end) => Ok(end),
            Err(error) if error.kind() == TransportErrorKind::Refused => Ok((0, 0)),
            Err(error) => {
                Err(JobError::new(JobErrorKind::Unavailable, format!("failed to cancel {self}: {error}")))
            }
        }
    }

    /// Continues a suspended job. If none of its waiters is left, it is already running again and will see the mark.
    async fn wake(&self, message_id: Uuid, job: &JobRecord) -> Result<(), JobError> {
        for wait in &job.waits {
            let awaited = AwaitedEvents::load(
                self.node(),
                &job.service,
                self.tenant()?.as_deref(),
                &wait.event,
                &wait.key,
            )
            .await;
            let awaited = awaited.map_err(JobError::of_store)?;
            let Some(waiter) = awaited.value.waiter(wait.waiter_id) else { continue };
            let command = waiter.command(derived_id(message_id, &job.service, "convoke cancel", 0));
            let command = command.map_err(JobError::of_store)?;
            return enqueue(self.node(), command, None).await.map_err(|error| {
                JobError::new(
                    JobErrorKind::Unavailable,
                    format!("failed to wake {self}: {error}; cancel it again"),
                )
            });
        }
        Ok(())
    }

    /// Returns the job's message ID, or `None` if the job is done or was dead-lettered before it had a claim.
    async fn unfinished(&self) -> Result<Option<Uuid>, JobError> {
        match self.look().await? {
            (_, ClaimStatus::Held { message_id, .. } | ClaimStatus::Free { message_id, .. }) => {
                Ok(Some(message_id))
            }
            (key, ClaimStatus::Absent) if self.unclaimed_state(&key).await? == JobState::Unknown => {
                Err(JobError::new(
                    JobErrorKind::Unknown,
                    format!("{self} is unknown: it has not started yet, or its record has expired"),
                ))
            }
            _ => Ok(None),
        }
    }

    async fn unclaimed_state(&self, key: &ClaimKey) -> Result<JobState<StoredOutcome>, JobError> {
        let error = dead::unclaimed_error(self.node(), key).await.map_err(JobError::of_store)?;
        Ok(error.map_or(JobState::Unknown, |error| JobState::GaveUp { error, is_cancelled: false }))
    }

    async fn look(&self) -> Result<(ClaimKey, ClaimStatus), JobError> {
        let invalid = |problem: &str| JobError::new(JobErrorKind::InvalidKey, problem);
        Envelope::check_key(&self.key).map_err(invalid)?;
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        if !(1..=NAME_BYTES_MAX).contains(&self.command.len()) || !self.command.bytes().all(fits) {
            return Err(invalid("a wire name must have 1 to 256 letters, digits, `.`, `-` and `_`"));
        }
        let (node, store) = (self.node(), &self.node().stores.idempotency);
        let key = node.command_claim(&self.command, self.tenant()?.as_deref(), self.key.clone());
        match store.look(&key).await.map_err(JobError::of_store)? {
            ClaimStatus::Unsupported => Err(JobError::new(
                JobErrorKind::Unsupported,
                format!(
                    "the store `{}` cannot report jobs: implement `IdempotencyStore::look`",
                    store.name()
                ),
            )),
            ClaimStatus::Absent => {
                Ok(self.look_for_caller(&key).await?.unwrap_or((key, ClaimStatus::Absent)))
            }
            status => Ok((key, status)),
        }
    }

    /// A handler's keys are shared, but its caller may have enqueued the job directly, under a key of their own.
    async fn look_for_caller(&self, shared: &ClaimKey) -> Result<Option<(ClaimKey, ClaimStatus)>, JobError> {
        let own = self.mediator.caller().map(|caller| caller.own_key(self.key.clone()));
        let Some(key) = own.filter(|own| *own != self.key) else { return Ok(None) };
        let key = ClaimKey { scope: shared.scope.clone(), key };
        let status = self.node().stores.idempotency.look(&key).await.map_err(JobError::of_store)?;
        let is_known =
            status != ClaimStatus::Absent || self.unclaimed_state(&key).await? != JobState::Unknown;
        Ok(is_known.then_some((key, status)))
    }

    fn tenant(&self) -> Result<Option<String>, JobError> {
        if self.node().is_tick(&self.command) && self.mediator.viewer().is_operator() {
            return Ok(None);
        }
        self.mediator.required_tenant().map_err(|invalid| {
            JobError::new(JobErrorKind::InvalidTenant, format!("failed to look up {self}: {invalid}"))
        })
    }

    async fn record(&self, message_id: Uuid) -> Result<VersionedRecord<JobRecord>, JobError> {
        JobRecord::load(self.node(), &self.command, message_id).await.map_err(JobError::of_store)
    }

    async fn in_time<T>(&self, call: impl Future<Output = Result<T, JobError>>) -> Result<T, JobError> {
        let late = |_| {
            Err(JobError::new(JobErrorKind::Unavailable, "the job's store or broker did not respond in time"))
        };
        timeout(self.node().config.request_timeout, call).await.unwrap_or_else(late)
    }

    fn node(&self) -> &NodeInner {
        &self.mediator.node
    }
}

/// The state of the job whose claim was just read.
async fn claimed_state(
    node: &NodeInner,
    command: &str,
    key: &ClaimKey,
    mut claim: ClaimStatus,
) -> Result<JobState<StoredOutcome>, StoreError> {
    loop {
        let (message_id, fence) = match claim {
            ClaimStatus::Held { .. } => return Ok(JobState::Running),
            // No encoded reply is empty.
            ClaimStatus::Done(outcome) if outcome.answer.is_empty() => return Ok(JobState::DoneWithoutReply),
            ClaimStatus::Done(outcome) => return Ok(JobState::Done(outcome)),
            ClaimStatus::Free { message_id, fence } => (message_id, fence),
            ClaimStatus::Absent | ClaimStatus::Unsupported => return Ok(JobState::Unknown),
        };
        let record = JobRecord::load(node, command, message_id).await?.value;
        if record.fence == fence {
            return Ok(state_of(record));
        }
        // Either the last attempt left no record, or the job has run again since the claim was read.
        claim = node.stores.idempotency.look(key).await?;
        if claim == (ClaimStatus::Free { message_id, fence }) {
            return Ok(JobState::Retrying);
        }
    }
}

fn state_of(record: JobRecord) -> JobState<StoredOutcome> {
    let JobRecord { waits, error, is_cancelled, .. } = record;
    let waits =
        waits.into_iter().map(|wait| JobWait { event: wait.event, key: wait.key, until: time(wait.until) });
    let waits: Vec<_> = waits.collect();
    match (error, waits.first().cloned()) {
        (Some(error), _) => JobState::GaveUp { error, is_cancelled },
        (None, Some(JobWait { event, key, until })) => {
            JobState::Waiting { event, key, until, waits, is_cancelled }
        }
        (None, None) => JobState::Retrying,
    }
}

fn time(unix_ms: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(unix_ms)
}

impl Display for UntypedJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "job `{}` of `{}`", self.key, self.command)
    }
}

impl<C> Clone for Job<C> {
    fn clone(&self) -> Self {
        Self { untyped: self.untyped.clone(), command: PhantomData }
    }
}

impl<C> fmt::Debug for Job<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Job").field(&self.untyped).finish()
    }
}
