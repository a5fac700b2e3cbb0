//! Lists, shows, cancels and enqueues jobs, and runs schedules.
//!
//! A running node does the work, because only it has the service's stores and message types.
mod desk;
pub(crate) mod erase;
pub(crate) mod give_up;
pub(crate) mod history;
pub(crate) mod letter_search;
pub(crate) mod pauses;
mod services;
mod shown;

use std::time::Duration;

use convoke_core::report::{JobAdminErrorKind, JobReply, JobRequest, NewJob, WorkflowPage};
use serde::Serialize;
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    CommandFailure, Exit,
    cli::{EnqueueFlags, JobFlags, JobListFlags, JobsCommand, ScheduleCommand},
    messages,
    print::Printer,
    settings::Settings,
};
use desk::{JobDesk, Wanted, refused, unexpected};

/// How long `list` searches before it prints what it has, with the position at which to continue.
const SEARCH_FOR: Duration = Duration::from_secs(10);
/// A failed step may have had its effect, so a job that ended there would skip its compensation.
const WHEN_CANCELLED: &str = "If the job has begun a step, this takes effect at its current or next wait. Until then it keeps \
    running, and a failing step is still retried. While the handler is paused, any key is accepted, and applies to a \
    job that is due already.";

/// A job that was stored.
#[derive(Debug, Serialize)]
struct StoredJob<'a> {
    command: &'a str,
    /// The key for `convoke jobs show`.
    key: String,
    id: Uuid,
}

pub(crate) async fn run(
    command: &JobsCommand,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    match command {
        JobsCommand::List(flags) => {
            let page = list(flags, settings).await?;
            printer.data(&page, || shown::page(&page));
        }
        JobsCommand::Show(flags) => {
            let request = JobRequest::Show { command: flags.name.clone(), key: flags.key.clone() };
            let JobReply::Job(job) = ask_about(flags, &request, settings).await? else {
                return Err(unexpected());
            };
            printer.data(&job, || shown::job(&job));
        }
        JobsCommand::Cancel(flags @ JobFlags { name, key, .. }) => {
            ask_about(flags, &JobRequest::Cancel { command: name.clone(), key: key.clone() }, settings)
                .await?;
            let cancelled = serde_json::json!({ "command": name, "key": key, "cancelled": true });
            printer.data(&cancelled, || format!("cancelled {name} {key}\n{WHEN_CANCELLED}"));
        }
    }
    Ok(Exit::Fine)
}

async fn ask_about(
    job: &JobFlags,
    request: &JobRequest,
    settings: &Settings,
) -> Result<JobReply, CommandFailure> {
    let desk = JobDesk::open(settings, job.service.as_deref(), Wanted::Command(&job.name)).await?;
    desk.ask(request, None).await?.map_err(|error| refused(&error))
}

/// A node searches only so far for one request, so this asks again until the page is full.
async fn list(flags: &JobListFlags, settings: &Settings) -> Result<WorkflowPage, CommandFailure> {
    let wanted = flags.command.as_deref().map_or(Wanted::Service, Wanted::Command);
    let desk = JobDesk::open(settings, flags.service.as_deref(), wanted).await?;
    let (mut found, mut after, end) = (WorkflowPage::default(), flags.after, Instant::now() + SEARCH_FOR);
    loop {
        let limit = flags.limit - found.workflows.len();
        let request = JobRequest::List { command: flags.command.clone(), after, limit };
        let reply = desk.ask(&request, None).await?.map_err(|error| refused(&error))?;
        let JobReply::Page(page) = reply else { return Err(unexpected()) };
        found.workflows.extend(page.workflows);
        found.next = page.next;
        match page.next {
            Some(next) if found.workflows.len() < flags.limit && Instant::now() < end => after = next,
            _ => return Ok(found),
        }
    }
}

pub(crate) async fn enqueue(
    EnqueueFlags { message, key, after }: &EnqueueFlags,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let (given, envelope) = (messages::content(message)?, messages::envelope(message, key.as_deref())?);
    let desk = JobDesk::open(settings, None, Wanted::AnyHandlerOf(&message.name)).await?;
    let ask = async |json: &str| {
        let mut job = NewJob::new(envelope.id(), &message.name, json);
        (job.key, job.headers, job.delay) = (key.clone(), message.headers.clone(), *after);
        desk.ask(&JobRequest::Enqueue(job), message.timeout).await
    };
    let mut reply = ask(given.as_deref().unwrap_or("null")).await?;
    if given.is_none() && reply.as_ref().is_err_and(|error| error.kind() == JobAdminErrorKind::Undecodable) {
        reply = ask("{}").await?; // `struct Tidy;` decodes from `null`, and `struct Tidy {}` from this
    }
    reply.map_err(|error| match error.kind() {
        JobAdminErrorKind::Undecodable => {
            messages::undecodable(&message.name, given.as_deref().unwrap_or("{}"), &error.to_string())
        }
        _ => refused(&error),
    })?;
    let key = key.clone().unwrap_or_else(|| envelope.id().to_string());
    let stored = StoredJob { command: &message.name, key, id: envelope.id() };
    printer.data(&stored, || stored.key.clone());
    Ok(Exit::Fine)
}

pub(crate) async fn run_schedule(
    ScheduleCommand::Run { handler, service }: &ScheduleCommand,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let (desk, id) =
        (JobDesk::open(settings, service.as_deref(), Wanted::Handler(handler)).await?, Uuid::now_v7());
    let reply = desk.ask(&JobRequest::RunSchedule { handler: handler.clone(), id }, None).await?;
    let JobReply::Stored { command } = reply.map_err(|error| refused(&error))? else {
        return Err(unexpected());
    };
    let stored = StoredJob { command: &command, key: id.to_string(), id };
    printer.data(&stored, || {
        format!("enqueued a run of {handler}; follow it with `convoke jobs show {command} {id}`")
    });
    Ok(Exit::Fine)
}
