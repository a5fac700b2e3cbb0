//! The requests by which a tool without the service's stores, such as the CLI, uses a node's [`JobAdmin`].
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tracing::info;
use uuid::Uuid;

use super::{JobAdmin, JobAdminError, JobAdminErrorKind, JobReport, KeyHistory, WorkflowPage};
use crate::runtime::report::erasure::{Erasure, Removing};
use crate::runtime::report::pauses::HandlerPause;
use crate::{message::error_texts::NOT_UNDERSTOOD, runtime::circuit::OperatorOrder};

/// A request about jobs or pauses for one node. It travels as JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum JobRequest {
    /// Calls [`JobAdmin::waiting`].
    List {
        /// The wire name to filter by.
        command: Option<String>,
        /// The position after which the page starts.
        after: u64,
        /// The maximum number of workflows.
        limit: usize,
    },
    /// Calls [`JobAdmin::report`].
    Show {
        /// The wire name of the command.
        command: String,
        /// The idempotency key, or else the ID.
        key: String,
    },
    /// Calls [`JobAdmin::cancel`].
    Cancel {
        /// The wire name of the command.
        command: String,
        /// The idempotency key, or else the ID.
        key: String,
    },
    /// Checks a command and enqueues it.
    Enqueue(NewJob),
    /// Calls [`JobAdmin::run_schedule`].
    RunSchedule {
        /// The name of the handler.
        handler: String,
        /// The ID of the tick.
        id: Uuid,
    },
    /// Calls [`PauseAdmin::pause`](crate::report::PauseAdmin::pause).
    Pause {
        /// The name of the handler.
        handler: String,
        /// The operator's reason.
        reason: String,
    },
    /// Calls [`PauseAdmin::resume`](crate::report::PauseAdmin::resume).
    Resume {
        /// The name of the handler.
        handler: String,
    },
    /// Calls [`PauseAdmin::list`](crate::report::PauseAdmin::list).
    ListPauses,
    /// Calls [`Mediator::history_page`](crate::Mediator::history_page).
    History {
        /// The key of the messages.
        key: String,
        /// The key's tenant. A service without tenants rejects it.
        tenant: Option<String>,
        /// The `next` of the previous page.
        next: Option<String>,
    },
    /// Searches one page of the service's dead letters.
    FindDeadLetters {
        /// The key or the idempotency key of their messages, or `None` for any.
        key: Option<String>,
        /// Their tenant, or `None` for any.
        tenant: Option<String>,
        /// The number after which the page starts.
        after: u64,
    },
    /// Calls [`Mediator::erase`](crate::Mediator::erase).
    Erase {
        /// The key of the messages.
        key: String,
        /// The tenant, which a service with tenants needs.
        tenant: Option<String>,
        /// If true, nothing is changed.
        preview: bool,
        /// If true, the event stream keeps the events, so that other services can find their records by them.
        keeps_events: bool,
    },
    /// Turns a handler's failing messages into dead letters, on all nodes.
    GiveUp {
        /// The name of the handler.
        handler: String,
        /// The key or the job key of the messages, or `None` for any.
        key: Option<String>,
        /// Their tenant, or `None` for any.
        tenant: Option<String>,
        /// If true, nothing is changed.
        preview: bool,
        /// `None` at first, and then the `next` of each reply.
        after: Option<u64>,
    },
}

/// A command to enqueue.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NewJob {
    /// The ID of the message.
    pub id: Uuid,
    /// The wire name of the command.
    pub command: String,
    /// The payload as JSON.
    pub json: String,
    /// The idempotency key. Default: none.
    pub key: Option<String>,
    /// The headers. Default: none.
    pub headers: Vec<(String, String)>,
    /// The time after which the job is due. Default: immediately.
    pub delay: Option<Duration>,
}

