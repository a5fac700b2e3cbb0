//! Jobs as text.
use convoke_core::report::{JobReport, WorkflowPage};
use jiff::Timestamp;

use crate::table::Table;

pub(super) fn page(page: &WorkflowPage) -> String {
    let mut table = Table::new(["COMMAND", "KEY", "WAITS FOR", "UNTIL", "STEPS", "LAST STEP"]);
    for job in &page.workflows {
        let (until, last) = (job.until_unix_ms.map(time), job.steps.last().map(|step| one_line(step)));
        let [until, last] = [until, last].map(|text| text.unwrap_or_else(|| "-".to_owned()));
        table.row([
            job.command.clone(),
            job.key.clone(),
            awaited(job),
            until,
            job.steps_finished.to_string(),
            last,
        ]);
    }
    match (page.workflows.is_empty(), page.next) {
        (true, None) => "no workflow is waiting".to_owned(),
        (true, Some(next)) => format!("no waiting workflow found so far; continue with --after {next}"),
        (false, None) => table.to_string(),
        (false, Some(next)) => format!("{table}\n\nthere may be more; continue with --after {next}"),
    }
}

pub(super) fn job(job: &JobReport) -> String {
    let state = format!("{}{}", job.state, if job.cancelled { ", cancelled" } else { "" });
    let mut lines = vec![("command", job.command.clone()), ("key", job.key.clone()), ("state", state)];
    if let Some(until) = job.until_unix_ms {
        lines.extend([("waits for", awaited(job)), ("until", time(until))]);
    }
    let left_out = job.steps_finished.saturating_sub(job.steps.len());
    let earlier = (left_out > 0).then(|| format!("({left_out} earlier steps)"));
    let steps = earlier.into_iter().chain(job.steps.iter().map(|step| one_line(step)));
    lines.extend(steps.enumerate().map(|(place, step)| (if place == 0 { "steps" } else { "" }, step)));
    if let Some(failure) = &job.failure {
        lines.extend(failure.step.as_ref().map(|step| ("failing at", one_line(step))));
        lines.extend([
            ("attempts", failure.attempts.to_string()),
            ("last error", one_line(&failure.error)),
            ("next at", time(failure.next_unix_ms)),
        ]);
    }
    lines.extend(job.result.as_ref().map(|result| ("result", result.to_string())));
    lines.iter().map(|(name, value)| format!("{name:<11}{value}")).collect::<Vec<_>>().join("\n")
}

fn awaited(job: &JobReport) -> String {
    match (job.events.join(" or "), &job.event_key) {
        (events, _) if events.is_empty() => "an event".to_owned(),
        (events, Some(key)) => format!("{events} of {}", one_line(key)),
        (events, None) => events,
    }
}

/// Event keys and step names are arbitrary text, in which a line break could pose as another row.
fn one_line(text: &str) -> String {
    text.replace('\n', "\\n")
}

fn time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms / 1000).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.map_or_else(|| "-".to_owned(), |time| time.to_string())
}
