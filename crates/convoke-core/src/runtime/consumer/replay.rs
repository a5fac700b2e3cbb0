//! Dead letters that come back: for the handler that gave up, once each.
use std::time::Duration;

use crate::{
    backend::{store::ClaimKey, transport::Settled},
    config::Config,
    message::error::DeliveryError,
};

use super::{ArrivedMessage, ConsumerHandlers, EnteredMessage, HandlerWork, WorkDone};

impl ArrivedMessage {
    /// Returns `true` if this handler is to have the replay.
    pub(super) fn is_for(&self, handler: &str) -> bool {
        self.replay.as_ref().is_none_or(|replay| replay.handler.is_empty() || replay.handler == handler)
    }

    /// The number of times that the letter came back.
    pub(super) fn replays(&self) -> u32 {
        self.replay.as_ref().map_or(0, |replay| replay.number)
    }

    /// The time for which it is remembered that a replay was handled: as long as its letter may be replayed again.
    pub(super) fn retention(&self, config: &Config) -> Duration {
        config.retention.max(self.replay.as_ref().map_or(Duration::ZERO, |replay| replay.keep))
    }
}

impl ConsumerHandlers {
    pub(super) async fn settle_replay(
        &self,
        arrived: &ArrivedMessage,
        entered: Result<EnteredMessage, DeliveryError>,
    ) -> Settled {
        let EnteredMessage { works, mut ticket } = match entered {
            Ok(entered) => entered,
            Err(failed) => return self.settle_unreadable(arrived, failed).await,
        };
        if works.is_empty() {
            let dropped = arrived.replay.as_ref().is_some_and(|replay| replay.skip);
            return if dropped { Settled::Done } else { self.settle_unwanted(arrived).await };
        }
        ticket.turn().await;
        if self.handle_all(&works, ticket.key()).await { Settled::HandBack } else { Settled::Done }
    }

    async fn settle_unwanted(&self, arrived: &ArrivedMessage) -> Settled {
        match self.dead_letter_unwanted(arrived).await {
            WorkDone::Handled | WorkDone::DeadLettered => Settled::Done,
            WorkDone::Stopping => Settled::HandBack,
        }
    }

    /// Keeps the letter of a handler that is gone for whoever brings it back.
    pub(super) async fn dead_letter_unwanted(&self, arrived: &ArrivedMessage) -> WorkDone {
        let handler = arrived.replay.as_ref().map_or_else(String::new, |replay| replay.handler.clone());
        let error = format!(
            "node `{}` no longer has a handler `{handler}` for {}",
            self.node.identity.node, arrived.incoming.name
        );
        self.dead_letter(arrived, &handler, vec![error], 0).await
    }

    /// A handler of this node. Its checkpoint says that it is done with the event, because it was dead-lettered; a claim tells
    /// one replay from the next.
    pub(super) async fn handle_replay(&self, work: &HandlerWork) -> WorkDone {
        let (identity, handler, arrived) = (&self.node.identity, work.title(), &work.arrived);
        let for_all = arrived.replay.as_ref().is_some_and(|replay| replay.handler.is_empty());
        if let (true, Some(checkpoint), Some(mark)) = (for_all, &self.checkpoint, arrived.mark()) {
            if !checkpoint.load_once(&self.node).await {
                return WorkDone::Stopping;
            }
            if checkpoint.contains(mark, handler) {
                return WorkDone::Handled;
            }
        }
        let key = ClaimKey {
            scope: format!("{}:{}:{}:replay:{handler}", identity.namespace, identity.service, identity.node),
            key: arrived.incoming.envelope.id().to_string(),
        };
        self.handle_claimed(key, 0, work).await
    }
}