/// The reply to a [`JobRequest`] that succeeded.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum JobReply {
    /// The reply to `List`.
    Page(WorkflowPage),
    /// The reply to `Show`.
    Job(Box<JobReport>),
    /// The reply to `Cancel`.
    Cancelled,
    /// The reply to `Enqueue` and `RunSchedule`.
    Stored {
        /// The wire name of the stored job.
        command: String,
    },
    /// The pauses that `Pause` has stored, `Resume` has ended, or `ListPauses` has found.
    Pauses(Vec<HandlerPause>),
    /// The reply to `History`.
    History(KeyHistory),
    /// The reply to `FindDeadLetters`.
    DeadLetters {
        /// The numbers of those that match, in ascending order.
        numbers: Vec<u64>,
        /// How many may have the key, but could not be decoded.
        unread: usize,
        /// The number after which the next page starts, or `None` on the last page.
        next: Option<u64>,
    },
    /// The reply to `Erase`.
    Erasure(Erasure),
    /// The reply to `GiveUp`.
    Failing {
        /// The failing messages on this node or, in later replies, on one page of the delayed jobs.
        messages: usize,
        /// The position after which the next page starts, or `None` after the last.
        next: Option<u64>,
    },
}

impl NewJob {
    /// Creates a job that is due immediately and has no key or headers.
    pub fn new(id: Uuid, command: impl Into<String>, json: impl Into<String>) -> Self {
        Self { id, command: command.into(), json: json.into(), key: None, headers: Vec::new(), delay: None }
    }
}

impl JobAdmin {
    /// Performs an encoded [`JobRequest`], and returns the encoded `Result<JobReply, JobAdminError>`.
    pub(crate) async fn perform_encoded(&self, request: &[u8]) -> Bytes {
        let reply = match serde_json::from_slice(request) {
            Ok(request) => self.perform(request).await,
            Err(error) => {
                let text = format!("{NOT_UNDERSTOOD} this request: {error}");
                Err(JobAdminError::new(JobAdminErrorKind::Invalid, text))
            }
        };
        serde_json::to_vec(&reply).expect("strings, numbers and JSON values can be encoded").into()
    }

    async fn perform(&self, request: JobRequest) -> Result<JobReply, JobAdminError> {
        match request {
            JobRequest::List { command, after, limit } => {
                self.waiting(command.as_deref(), after, limit).await.map(JobReply::Page)
            }
            JobRequest::Show { command, key } => {
                Ok(JobReply::Job(Box::new(self.report(&command, &key).await?)))
            }
            JobRequest::Cancel { command, key } => {
                self.cancel(&command, &key).await?;
                info!(command, key, "a workflow was cancelled by an operator");
                Ok(JobReply::Cancelled)
            }
            JobRequest::Enqueue(job) => {
                let id = job.id;
                let command = self.enqueue(job).await?;
                info!(command, %id, "a job was enqueued by an operator");
                Ok(JobReply::Stored { command: command.to_owned() })
            }
            JobRequest::RunSchedule { handler, id } => {
                let command = self.run_schedule(&handler, id).await?;
                info!(handler, %id, "a schedule was run by an operator");
                Ok(JobReply::Stored { command: command.to_owned() })
            }
            JobRequest::Pause { handler, reason } => {
                Ok(JobReply::Pauses(vec![self.mediator.pauses().pause(&handler, &reason).await?]))
            }
            JobRequest::Resume { handler } => {
                Ok(JobReply::Pauses(Vec::from_iter(self.mediator.pauses().resume(&handler).await?)))
            }
            JobRequest::Erase { key, tenant, preview, keeps_events } => {
                let removing = if keeps_events { Removing::AllButEvents } else { Removing::All };
                let removing = if preview { Removing::Nothing } else { removing };
                self.mediator.erase_for(tenant.as_deref(), &key, removing).await.map(JobReply::Erasure)
            }
            JobRequest::History { key, tenant, next } => self
                .mediator
                .history_for(tenant.as_deref(), key, next.as_deref())
                .await
                .map(JobReply::History),
            JobRequest::FindDeadLetters { key, tenant, after } => {
                self.find_dead_letters(key.as_deref(), tenant.as_deref(), after).await
            }
            JobRequest::GiveUp { handler, key, tenant, preview, after } => {
                self.give_up(
                    OperatorOrder { handler, tenant, key, ..OperatorOrder::default() },
                    preview,
                    after,
                )
                .await
            }
            JobRequest::ListPauses => self.mediator.pauses().list().await.map(JobReply::Pauses),
        }
    }
}
