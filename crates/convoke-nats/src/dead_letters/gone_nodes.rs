//! Finds nodes that are not running but still have consumers, replays or parked messages, and removes those.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use convoke_core::{
    backend::transport::{TransportError, TransportErrorKind},
    dead_letter::DeadLetter,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use serde_json::Value;
use tokio::time::Instant;

use crate::{
    base::{
        error::Error,
        subjects::{NodeSubjects, StreamSource, is_word},
    },
    connection::request::RequestInbox,
    jetstream::{
        api,
        stream_reader::{StoredMessage, StreamReader},
    },
    server::ServerAccess,
    wire::dead_letter_headers::{self, ReplayKind},
};

/// How long a node may take to answer a ping.
const PING_TIMEOUT: Duration = Duration::from_millis(500);
/// The most pings in flight.
const PINGS_MAX: usize = 64;
/// The deadline of one step.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A node that is not running but still has state on the server. It may be restarting, or gone for good.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct GoneNode {
    /// The node's service.
    pub service: String,
    /// The node's id.
    pub node: String,
    /// Its consumers, as `<stream>.<consumer>`.
    pub consumers: Vec<String>,
    /// The number of replays that wait for it.
    pub replays: u64,
    /// The number of messages that it has parked.
    pub parked: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    Running,
    /// Connected, but it did not answer in time.
    Stalled,
    Gone,
}

/// Asks whether the node of these names is running.
pub(crate) async fn ping(
    requests: &RequestInbox,
    names: &NodeSubjects,
    by: Instant,
) -> Result<Presence, TransportError> {
    if !is_word(&names.node) {
        return Ok(Presence::Gone);
    }
    let by = by.min(Instant::now() + PING_TIMEOUT);
    match requests.request(names.ping(), None, Bytes::new(), None, by).await {
        Ok(_) => Ok(Presence::Running),
        Err(error) if error.kind() == TransportErrorKind::NoHandler => Ok(Presence::Gone),
        Err(error) if error.kind() == TransportErrorKind::TimedOut => Ok(Presence::Stalled),
        Err(error) => Err(error),
    }
}

/// Lists the nodes of a namespace that are gone, by service and id.
pub(crate) async fn find(requests: &RequestInbox, names: &NodeSubjects) -> Result<Vec<GoneNode>, Error> {
    let mut nodes = BTreeMap::new();
    for stream in [StreamSource::Events, StreamSource::Replays].map(|source| names.stream(source)) {
        for consumer in consumer_names(requests, &stream).await? {
            if let Some((service, node)) = owner(&consumer, stream == names.stream(StreamSource::Replays)) {
                entry(&mut nodes, service, node).consumers.push(format!("{stream}.{consumer}"));
            }
        }
    }
    let namespace = &names.namespace;
    let replays = (names.stream(StreamSource::Replays), format!("{namespace}.replay.*.node.>"));
    for (stream, filter) in [replays, (names.parked_stream(), format!("{namespace}.park.wait.*.node.>"))] {
        let usage = StreamReader::new(requests, stream).usage(Some(&filter), soon()).await;
        for (subject, count) in usage.map_err(Error::unavailable)?.state.subjects {
            match subject.split('.').collect::<Vec<_>>()[..] {
                [_, "replay", service, _, node, ..] => entry(&mut nodes, service, node).replays += count,
                [_, "park", _, service, _, node, ..] => entry(&mut nodes, service, node).parked += count,
                _ => {}
            }
        }
    }
    let pings = stream::iter(nodes.into_values()).map(|node| async move {
        let presence = ping(requests, &node.names(names), soon()).await.map_err(Error::unavailable)?;
        Ok::<_, Error>((presence == Presence::Gone).then_some(node))
    });
    let gone: Vec<_> = pings.buffered(PINGS_MAX).try_collect().await?;
    Ok(gone.into_iter().flatten().collect())
}

/// Removes what a node left, and returns how many of its messages became dead letters.
pub(crate) async fn remove(
    server: &ServerAccess,
    names: &NodeSubjects,
    gone: &GoneNode,
) -> Result<u64, Error> {
    let names = gone.names(names);
    if ping(&server.requests, &names, soon()).await.map_err(Error::unavailable)? != Presence::Gone {
        return Err(Error::refused(format!("failed to remove node {}: it is connected again", gone.node)));
    }
    let letters = rescue_messages(server, &names).await.map_err(Error::unavailable)?;
    for consumer in &gone.consumers {
        match server.requests.api::<Value>(&format!("CONSUMER.DELETE.{consumer}"), &Value::Null).await {
            Err(error) if error.err_code() != api::CONSUMER_NOT_FOUND => {
                return Err(Error::unavailable(format!("failed to delete the consumer {consumer}: {error}")));
            }
            _ => {}
        }
    }
    Ok(letters)
}

