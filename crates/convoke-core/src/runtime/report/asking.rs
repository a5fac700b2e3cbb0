//! Asking all nodes of a service.
use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use uuid::Uuid;

use super::{Backlogs, MessageRun, NodeAnswer, NodeQuestion, NodeReport};
use crate::{
    backend::transport::TransportError,
    runtime::{mediator::Mediator, node::NodeInner},
};

/// How long to collect replies from all nodes.
pub const GATHER_FOR: Duration = Duration::from_millis(500);

impl Mediator {
    /// Returns the [edition](crate::App::edition) that the app has chosen, if any.
    pub fn edition(&self) -> Option<u16> {
        self.node.config.edition.is_2027().then_some(2027)
    }

    /// Collects a report from every node of this service.
    ///
    /// Over NATS this takes 500 ms. Nodes that do not reply in that time are omitted.
    ///
    /// The result is empty for a mediator with a tenant or caller: use [`as_operator`](Self::as_operator).
    pub async fn node_reports(&self) -> Vec<NodeReport> {
        if !self.viewer().is_operator() {
            return Vec::new();
        }
        let answers = self.node.ask_nodes(NodeQuestion::Report).await;
        // A node may answer twice: over NATS it hears its own question, and members of a cluster may share an in-process bus.
        let reports = answers.into_iter().filter_map(|answer| match answer {
            NodeAnswer::Report(report) => Some((report.node.clone(), *report)),
            NodeAnswer::Runs(_) => None,
        });
        reports.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Returns a message's history from all nodes of this service.
    ///
    /// The result lists the handler attempts for the message and for the rest of its chain, ordered by start
    /// time. Each node remembers its last 4,096 attempts, and keeps failed ones longer. It returns at most
    /// the newest 256 of a chain.
    ///
    /// The result is empty for a mediator with a tenant or caller: use [`as_operator`](Self::as_operator).
    #[doc(alias = "history", alias = "message history")]
    pub async fn runs_of(&self, message: Uuid) -> Vec<MessageRun> {
        if !self.viewer().is_operator() {
            return Vec::new();
        }
        let found = self.runs_named(message).await;
        match found.first().map(|run| run.correlation) {
            Some(first) if first != message => self.runs_named(first).await,
            _ => found,
        }
    }

    /// Returns the number of events and enqueued commands that this service has not handled yet, or `None` if
    /// the broker does not report it.
    ///
    /// An event counts once for each node or group that handles it.
    #[doc(alias = "consumer lag")]
    pub async fn backlog(&self) -> Option<u64> {
        let deadline = Instant::now() + GATHER_FOR;
        self.node.transport.backlog(deadline).await.ok()
    }

    /// Returns the backlog of each of this service's handlers, and the age of its oldest message.
    ///
    /// Look up a handler of a [`NodeReport`] with [`Backlogs::of`].
    ///
    /// # Errors
    /// Returns an error if the broker does not reply within `request_timeout`, or does not report backlogs.
    pub async fn backlogs(&self) -> Result<Backlogs, TransportError> {
        self.node.transport.backlogs(None, Instant::now() + self.node.config.request_timeout).await
    }

    async fn runs_named(&self, message: Uuid) -> Vec<MessageRun> {
        let answers = self.node.ask_nodes(NodeQuestion::RunsOf(message)).await;
        NodeAnswer::runs(answers)
    }
}

impl NodeInner {
    /// Asks this node, and the others that the transport or the cluster reaches.
    async fn ask_nodes(&self, question: NodeQuestion) -> Vec<NodeAnswer> {
        let deadline = Instant::now() + GATHER_FOR;
        let by_transport = self.transport.ask_nodes(question, deadline);
        let by_cluster = async {
            match &self.leading {
                Some(leading) if !self.transport.capability().networked => {
                    leading.coordinator.ask_members(question, deadline).await
                }
                _ => Vec::new(),
            }
        };
        let (own, by_transport, by_cluster) = tokio::join!(self.answer(question), by_transport, by_cluster);
        [own].into_iter().chain(by_transport).chain(by_cluster).collect()
    }
}
