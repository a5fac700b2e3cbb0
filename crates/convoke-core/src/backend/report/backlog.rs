use std::{
    collections::HashMap,
    time::{Duration, SystemTime},
};

use super::{HandlerReport, Runs};
use crate::{backend::transport::Subscription, message::MessageKind};

/// The stored messages that a handler has not finished, including those in flight.
#[doc(alias = "consumer lag")]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// The number of messages.
    pub messages: u64,
    /// The age of the oldest message, or zero if there is none. A delayed job starts to age when it is due.
    pub oldest: Duration,
}

impl Backlog {
    /// Creates a backlog whose oldest message was stored at this time.
    pub fn since(messages: u64, stored: SystemTime) -> Self {
        Self { messages, oldest: stored.elapsed().unwrap_or_default() } // the broker's clock may be ahead
    }

    /// Combines the backlogs that one handler has on two nodes into the larger count and the greater age.
    #[must_use]
    pub fn slowest(self, other: Self) -> Self {
        Self { messages: self.messages.max(other.messages), oldest: self.oldest.max(other.oldest) }
    }
}

/// The backlogs of a service, by subscription and message type.
///
/// [`Mediator::backlogs`](crate::Mediator::backlogs) reads them from the broker.
#[derive(Debug, Clone, Default)]
pub struct Backlogs(HashMap<BacklogKey, Backlog>);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct BacklogKey {
    subscription: Subscription,
    /// Set only for [`Subscription::Node`], which exists once per node.
    node: Option<String>,
    message: String,
}

impl Backlogs {
    /// Adds messages that wait for a subscription. `node` matters only for [`Subscription::Node`].
    pub fn add(&mut self, subscription: &Subscription, node: &str, message: &str, more: Backlog) {
        let backlog = self.0.entry(BacklogKey::new(subscription.clone(), node, message)).or_default();
        backlog.messages = backlog.messages.saturating_add(more.messages);
        backlog.oldest = backlog.oldest.max(more.oldest);
    }

    pub(crate) fn has_jobs(&self, command: &str) -> bool {
        self.0.get(&BacklogKey::new(Subscription::Jobs, "", command)).is_some_and(|jobs| jobs.messages > 0)
    }

    /// Returns the backlog of a handler on a node, or `None` for queries and views, which have none.
    ///
    /// All nodes share the backlog of a command or a group. Handlers of one subscription that take the same event
    /// type share a backlog too, because an event is acknowledged only when all of them have finished it.
    pub fn of(&self, handler: &HandlerReport, node: &str) -> Option<Backlog> {
        let subscription = match (handler.kind, &handler.runs_on) {
            (MessageKind::Query, _) | (_, Runs::View) => return None,
            (MessageKind::Command, _) => Subscription::Jobs,
            (MessageKind::Event, Runs::Group(group)) => Subscription::Group(group.clone()),
            (MessageKind::Event, _) => Subscription::Node,
        };
        if self.0.is_empty() {
            return Some(Backlog::default());
        }
        Some(self.0.get(&BacklogKey::new(subscription, node, &handler.message)).copied().unwrap_or_default())
    }
}

impl BacklogKey {
    fn new(subscription: Subscription, node: &str, message: &str) -> Self {
        let node = (subscription == Subscription::Node).then(|| node.to_owned());
        Self { subscription, node, message: message.to_owned() }
    }
}
