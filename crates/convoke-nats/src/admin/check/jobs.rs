//! The stored commands of a namespace, against the handlers of its running nodes.

use std::collections::{BTreeMap, BTreeSet};

use convoke_core::{
    MessageKind,
    health::Finding,
    report::{GATHER_FOR, NodeAnswer, NodeQuestion},
};
use tokio::time::Instant;

use crate::{
    admin::client::gather_answers,
    base::{error::Error, subjects::NodeSubjects},
    connection::{ServerConnection, request::RequestInbox},
    jobs::{JOB_SOURCES, StoredJobs},
};

/// Commands that get a finding each; the others are counted in one.
const FINDINGS_MAX: usize = 50;

/// Finds stored commands that no running node handles, and commands that several services handle.
///
/// `streams` are those that exist and answer; the others have their own findings.
pub(super) async fn examine(
    link: &ServerConnection,
    inbox: &RequestInbox,
    names: &NodeSubjects,
    streams: &[String],
) -> Result<Vec<Finding>, Error> {
    let mut stored = BTreeMap::<String, u64>::new();
    for source in JOB_SOURCES.into_iter().filter(|source| streams.contains(&names.stream(*source))) {
        let jobs = match StoredJobs::of(inbox, names, source, ">").await {
            Ok(jobs) => jobs,
            Err(error) => {
                return Ok(vec![Finding::warning(
                    "commands",
                    format!("failed to count the stored ones: {error}"),
                )]);
            }
        };
        for (queue, count) in jobs.queues {
            *stored.entry(queue.command).or_default() += count;
        }
    }
    let services = services_by_command(link, names).await?;
    let unhandled = stored.iter().filter(|(command, _)| !services.contains_key(*command));
    let shared = services.iter().filter(|(_, services)| services.len() > 1);
    let unhandled = unhandled.map(|(command, count)| without_handler(command, *count));
    let mut findings: Vec<_> =
        unhandled.chain(shared.map(|(command, all)| with_rivals(command, all))).collect();
    if findings.len() > FINDINGS_MAX {
        let more = findings.split_off(FINDINGS_MAX).len();
        let found = format!("{more} more types have no handler or are handled by several services");
        findings.push(Finding::warning("commands", found).remedy("fix those above, then check again"));
    }
    Ok(findings)
}

async fn services_by_command(
    link: &ServerConnection,
    names: &NodeSubjects,
) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
    let deadline = Instant::now() + GATHER_FOR;
    let mut services = BTreeMap::<_, BTreeSet<_>>::new();
    for answer in gather_answers(link, names.question(None), NodeQuestion::Report, deadline).await? {
        let NodeAnswer::Report(report) = answer else { continue };
        for handler in report.handlers.iter().filter(|handler| handler.kind == MessageKind::Command) {
            services.entry(handler.message.clone()).or_default().insert(report.service.clone());
        }
    }
    Ok(services)
}

fn without_handler(command: &str, count: u64) -> Finding {
    Finding::warning(
        format!("command {command}"),
        format!("{count} enqueued, and no running node handles it"),
    )
    .expected("a node with its handler")
    .remedy("start a service that handles it; the commands stay stored until then")
}

fn with_rivals(command: &str, services: &BTreeSet<String>) -> Finding {
    let services = services.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    Finding::warning(format!("command {command}"), format!("several services handle it: {services}"))
        .expected("one service")
        .remedy("remove the handler from all but one; until then, each of them receives the command when it is sent")
}
