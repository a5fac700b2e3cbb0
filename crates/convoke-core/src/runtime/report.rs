//! Node introspection: which nodes are running, their handlers' statistics, and recent message history.
//!
//! It needs no telemetry setup. [`Mediator::node_reports`](crate::Mediator::node_reports) and
//! [`Mediator::runs_of`](crate::Mediator::runs_of) query all nodes of a service.
//! [`Mediator::jobs`](crate::Mediator::jobs) lists its waiting workflows, and
//! [`Mediator::pauses`](crate::Mediator::pauses) pauses its handlers.

mod admin;
mod answering;
mod asking;
mod erasure;
mod metrics;
mod pauses;

pub use crate::backend::report::{
    Backlog, Backlogs, DurationCounts, HandlerReport, MessageChain, MessageRun, NodeAnswer, NodeInspector,
    NodeProblem, NodeQuestion, NodeReport, ProblemKind, RunOutcome,
};
pub use crate::workflow::FailedAttempt;
#[doc(hidden)]
pub use admin::JobMailbox;
pub use admin::{
    HistoryDetail, HistoryEntry, JobAdmin, JobAdminError, JobAdminErrorKind, JobPhase, JobReply, JobReport,
    JobRequest, KeyHistory, NewJob, WorkflowPage,
};
pub use asking::GATHER_FOR;
pub use erasure::Erasure;
pub use pauses::{HandlerPause, PauseAdmin};

pub(crate) use metrics::register_metrics;
