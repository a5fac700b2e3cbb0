//! Makes a dead letter of each message that the server gives up: `max_deliver` nodes took it, and none settled it.
//!
//! A message that ends every node that takes it leaves nobody to write its letter. The server stops handing it over
//! after so many deliveries and says so in an advisory, which a stream keeps until one node has written the letter.

use std::{
    sync::{Arc, OnceLock},
    time::SystemTime,
};

use async_nats::Message;
use convoke_core::{
    BoxFuture,
    backend::transport::{Consume, Incoming, Payload, Position, Settled, Subscription},
    codec::Codec,
    dead_letter::DeadLetter,
    report::NodeInspector,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    base::subjects::{NodeSubjects, StreamSource, is_word},
    jetstream::{
        api::{self, ApiError},
        declare::StreamInfo,
        stream_reader::StoredMessage,
    },
    jobs::{SERVICE_METADATA, is_command_consumer},
    server::ServerAccess,
    wire::{self, dead_letter_headers},
};

/// The longest time that a dead letter may take.
const DEAD_LETTER_MAX: std::time::Duration = std::time::Duration::from_secs(10);

/// Writes the letters of what the server gave up. Any node does it for all services.
#[derive(Clone)]
pub(crate) struct MaxDeliverWatch {
    pub(crate) names: NodeSubjects,
    pub(crate) server: ServerAccess,
    /// The node that records the state of a dead-lettered job.
    pub(crate) node: Arc<OnceLock<NodeInspector>>,
}

/// The advisory by which the server says that it gives up a message.
#[derive(Debug, Deserialize)]
pub(crate) struct MaxDeliverAdvisory {
    stream: String,
    consumer: String,
    stream_seq: u64,
    #[serde(default)]
    deliveries: u32,
    /// Somebody told it to.
    reason: Option<String>,
}

/// The owner of a message, by the name of its consumer.
#[derive(Debug, PartialEq, Eq)]
struct MessageOwner<'a> {
    service: &'a str,
    subscription: Subscription,
    node: &'a str,
}

impl MaxDeliverWatch {
    async fn settle(&self, incoming: &Incoming) -> Result<(), ApiError> {
        let Ok((_, bytes)) = incoming.payload.encoded(Codec::default()) else { return Ok(()) };
        let Ok(advisory) = serde_json::from_slice::<MaxDeliverAdvisory>(&bytes) else {
            tracing::error!(subject = &*incoming.name, "dropped an advisory that could not be decoded");
            return Ok(());
        };
        self.give_up(&advisory).await
    }

    /// Writes the letter of a message that no node settled, when it is still there.
    pub(crate) async fn give_up(&self, advisory: &MaxDeliverAdvisory) -> Result<(), ApiError> {
        let sources = [StreamSource::Events, StreamSource::Jobs, StreamSource::Due, StreamSource::Replays];
        let source = sources.into_iter().find(|source| self.names.stream(*source) == advisory.stream);
        let Some((source, owner)) = source.zip(owner(&advisory.consumer, source)) else { return Ok(()) };
        let Some(letter) = self.letter(advisory, source, &owner).await? else {
            return Ok(()); // settled late, dead-lettered before, or too old to be kept
        };
        tracing::error!(
            stream = advisory.stream,
            consumer = advisory.consumer,
            sequence = advisory.stream_seq,
            deliveries = advisory.deliveries,
            "dead-lettering a message that no node acknowledged"
        );
        let service = self.service_of_command(advisory).await?;
        let subject = self.names.dead_of(service.as_deref().unwrap_or(owner.service), &letter.message.name);
        let by = Instant::now() + DEAD_LETTER_MAX;
        self.server.publisher.dead_letter(&subject, &letter, by).await.map_err(ApiError::Transport)?;
        if let Some(node) = self.node.get().filter(|_| letter.subscription == Subscription::Jobs) {
            node.note_dead_job(&letter).await;
        }
        self.remove(advisory, source).await
    }

    /// The service that last attached to a command's consumer. `None` for other consumers, and for one that is gone.
    async fn service_of_command(&self, advisory: &MaxDeliverAdvisory) -> Result<Option<String>, ApiError> {
        let MaxDeliverAdvisory { stream, consumer, .. } = advisory;
        if !is_command_consumer(consumer) {
            return Ok(None);
        }
        let Some(info) = self.server.requests.find_consumer::<Value>(stream, consumer).await? else {
            return Ok(None);
        };
        let service = info["config"]["metadata"][SERVICE_METADATA].as_str();
        Ok(service.filter(|service| is_word(service)).map(str::to_owned))
    }

    /// `None`: the message is gone.
    async fn letter(
        &self,
        advisory: &MaxDeliverAdvisory,
        source: StreamSource,
        owner: &MessageOwner<'_>,
    ) -> Result<Option<DeadLetter>, ApiError> {
        let MaxDeliverAdvisory { stream, stream_seq: sequence, .. } = advisory;
        let found = self.server.requests.get(stream, &json!({"seq": sequence})).await?;
        let Some(StoredMessage { message, time, .. }) = found else { return Ok(None) };
        let info =
            self.server.requests.api::<StreamInfo>(&format!("STREAM.INFO.{stream}"), &Value::Null).await?;
        let position = Position { epoch: info.epoch(), sequence: *sequence };
        super::check_format(&self.server, &message).map_err(ApiError::Transport)?;
        Ok(self.letter_of((message, time.into()), advisory, position, source, owner))
    }

