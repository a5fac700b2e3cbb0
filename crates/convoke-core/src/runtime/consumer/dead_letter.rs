//! Stores dead letters, and decides what happens to a message if the broker rejects that.
use tracing::error;

use super::{ArrivedMessage, ConsumerHandlers, WorkDone};
use crate::{
    backend::{
        dead_letter::DeadLetter,
        transport::{Subscription, TransportError, TransportErrorKind},
    },
    message::error::joined,
    runtime::{
        metrics,
        shared::{AWAY_PAUSE, Unanswered},
    },
    workflow::{DeadStage, note_dead_letter},
};

const STORE: &str = "store a dead letter";

impl ConsumerHandlers {
    /// Dead-letters a message whose handler has not run.
    pub(super) async fn dead_letter(
        &self,
        arrived: &ArrivedMessage,
        handler: &str,
        errors: Vec<String>,
        attempts: u32,
    ) -> WorkDone {
        self.dead_letter_at(DeadStage::BeforeClaim, arrived, handler, errors, attempts).await
    }

    /// Stores a dead letter and, for a job, its state. It waits for as long as the broker is unavailable. If the broker rejects
    /// the dead letter, the message is nacked.
    pub(super) async fn dead_letter_at(
        &self,
        stage: DeadStage,
        arrived: &ArrivedMessage,
        handler: &str,
        errors: Vec<String>,
        attempts: u32,
    ) -> WorkDone {
        let letter = self.letter(arrived, handler, errors, attempts);
        let store = |by| self.node.transport.dead_letter(letter.clone(), by);
        let node = &self.node.identity.node;
        let number = match self.node.until_answered(STORE, store).await {
            Ok(number) => number,
            Err(Unanswered::Stopping) => return WorkDone::Stopping,
            // An event stays in its stream, and nacking a flood of them would hold up the readable ones.
            Err(Unanswered::Rejected(error))
                if error.kind() == TransportErrorKind::NoRoom && self.subscription != Subscription::Jobs =>
            {
                let sequence = arrived.incoming.position.map(|position| position.sequence);
                arrived.log(node, handler, || {
                    error!(sequence, %error, "failed to dead-letter an unreadable event; skipping it");
                });
                self.node.failing.rejected(format!("unreadable events are skipped: {error}"));
                return WorkDone::DeadLettered;
            }
            Err(Unanswered::Rejected(error)) => {
                self.report_rejection(STORE, &error).await;
                return WorkDone::Stopping;
            }
        };
        self.node.failing.dead_lettered(handler, &arrived.shown());
        let error = joined(&letter.errors);
        arrived.log(node, handler, || {
            error!(attempts, error, "a message was dead-lettered: see `convoke dead show {number}`");
        });
        metrics::count_dead_letter(node, &arrived.incoming.name, handler);
        if self.subscription == Subscription::Jobs {
            Box::pin(note_dead_letter(&self.node, &arrived.incoming, stage, &error)).await;
        }
        WorkDone::DeadLettered
    }

    /// Reports a rejected broker call whose message is about to be nacked. It pauses, because some brokers redeliver
    /// immediately.
    pub(super) async fn report_rejection(&self, what: &'static str, error: &TransportError) {
        error!(what, %error, "broker rejected a call; nacking the message");
        self.node.failing.rejected(format!("failed to {what}, so the message stays in the broker: {error}"));
        self.node.pause(AWAY_PAUSE).await;
    }

    pub(super) fn letter(
        &self,
        arrived: &ArrivedMessage,
        handler: &str,
        errors: Vec<String>,
        attempts: u32,
    ) -> DeadLetter {
        DeadLetter {
            message: (*arrived.incoming).clone(),
            handler: handler.to_owned(),
            node: self.node.identity.node.clone(),
            subscription: self.subscription.clone(),
            errors,
            attempts,
            replays: arrived.replays(),
            holds: arrived.holds,
        }
    }
}
