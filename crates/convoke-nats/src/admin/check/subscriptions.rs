//! The subscriptions that running nodes need, against the server's limit.

use std::{collections::BTreeSet, time::Duration};

use convoke_core::{
    MessageKind,
    description::Runs,
    health::Finding,
    report::{GATHER_FOR, NodeAnswer, NodeQuestion, NodeReport},
};
use tokio::time::{Instant, timeout_at};

use crate::{
    admin::client::gather_answers,
    base::{error::Error, subjects::NodeSubjects},
    connection::{ServerConnection, health::SUBSCRIPTIONS_FIX, request::RequestInbox},
};

/// What a node needs whatever it handles, with a few for lookups that come and go.
const PER_NODE: usize = 20;
/// Up to 16 ranges, events without a key, replays and the assignment.
const PER_GROUP: usize = 19;
/// Requests, and the queues of enqueued, delayed and replayed commands.
const PER_COMMAND: usize = 4;
/// The most subscriptions that are tried, and the longest time that this may take.
const TRIED_MAX: usize = 10_000;
const TRIAL_WAIT: Duration = Duration::from_secs(3);

/// Tries as many subscriptions as the largest running node may need, because the server does not publish its limit.
pub(super) async fn examine(
    link: &ServerConnection,
    inbox: &RequestInbox,
    names: &NodeSubjects,
) -> Result<Option<Finding>, Error> {
    let until = Instant::now() + GATHER_FOR;
    let answers = gather_answers(link, names.question(None), NodeQuestion::Report, until).await?;
    let needs = answers.iter().filter_map(|answer| match answer {
        NodeAnswer::Report(report) => Some((needed(report), Some(&report.service))),
        NodeAnswer::Runs(_) => None,
    });
    // A node that lacks subscriptions may be unable to respond.
    let (needed, service) = needs.max().unwrap_or((PER_NODE, None));
    let (deadline, mut tried) = (Instant::now() + TRIAL_WAIT, Vec::new());
    // The inbox is the first.
    for _ in 1..needed.min(TRIED_MAX) {
        tried.push(timeout_at(deadline, link.client().subscribe(link.client().new_inbox())).await);
    }
    // The client reports a rejection from a task of its own, which has run by the second reply.
    for _ in 0..2 {
        inbox.barrier(deadline).await.map_err(Error::unavailable)?;
    }
    let needs = service.map(|service| format!("a node of {service} needs up to {needed}"));
    if !link.lacks_subscriptions() {
        return Ok(needs.map(|needs| Finding::fine("subscriptions", needs)));
    }
    let needs = needs.unwrap_or_else(|| format!("a node needs about {needed} before any handler"));
    Ok(Some(
        Finding::warning("subscriptions", format!("{needs}, and NATS allows fewer"))
            .remedy(SUBSCRIPTIONS_FIX),
    ))
}

fn needed(node: &NodeReport) -> usize {
    let mut groups = BTreeSet::new();
    let each = node.handlers.iter().map(|handler| match (&handler.runs_on, handler.kind) {
        (Runs::Group(group), _) => usize::from(groups.insert(group)) * PER_GROUP,
        (runs, MessageKind::Command) => PER_COMMAND + usize::from(*runs == Runs::Leader),
        (runs, _) => 1 + usize::from(*runs == Runs::Leader),
    });
    PER_NODE + each.sum::<usize>()
}
