//! Pauses and resumes handlers through a running node, and waits until the other nodes confirm the change.
use std::{collections::BTreeSet, time::Duration};

use convoke_core::report::{HandlerPause, JobReply, JobRequest, NodeReport, ProblemKind};
use jiff::Timestamp;
use serde_json::json;
use tokio::time::Instant;

use super::desk::{JobDesk, Wanted, unexpected};
use crate::{
    CommandFailure, Exit,
    cli::{PauseFlags, ResumeFlags},
    print::Printer,
    settings::Settings,
    table::Table,
};

/// How long the nodes have to confirm a change. Each reads the record every two seconds.
const CONFIRM_WITHIN: Duration = Duration::from_secs(6);

pub(crate) async fn pause(
    PauseFlags { handler, service, reason, list }: &PauseFlags,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let desk = JobDesk::open(settings, service.as_deref(), Wanted::Service).await?;
    let Some(handler) = handler.clone().filter(|_| !list) else {
        let pauses = ask(&desk, &JobRequest::ListPauses).await?;
        printer.data(&pauses, || listed(&pauses));
        return Ok(Exit::Fine);
    };
    let request = JobRequest::Pause { handler, reason: reason.clone().unwrap_or_default() };
    let pause = ask(&desk, &request).await?.pop().ok_or_else(unexpected)?;
    confirm(&desk, &pause.handler, true, printer).await
}

pub(crate) async fn resume(
    ResumeFlags { handler, service }: &ResumeFlags,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let desk = JobDesk::open(settings, service.as_deref(), Wanted::Service).await?;
    let Some(ended) = ask(&desk, &JobRequest::Resume { handler: handler.clone() }).await?.pop() else {
        let data = json!({ "handler": handler, "paused": false, "unconfirmed": [] });
        printer.data(&data, || format!("{handler} is not paused"));
        return Ok(Exit::Fine);
    };
    confirm(&desk, &ended.handler, false, printer).await
}

async fn ask(desk: &JobDesk, request: &JobRequest) -> Result<Vec<HandlerPause>, CommandFailure> {
    match desk.ask_each(request).await? {
        JobReply::Pauses(pauses) => Ok(pauses),
        _ => Err(unexpected()),
    }
}

/// Waits for the nodes' reports to show the change, and prints the nodes whose reports do not.
async fn confirm(
    desk: &JobDesk,
    handler: &str,
    is_paused: bool,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    // A node that has stopped replying may be frozen, and would then continue with the old state.
    let mut unconfirmed: BTreeSet<_> = desk.nodes.iter().cloned().collect();
    let deadline = Instant::now() + CONFIRM_WITHIN;
    while !unconfirmed.is_empty() && Instant::now() < deadline {
        // The change is stored, so a lost connection only leaves nodes unconfirmed.
        let Ok(reports) = desk.reports().await else { break };
        for report in reports {
            if has_confirmed(&report, handler, is_paused) {
                unconfirmed.remove(&report.node);
            } else {
                unconfirmed.insert(report.node);
            }
        }
    }
    let (data, done) = (
        json!({ "handler": handler, "paused": is_paused, "unconfirmed": unconfirmed }),
        if is_paused { "paused" } else { "resumed" },
    );
    if unconfirmed.is_empty() {
        printer.data(&data, || format!("{done} {handler} on all nodes"));
        return Ok(Exit::Fine);
    }
    let nodes = Vec::from_iter(unconfirmed).join(", ");
    printer.data(&data, || {
        format!(
            "{done} {handler}, but these nodes have not confirmed it: {nodes}\nThey have stopped, cannot reach NATS, or run an \
             earlier release of Convoke, which ignores pauses."
        )
    });
    Ok(Exit::Failed)
}

/// A node that lacks the handler has nothing to confirm.
fn has_confirmed(report: &NodeReport, wanted: &str, is_paused: bool) -> bool {
    let mut kinds = report.problems.iter().map(|problem| problem.kind());
    kinds.any(|kind| matches!(kind, ProblemKind::Pause { handler, .. } if handler == wanted)) == is_paused
        || report.handlers.iter().all(|one| one.handler != wanted)
}

fn listed(pauses: &[HandlerPause]) -> String {
    if pauses.is_empty() {
        return "no handler is paused".to_owned();
    }
    let mut table = Table::new(["HANDLER", "SINCE", "REASON"]);
    for pause in pauses {
        let since =
            i64::try_from(pause.since_unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let since = since.unwrap_or_default().strftime("%FT%TZ").to_string();
        table.row([pause.handler.clone(), since, pause.reason.clone()]);
    }
    table.to_string()
}
