use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use uuid::Uuid;

use super::{
    HandlerReport, MessageChain, MessageRun, NodeAnswer, NodeProblem, NodeQuestion, NodeReport, RecentRuns,
};
use crate::{
    BoxFuture,
    backend::{dead_letter::DeadLetter, report::Inspected},
    base::clock::{millis, unix_ms},
    message::error::joined,
    runtime::{
        dispatch::HandlerEndpoint,
        mediator::Mediator,
        node::{Dependency, NodeInner},
    },
    workflow::{DeadStage, note_dead_letter},
};

/// The longest time that a dependency may take to answer for a report. Who asks gathers answers for half a second.
const ANSWER_WITHIN: Duration = Duration::from_millis(300);

/// What a node knows of its own work.
pub(crate) struct NodeActivity {
    /// All handlers, those of events included.
    pub(crate) handlers: Vec<Arc<HandlerEndpoint>>,
    pub(crate) recent_runs: RecentRuns,
    pub(super) started_unix_ms: u64,
}

impl NodeActivity {
    /// The activity of a node that starts now.
    pub(crate) fn of(handlers: Vec<Arc<HandlerEndpoint>>) -> Self {
        Self { handlers, recent_runs: RecentRuns::default(), started_unix_ms: unix_ms() }
    }

    fn runs_of(&self, message: Uuid, node: &str) -> Vec<MessageRun> {
        self.recent_runs.of(message, node, &self.handlers)
    }

    fn latest_chain(&self) -> Option<MessageChain> {
        self.recent_runs.latest_chain(&self.handlers)
    }

    pub(crate) fn handler_reports(&self) -> Vec<HandlerReport> {
        self.handlers.iter().map(|handler| handler.counters.report(&handler.info, &handler.gate)).collect()
    }
}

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
            NodeQuestion::RunsOf(message) => {
                NodeAnswer::Runs(self.activity.runs_of(message, &self.identity.node))
            }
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
            latest_chain: self.activity.latest_chain(),
        }
    }
}
