//! Stores dead letters, and decides what happens to a message if the broker rejects that.
use std::sync::Arc;

use tracing::error;

use super::{
    ArrivedMessage, GiveUp, HandlerWork, Policy, WorkDone, retry::RunsEnded, tenant_room::TenantRoom,
};
use crate::{
    backend::{
        dead_letter::DeadLetter,
        transport::{Subscription, TransportError, TransportErrorKind},
    },
    message::error::joined,
    runtime::{
        metrics,
        node::NodeInner,
        shared::{AWAY_PAUSE, Unanswered},
    },
    workflow::{DeadStage, RetryCopy, note_dead_letter},
};

const STORE: &str = "store a dead letter";

/// Stores the dead letters of one subscription.
pub(super) struct DeadLetterWriter {
    pub(super) node: Arc<NodeInner>,
    /// Is stored in each dead letter, so that a replay returns to this subscription.
    pub(super) subscription: Subscription,
    pub(super) policy: Policy,
    pub(super) room: TenantRoom,
}

impl DeadLetterWriter {
    /// Ends a handler's work after its last run. If the retries are exhausted, the policy decides about a dead letter.
    pub(super) async fn conclude(&self, ended: RunsEnded, work: &HandlerWork) -> WorkDone {
        match ended {
            RunsEnded::Stopping => WorkDone::Stopping,
            RunsEnded::BacksOff(delay) => WorkDone::BacksOff(delay),
            RunsEnded::GaveUp { fault, attempts } if self.policy.on_give_up == GiveUp::DeadLetter => {
                let (arrived, errors) = (&work.arrived, fault.chain());
                Box::pin(self.store(DeadStage::Claimed, arrived, work.title(), errors, attempts)).await
            }
            RunsEnded::Answered(..) | RunsEnded::GaveUp { .. } | RunsEnded::Waits => WorkDone::Handled,
        }
    }

    /// Dead-letters a message whose handler has not run.
    pub(super) async fn store_unhandled(
        &self,
        arrived: &ArrivedMessage,
        handler: &str,
        error: String,
    ) -> WorkDone {
        self.store(DeadStage::BeforeClaim, arrived, handler, vec![error], 0).await
    }

    /// Dead-letters a replay again, because its handler no longer exists. A later release may bring the handler back.
    pub(super) async fn store_unwanted(&self, arrived: &ArrivedMessage) -> WorkDone {
        let handler = arrived.replay.as_ref().map_or_else(String::new, |replay| replay.handler.clone());
        let error = format!(
            "node `{}` no longer has a handler `{handler}` for {}",
            self.node.identity.node, arrived.incoming.name
        );
        self.store_unhandled(arrived, &handler, error).await
    }

    /// Stores a dead letter and, for a job, its state. It waits for as long as the broker is unavailable. If the broker rejects
    /// the dead letter, the message is nacked.
    pub(super) async fn store(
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
        let room = Box::pin(self.room.make(&self.node, &letter)).await;
        let stored = self.node.until_answered(STORE, store).await;
        drop(room);
        let number = match stored {
            Ok(number) => number,
            Err(Unanswered::Stopping) => return WorkDone::Stopping,
            // An event stays in its stream, and nacking a flood of them would hold up the readable ones.
            Err(Unanswered::Rejected(error))
                if error.kind() == TransportErrorKind::NoRoom && !self.policy.is_job =>
            {
                let sequence = arrived.incoming.position.map(|position| position.sequence);
                self.node.log_about(&arrived.incoming, handler, || {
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
        self.node.log_about(&arrived.incoming, handler, || {
            error!(attempts, error, "a message was dead-lettered: see `convoke dead show {number}`");
        });
        metrics::count_dead_letter(node, &arrived.incoming.name, handler);
        if self.policy.is_job {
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
            message: RetryCopy::undo(&arrived.incoming).unwrap_or_else(|| (*arrived.incoming).clone()),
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
