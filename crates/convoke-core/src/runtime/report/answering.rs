//! Answering questions about this node.
use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::{HandlerReport, NodeAnswer, NodeProblem, NodeQuestion, NodeReport};
use crate::{
    BoxFuture,
    backend::{dead_letter::DeadLetter, report::Inspected},
    base::clock::millis,
    message::error::joined,
    runtime::{mediator::Mediator, node::NodeInner, problems::Dependency},
    workflow::{DeadStage, note_dead_letter},
};

/// The longest time that a dependency may take to answer for a report. The caller waits for 500 ms.
const ANSWER_WITHIN: Duration = Duration::from_millis(300);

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

    async fn report(&self) -> NodeReport {
        let health = self.health_within(ANSWER_WITHIN).await;
        let wrong = health.dependencies.into_iter().filter(|one| one.problem.is_some());
        let problem = |one: Dependency| NodeProblem { dependency: one.name, needed: one.needed };
        let identity = &self.identity;
        NodeReport {
            service: identity.service.clone(),
            namespace: identity.namespace.clone(),
            node: identity.node.clone(),
            started_unix_ms: self.activity.started_unix_ms,
            leads: self.leading.as_ref().is_some_and(|leading| leading.watch().borrow().is_leader()),
            stopping: health.stopping,
            problems: wrong.map(problem).collect(),
            outbox_behind_ms: health.outbox.map(|lag| millis(lag.oldest.unwrap_or_default())),
            handlers: self.activity.handler_reports(),
            latest_chain: self.activity.recent_runs.latest_chain(&self.activity.handlers),
        }
    }
}