/// Turns a node's replays and parked messages into dead letters, in their order.
async fn rescue_messages(server: &ServerAccess, names: &NodeSubjects) -> Result<u64, TransportError> {
    let NodeSubjects { namespace, service, node } = names;
    let mut letters = 0;
    let mut rescue = async |mut letter: DeadLetter, what: &str| {
        (letter.node, letter.holds) = (node.clone(), false);
        letter.errors = vec![format!("{what} on node {node}, which was removed")];
        letters += 1;
        server.publisher.dead_letter(&names.dead(&letter.message.name), &letter, soon()).await
    };
    let replays = StreamReader::new(&server.requests, names.stream(StreamSource::Replays));
    let filter = format!("{namespace}.replay.{service}.node.{node}.>");
    while let Some(StoredMessage { sequence, message, .. }) = replays.next(&filter, 1, soon()).await? {
        super::check_format(server, &message)?;
        // The other kinds still have their dead letter, or it was dropped.
        if matches!(dead_letter_headers::replay_kind(message.headers.as_ref()), ReplayKind::Run) {
            let name = names.stored_name(&message.subject).unwrap_or_default();
            let stored = dead_letter_headers::read(service, name, sequence, std::time::UNIX_EPOCH, &message);
            rescue(stored.letter, "it was to be replayed").await?;
        }
        replays.delete(sequence, soon()).await?;
    }
    let parked = StreamReader::new(&server.requests, names.parked_stream());
    let filter = format!("{namespace}.park.wait.{service}.node.{node}.>");
    while let Some(StoredMessage { sequence, message, .. }) = parked.next(&filter, 1, soon()).await? {
        super::check_format(server, &message)?;
        rescue(dead_letter_headers::read_parked(service, &message), "it was parked").await?;
        parked.delete(sequence, soon()).await?;
    }
    parked.purge(&format!("{namespace}.park.head.{service}.node.{node}.>"), soon()).await?;
    Ok(letters)
}

impl GoneNode {
    fn names(&self, names: &NodeSubjects) -> NodeSubjects {
        NodeSubjects { service: self.service.clone(), node: self.node.clone(), ..names.clone() }
    }
}

fn entry<'a>(
    nodes: &'a mut BTreeMap<(String, String), GoneNode>,
    service: &str,
    node: &str,
) -> &'a mut GoneNode {
    let (service, node) = (service.to_owned(), node.to_owned());
    nodes.entry((service.clone(), node.clone())).or_insert_with(|| GoneNode {
        service,
        node,
        ..GoneNode::default()
    })
}

async fn consumer_names(requests: &RequestInbox, stream: &str) -> Result<Vec<String>, Error> {
    let names = requests.consumer_names(stream).await;
    names.map_err(|error| Error::unavailable(format!("failed to list the consumers of {stream}: {error}")))
}

/// Returns the service and the node of a consumer that belongs to one node. A view's consumer expires within a minute.
fn owner(consumer: &str, of_replays: bool) -> Option<(&str, &str)> {
    let (service, rest) = consumer.split_once("__")?;
    let node = if of_replays {
        rest.strip_prefix("node__")?
    } else {
        rest.split_once('=').filter(|(_, generation)| generation.parse::<u64>().is_ok())?.0
    };
    (is_word(service) && is_word(node) && !node.contains("__")).then_some((service, node))
}

fn soon() -> Instant {
    Instant::now() + CALL_TIMEOUT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_consumers_of_one_node_have_an_owner() {
        assert_eq!(owner("orders__pod-1=7", false), Some(("orders", "pod-1")));
        assert_eq!(owner("orders__node__pod-1", true), Some(("orders", "pod-1")));
        let shared =
            ["orders__group__billing", "orders__group__billing=3=7", "orders__jobs", "audit", "audit__log"];
        for consumer in shared.into_iter().chain(["orders__pod-1__view__x"]) {
            assert_eq!((owner(consumer, false), owner(consumer, true)), (None, None), "{consumer}");
        }
    }
}
