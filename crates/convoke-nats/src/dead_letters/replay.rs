//! Sends dead letters back to their handlers, and hands them over at the node.

use std::{sync::Arc, time::Duration};

use convoke_core::{
    BoxFuture,
    backend::transport::{Consume, Incoming, Settled, Subscription, TransportError, TransportErrorKind},
    dead_letter::{DeadLetter, Replay, ReplayOutcome, StoredDeadLetter},
};
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

use super::DeadLetters;
use crate::{
    base::subjects::{NodeSubjects, StreamSource},
    dead_letters::{
        gone_nodes::{Presence, ping},
        large_payload::{self, PayloadReference},
    },
    jetstream::{api::ApiError, stream_reader::StreamReader},
    jobs::announce_replay,
    server::ServerAccess,
    wire::{
        self,
        dead_letter_headers::{self, ReplayKind},
    },
};

/// A consumer can look idle for a moment between two pulls, so it is checked again after this pause.
const BETWEEN_PULLS: Duration = Duration::from_millis(50);
/// The deadline for a node to fetch a large payload, or to delete a dead letter.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct ConsumerActivity {
    #[serde(default)]
    num_waiting: u64,
    #[serde(default)]
    num_ack_pending: u64,
}

impl DeadLetters {
    pub(super) async fn send_back(
        &self,
        number: u64,
        node: Option<&str>,
        by: Instant,
    ) -> Result<ReplayOutcome, TransportError> {
        let Some(stored) = self.one(number, by).await? else { return Ok(ReplayOutcome::NotFound) };
        let StoredDeadLetter { service, letter, .. } = &stored;
        if let Some(moved) = node.and_then(|node| letter.moved_to(node)) {
            self.check_can_take(service, &moved, by).await?;
            self.publish_replay(service, &moved, ReplayKind::Run, by).await?;
            self.remove(&stored, by).await?;
        } else if self.has_reader(service, letter, by).await? {
            self.publish_replay(service, letter, ReplayKind::Run, by).await?;
            self.delete(number, by).await?;
        } else {
            self.publish_replay(service, letter, ReplayKind::RunAndDelete(number), by).await?;
            return Ok(ReplayOutcome::Waiting);
        }
        Ok(ReplayOutcome::Sent)
    }

    pub(super) async fn take_away(&self, number: u64, by: Instant) -> Result<bool, TransportError> {
        let Some(stored) = self.one(number, by).await? else { return Ok(false) };
        self.remove(&stored, by).await
    }

    /// Deletes a dead letter, and releases the key that it holds.
    async fn remove(&self, stored: &StoredDeadLetter, by: Instant) -> Result<bool, TransportError> {
        if stored.letter.holds {
            self.publish_replay(&stored.service, &stored.letter, ReplayKind::Skip, by).await?;
        }
        self.delete(stored.number, by).await
    }

    pub(super) async fn publish_replay(
        &self,
        service: &str,
        letter: &DeadLetter,
        kind: ReplayKind,
        by: Instant,
    ) -> Result<(), TransportError> {
        let subject =
            format!("{}.replay.{service}.{}.{}", self.names.namespace, letter.target(), letter.message.name);
        // The id names the failure, so two dead letters of one failure make one replay.
        let prefix = match kind {
            ReplayKind::Run => "",
            ReplayKind::RunAndDelete(_) => "waiting-", // it may be removed with its node, and must not suppress a later one
            ReplayKind::Skip => "drop-",
        };
        let id = format!("{prefix}replay-{service}-{}", letter.identity());
        let headers = |codec| dead_letter_headers::replay_headers(letter, codec, kind);
        self.server.publisher.publish_copy(&subject, &id, &letter.message, headers, by).await.map(drop)
    }

    fn names_of(&self, service: &str, letter: &DeadLetter) -> NodeSubjects {
        NodeSubjects { service: service.to_owned(), node: letter.node.clone(), ..self.names.clone() }
    }