    fn letter_of(
        &self,
        (message, stored): (Message, SystemTime),
        advisory: &MaxDeliverAdvisory,
        position: Position,
        source: StreamSource,
        owner: &MessageOwner<'_>,
    ) -> Option<DeadLetter> {
        let name = Arc::from(self.names.stored_name(&message.subject)?);
        let replay = (source == StreamSource::Replays)
            .then(|| dead_letter_headers::read_replay(message.headers.as_ref(), std::time::Duration::ZERO));
        let wire::ReadEnvelope { envelope, codec, .. } =
            wire::read_leniently(&message, position.sequence, stored);
        let (handler, replays, holds, position) = match replay {
            Some((replay, first)) => (replay.handler, replay.number, replay.holds, first),
            None => (String::new(), 0, false, Some(position)),
        };
        let received = Instant::now();
        Some(DeadLetter {
            message: Incoming {
                name,
                payload: Payload::Bytes { codec, bytes: message.payload },
                envelope,
                received,
                position,
                stored: None,
            },
            handler,
            node: owner.node.to_owned(),
            subscription: owner.subscription.clone(),
            errors: vec![advisory.error()],
            attempts: advisory.deliveries,
            replays,
            holds,
        })
    }

    /// A work queue keeps what it gave up for ever.
    async fn remove(&self, advisory: &MaxDeliverAdvisory, source: StreamSource) -> Result<(), ApiError> {
        if source == StreamSource::Events {
            return Ok(()); // others read it
        }
        let verb = format!("STREAM.MSG.DELETE.{}", advisory.stream);
        let body = json!({"seq": advisory.stream_seq, "no_erase": true});
        self.server.requests.api_if_exists::<Value>(&verb, &body, &api::NO_SUCH_MESSAGE).await.map(drop)
    }
}

impl MaxDeliverAdvisory {
    /// The dead letter's origin when a node gave the message up itself.
    pub(crate) fn of(stream: &str, consumer: &str, stream_seq: u64, deliveries: u32) -> Self {
        let (stream, consumer) = (stream.to_owned(), consumer.to_owned());
        Self { stream, consumer, stream_seq, deliveries, reason: None }
    }

    fn error(&self) -> String {
        let Self { deliveries, reason, .. } = self;
        match reason {
            Some(reason) => format!("it was terminated after {deliveries} deliveries: {reason}"),
            None => format!(
                "it was delivered {deliveries} times and never acknowledged: each node that took it crashed, hung or \
                 nacked it"
            ),
        }
    }
}

/// A service's name has no `__`, so the first one ends it.
fn owner(consumer: &str, source: Option<StreamSource>) -> Option<MessageOwner<'_>> {
    let (service, rest) = consumer.split_once("__")?;
    let group = rest.strip_prefix("group__").map(|group| {
        let group = group.split_once('=').map_or(group, |(group, _range)| group);
        Subscription::Group(group.to_owned())
    });
    let (subscription, node) = match (source?, group) {
        (StreamSource::Jobs | StreamSource::Due, _) => (Subscription::Jobs, ""),
        (_, Some(group)) => (group, ""),
        (StreamSource::Replays, None) => match rest.strip_prefix("node__") {
            Some(node) => (Subscription::Node, node),
            None => (Subscription::Jobs, ""),
        },
        (_, None) => (Subscription::Node, rest.split_once('=').map_or(rest, |(node, _generation)| node)),
    };
    Some(MessageOwner { service, subscription, node })
}

impl Consume for MaxDeliverWatch {
    fn consume(&self, incoming: Incoming) -> BoxFuture<'static, Settled> {
        let watch = self.clone();
        Box::pin(async move {
            match watch.settle(&incoming).await {
                Ok(()) => Settled::Done,
                Err(error) => {
                    tracing::warn!(%error, "failed to dead-letter a message after max deliveries; retrying");
                    Settled::HandBack
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(consumer: &str, source: StreamSource, service: &str, subscription: Subscription, node: &str) {
        assert_eq!(owner(consumer, Some(source)), Some(MessageOwner { service, subscription, node }));
    }

    #[test]
    fn a_consumer_says_whose_its_messages_are() {
        let billing = || Subscription::Group("billing".to_owned());
        check("orders__n-1", StreamSource::Events, "orders", Subscription::Node, "n-1");
        check("orders__n-1=7", StreamSource::Events, "orders", Subscription::Node, "n-1");
        check("orders__jobs", StreamSource::Events, "orders", Subscription::Node, "jobs");
        check("orders__group__billing", StreamSource::Events, "orders", billing(), "");
        check("orders__group__billing=3=17", StreamSource::Events, "orders", billing(), "");
        check("orders__jobs", StreamSource::Jobs, "orders", Subscription::Jobs, "");
        check("orders__jobs", StreamSource::Due, "orders", Subscription::Jobs, "");
        check("orders__node__jobs", StreamSource::Replays, "orders", Subscription::Node, "jobs");
        check("orders__jobs", StreamSource::Replays, "orders", Subscription::Jobs, "");
        check("orders__group__billing", StreamSource::Replays, "orders", billing(), "");
        // Nodes of storage format 2 read the name in the same way.
        for source in [StreamSource::Jobs, StreamSource::Replays] {
            check("any-service__command__o~place", source, "any-service", Subscription::Jobs, "");
        }
        assert_eq!(owner("somebody-elses", Some(StreamSource::Events)), None);
    }
}
