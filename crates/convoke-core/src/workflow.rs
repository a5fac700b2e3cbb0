//! Workflows: handlers whose steps are stored, and that can wait for events.
//!
//! A workflow runs from its beginning in every attempt. Three kinds of record let it continue:
//!
//! - `steps_record`: the result of each finished step, per handler and message.
//! - `awaited`: the events of one type and key, and the workflows that wait for them.
//! - `job::record`: what a job waits for, and whether it was dead-lettered or cancelled.
//!
//! `run_end` is all that the retry loop and the claim loop know about workflows.
mod awaited;
mod awaited_handlers;
mod call;
mod continuation;
mod erasure;
mod job;
mod lost_steps;
mod once;
mod run_end;
mod run_steps;
mod steps_record;
mod timers;
mod trail;
mod transaction;
mod turns;
mod wait;
mod wait_any;

pub(crate) use awaited_handlers::Waits;
pub use call::Step;
pub(crate) use continuation::{first_run, is_wait_timer};
pub(crate) use erasure::{AwaitedRecord, erase_in_groups, erase_job, erase_steps};
pub(crate) use job::{DeadStage, KeyUse, QueueWatch, RetryCopy, note_dead_letter};
pub use job::{FailedAttempt, Job, JobError, JobErrorKind, JobState, JobStep, JobWait, UntypedJob};
pub(crate) use run_end::{EndedSteps, FailedRun, WAITED_RETENTION};
pub(crate) use run_steps::RunSteps;
pub(crate) use timers::WaitTimers;
pub use transaction::{OpenTransaction, StepTransaction};
pub use wait_any::WaitAny;
