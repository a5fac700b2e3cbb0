//! Answering questions about this node.
use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;

use super::{HandlerReport, NodeAnswer, NodeProblem, NodeQuestion, NodeReport, ProblemKind};
use crate::{
    BoxFuture,
    backend::{dead_letter::DeadLetter, report::Inspected},
    base::clock::{millis, timestamp_text},
    message::error::joined,
    runtime::{
        mediator::Mediator,
        node::NodeInner,
        problems::{Dependency, Subject},
    },
    workflow::{DeadStage, note_dead_letter},
};

/// The longest time that a dependency may take to answer for a report. The caller waits for 500 ms.
const ANSWER_WITHIN: Duration = Duration::from_millis(300);
/// The code of a handler whose waiting messages will soon expire.
const EXPIRING_CODE: &str = "handler_backlog_expiring";

impl Inspected for NodeInner {
    fn handlers(&self) -> (u64, Vec<HandlerReport>) {
        (self.activity.started_unix_ms, self.activity.handler_reports())
    }

    fn inspect(&self, question: NodeQuestion) -> BoxFuture<'_, NodeAnswer> {
        Box::pin(self.answer(question))
    }

    fn perform_job_request(self: Arc<Self>, request: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(async move { Mediator::of(self).jobs().perform_encoded(&request).await })
    }

    fn note_dead_job<'a>(&'a self, letter: &'a DeadLetter) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            note_dead_letter(self, &letter.message, DeadStage::Claimed, &joined(&letter.errors)).await;
        })
    }
}

impl NodeInner {
    pub(crate) async fn answer(&self, question: NodeQuestion) -> NodeAnswer {
        match question {
            NodeQuestion::Report => NodeAnswer::Report(Box::new(self.report().await)),
            NodeQuestion::RunsOf(message) => NodeAnswer::Runs(self.activity.recent_runs.of(
                message,
                &self.identity.node,
                &self.activity.handlers,
            )),
        }
    }

    /// The handlers that are in an outage on this node, each with its start. A paused one makes no attempt that could end it.
    pub(super) fn outages(&self) -> Vec<(String, SystemTime)> {
        let outages = self.activity.handlers.iter().filter_map(|handler| {
            let status = handler.circuit.status();
            let since = status.failing_since.filter(|_| status.paused.is_none())?;
            Some((handler.info.title.clone(), since))
        });
        outages.collect()
    }

    /// Reports have no field for pauses and outages, because every release must decode them. Names carry those instead.
    fn reported_problems(&self, health: &[Dependency]) -> Vec<NodeProblem> {
        let has_failed = |one: &&Dependency| {
            one.codes.iter().any(|code| !["handler_paused", EXPIRING_CODE].contains(code))
        };
        let problem = |one: &Dependency| NodeProblem { dependency: one.name.clone(), needed: one.needed };
        let mut problems: Vec<_> = health.iter().filter(has_failed).map(problem).collect();
        let mut add =
            |kind: ProblemKind<'_>| problems.push(NodeProblem { dependency: kind.name(), needed: false });
        for (handler, pause) in &self.pauses.current() {
            add(ProblemKind::Pause { handler, since: &timestamp_text(pause.since_unix_ms) });
        }
        for (handler, since) in &self.outages() {
            let since = millis(since.duration_since(UNIX_EPOCH).unwrap_or_default());
            add(ProblemKind::Outage { handler, since: &timestamp_text(since) });
        }
        expiring_backlogs(health).for_each(|handler| add(ProblemKind::ExpiringBacklog(handler)));
        problems
    }

    async fn report(&self) -> NodeReport {
        let health = self.health_within(ANSWER_WITHIN).await;
        let identity = &self.identity;
        NodeReport {
            service: identity.service.clone(),
            namespace: identity.namespace.clone(),
            node: identity.node.clone(),
            started_unix_ms: self.activity.started_unix_ms,
            leads: self.leading.as_ref().is_some_and(|leading| leading.watch().borrow().is_leader()),
            stopping: health.stopping,
            problems: self.reported_problems(&health.dependencies),
            outbox_behind_ms: health.outbox.map(|lag| millis(lag.oldest.unwrap_or_default())),
            handlers: self.activity.handler_reports(),
            latest_chain: self.activity.recent_runs.latest_chain(&self.activity.handlers),
        }
    }
}

/// The handlers whose waiting messages will soon expire.
pub(super) fn expiring_backlogs(health: &[Dependency]) -> impl Iterator<Item = &str> {
    health.iter().filter_map(|one| match &one.subject {
        Subject::Handler(handler) if one.codes.contains(&EXPIRING_CODE) => Some(handler.as_str()),
        _ => None,
    })
}
