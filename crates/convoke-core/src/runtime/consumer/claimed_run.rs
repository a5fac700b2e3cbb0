//! Messages that several nodes compete for: one completed run each, by a claim.
use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tracing::warn;

use super::{ArrivedMessage, ConsumerHandlers, HandlerWork, WorkDone, retry::RunsEnded};
use crate::{
    backend::{
        store::{ClaimKey, StoredOutcome},
        transport::Subscription,
    },
    message::outcome::Fault,
    runtime::{
        claim::{ClaimEnd, ClaimedMessage, OwnedClaim, Waiter},
        outbox::CommitError,
    },
    workflow::{self, DeadStage, EndedSteps, WAITED_RETENTION},
};

/// A group's event begun this often without an end is dead-lettered: it probably ends each node that runs it. Each replay
/// allows as many again.
const CLAIMS_MAX: u32 = 30;

/// The text in the dead letter of a command whose key stands for another one.
const KEY_REUSED: &str = "the idempotency key was used with another payload, so a replay fails until that outcome \
    expires (`retention`). Enqueue the command under a new key, and drop this dead letter";

impl ConsumerHandlers {
    /// A group's handler: one completed run per event over all nodes of the group.
    pub(super) async fn handle_in_group(&self, group: &str, work: &HandlerWork) -> WorkDone {
        let Some(_slot) = self.lanes.slot(work).await else { return WorkDone::Stopping };
        let identity = &self.node.identity;
        let key = ClaimKey {
            scope: format!("{}:{}:{group}:{}", identity.namespace, identity.service, work.title()),
            key: work.arrived.incoming.envelope.id().to_string(),
        };
        self.handle_claimed(key, 0, work).await
    }

    pub(super) async fn handle_job(&self, work: &HandlerWork) -> WorkDone {
        match work.endpoint().info.options.leader {
            None => self.handle_own_job(work).await,
            Some(_) => Box::pin(self.handle_led_job(work)).await,
        }
    }

    /// An enqueued command: under the same record as one that is sent, so that one key runs once either way.
    pub(super) async fn handle_own_job(&self, work: &HandlerWork) -> WorkDone {
        let (name, arrived) = (work.endpoint().info.name, &work.arrived);
        let has_tenant = self.node.check_tenant(&work.endpoint().info, Some(&arrived.incoming.envelope));
        if let Err(invalid) = has_tenant.and_then(|()| work.body.validate()) {
            return self.dead_letter(arrived, work.title(), vec![invalid.to_string()], 0).await;
        }
        let print =
            match work.endpoint().fingerprint(&*work.body, &arrived.incoming, &self.node.config.limits) {
                Ok(print) => print,
                Err(error) => {
                    return self.dead_letter(arrived, work.title(), vec![error.to_string()], 0).await;
                }
            };
        let key = self.node.claim_key(name, &arrived.incoming.envelope);
        self.handle_claimed(key, print, work).await
    }

    pub(super) async fn handle_claimed(
        &self,
        key: ClaimKey,
        fingerprint: u128,
        work: &HandlerWork,
    ) -> WorkDone {
        let incoming = &*work.arrived.incoming;
        let (message_id, fingerprint) = workflow::first_run(&incoming.envelope, fingerprint);
        let message = ClaimedMessage {
            server: &work.server,
            key: &Arc::new(key),
            message_id,
            fingerprint,
            body: &*work.body,
            incoming,
            waiter: Waiter::Stream,
            has_run: &false.into(),
        };
        match message.run(|claim| self.run_claimed(claim, work)).await {
            ClaimEnd::Ran(done) => done,
            ClaimEnd::Done(_) => {
                work.count_repeat();
                WorkDone::Handled
            }
            ClaimEnd::KeyReused => {
                self.dead_letter(&work.arrived, work.title(), vec![KEY_REUSED.to_owned()], 0).await
            }
            ClaimEnd::Unrecorded { fault, attempts } => {
                self.conclude(RunsEnded::GaveUp { fault, attempts }, work).await
            }
            ClaimEnd::Interrupted | ClaimEnd::StoreFailed(_) => WorkDone::Stopping,
        }
    }

    /// Returns `true` if an event of a group was begun too often. Its partitions change their reader with each node that
    /// ends, and the broker counts anew; other messages are counted there.
    fn ends_its_nodes(&self, attempt: u32, arrived: &ArrivedMessage) -> bool {
        let claims_max = CLAIMS_MAX.saturating_mul(arrived.replays().saturating_add(1));
        matches!(self.subscription, Subscription::Group(_)) && attempt > claims_max
    }

    /// Runs the handler and stores its outcome. Dead-letters the message when it gave up or refused: nobody waits for the
    /// refusal.
    async fn run_claimed(&self, claim: OwnedClaim<'_>, work: &HandlerWork) -> Result<WorkDone, CommitError> {
        let (arrived, handler) = (&work.arrived, work.title());
        let ended = if self.ends_its_nodes(claim.attempt, arrived) {
            let error = format!(
                "it was started {} times and never finished: each node that took it crashed, hung or was restarted",
                claim.attempt
            );
            RunsEnded::GaveUp { fault: Fault::new(error), attempts: 0 }
        } else {
            claim.guard(self.attempts(work, Some(&claim))).await?
        };
        // A dead letter is not an outcome: its replay runs under the same key.
        let done = match ended {
            RunsEnded::Answered(answer, staged, steps, _exclusive_key) => match answer.refusal() {
                Some(refusal) => {
                    let errors = vec![format!("refused: {refusal}")];
                    claim.guard(self.dead_letter_at(DeadStage::Claimed, arrived, handler, errors, 1)).await?
                }
                None => {
                    // The handler has succeeded, and must not run again only because of its reply.
                    let outcome = work.endpoint().stored_outcome(&answer).unwrap_or_else(|error| {
                        work.log(
                            || warn!(%error, "failed to store the reply of a job; it is done without one"),
                        );
                        StoredOutcome { rejected: false, answer: Bytes::new() }
                    });
                    let retention = steps.as_ref().map(EndedSteps::retention).unwrap_or_default();
                    let retention = retention.max(self.claim_retention(arrived));
                    claim.commit(&outcome, retention, &staged).await?;
                    if let Some(steps) = steps {
                        Box::pin(steps.forget(&self.node)).await;
                    }
                    return Ok(WorkDone::Handled);
                }
            },
            RunsEnded::Waits => {
                claim.release_remembering(WAITED_RETENTION).await;
                return Ok(WorkDone::Handled);
            }
            ended => claim.guard(self.conclude(ended, work)).await?,
        };
        claim.release().await;
        Ok(done)
    }

    /// How long a message is remembered as handled. A group's event can be delivered again for as long as the stream keeps it.
    fn claim_retention(&self, arrived: &ArrivedMessage) -> Duration {
        let in_stream = match self.subscription {
            // A store in the process would lose the records at the restart that they are for.
            Subscription::Group(_) if self.node.stores.idempotency.is_shared() => {
                self.node.transport.event_retention()
            }
            _ => None,
        };
        arrived.retention(&self.node.config).max(in_stream.unwrap_or_default())
    }
}