    /// Returns `true` if a running node would take the replay.
    async fn has_reader(
        &self,
        service: &str,
        letter: &DeadLetter,
        by: Instant,
    ) -> Result<bool, TransportError> {
        let names = self.names_of(service, letter);
        if letter.subscription == Subscription::Node {
            return Ok(ping(&self.server.requests, &names, by).await? == Presence::Running);
        }
        if letter.subscription == Subscription::Jobs
            && announce_replay(&self.server.requests, &names, &letter.message.name, by).await
        {
            return Ok(true); // otherwise, nodes of storage format 2 may read the consumer of the service
        }
        let is_read = |consumer: ConsumerActivity| consumer.num_waiting > 0 || consumer.num_ack_pending > 0;
        if self.consumer(&names, &letter.subscription, by).await?.is_some_and(is_read) {
            return Ok(true);
        }
        sleep(BETWEEN_PULLS).await;
        Ok(self.consumer(&names, &letter.subscription, by).await?.is_some_and(is_read))
    }

    async fn check_can_take(
        &self,
        service: &str,
        letter: &DeadLetter,
        by: Instant,
    ) -> Result<(), TransportError> {
        let names = self.names_of(service, letter);
        if self.has_reader(service, letter, by).await?
            && self.consumer(&names, &Subscription::Node, by).await?.is_some()
        {
            return Ok(());
        }
        let text = format!(
            "{:?} is not a running node of {service} with per-node handlers; `convoke nodes` lists the nodes",
            letter.node
        );
        Err(TransportError::new(TransportErrorKind::Refused, text))
    }

    async fn consumer(
        &self,
        names: &NodeSubjects,
        subscription: &Subscription,
        by: Instant,
    ) -> Result<Option<ConsumerActivity>, TransportError> {
        let (stream, name) = (names.stream(StreamSource::Replays), names.replay_consumer(subscription));
        let found = timeout_at(by, self.server.requests.find_consumer(&stream, &name)).await;
        found.map_err(|_| TransportErrorKind::TimedOut)?.map_err(|error| match error {
            ApiError::Transport(error) => error,
            answer => answer.into_unavailable(),
        })
    }

    /// Deletes the dead letter of a replay that had to wait. A recreated stream reuses numbers, so the id is compared.
    async fn delete_replayed(&self, number: u64, id: Uuid) -> Result<(), TransportError> {
        let by = Instant::now() + CALL_TIMEOUT;
        let stream = StreamReader::new(&self.server.requests, self.stream.clone());
        let stored = stream.at(number, by).await?;
        if stored.is_some_and(|stored| wire::read(&stored.message).is_ok_and(|read| read.envelope.id() == id))
        {
            stream.delete(number, by).await?;
        }
        Ok(())
    }
}

/// Hands a message of the replay stream to a node's handlers.
pub(crate) struct ReplayDelivery {
    letters: DeadLetters,
    kind: ReplayKind,
}

impl ReplayDelivery {
    pub(crate) fn new(server: &ServerAccess, names: &NodeSubjects, message: &async_nats::Message) -> Self {
        let kind = dead_letter_headers::replay_kind(message.headers.as_ref());
        Self { letters: DeadLetters::of(names.clone(), server.clone()), kind }
    }

    pub(crate) fn hand_over(
        self,
        consume: &Arc<dyn Consume>,
        incoming: Incoming,
        replay: Replay,
    ) -> BoxFuture<'static, Settled> {
        let id = incoming.envelope.id();
        // The call takes the message's turn among those of its key, so it is made now if the payload is at hand.
        let handling = match PayloadReference::of(&incoming) {
            None => consume.replay(incoming, replay),
            Some(_) => {
                Box::pin(fetch_and_replay(self.letters.clone(), Arc::clone(consume), incoming, replay))
            }
        };
        let ReplayKind::RunAndDelete(number) = self.kind else { return handling };
        Box::pin(async move {
            let settled = handling.await;
            if settled == Settled::Done
                && let Err(error) = self.letters.delete_replayed(number, id).await
            {
                tracing::warn!(number, %error, "failed to delete a dead letter after its replay; drop it by hand");
            }
            settled
        })
    }
}

async fn fetch_and_replay(
    letters: DeadLetters,
    consume: Arc<dyn Consume>,
    mut incoming: Incoming,
    replay: Replay,
) -> Settled {
    let by = Instant::now() + CALL_TIMEOUT;
    match large_payload::restore(&letters.server.requests, &letters.names, &mut incoming, by).await {
        // If a part has expired, the message cannot be decoded and becomes a dead letter again.
        Ok(_) => consume.replay(incoming, replay).await,
        Err(error) => {
            tracing::warn!(%error, "failed to fetch the payload of a replay; nacking it");
            Settled::HandBack
        }
    }
}
