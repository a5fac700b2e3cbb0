//! Messages to the nodes of a namespace from a program that is none of them, and the events that it sees.

mod discovery;
mod events;

use std::collections::BTreeSet;

use async_nats::Subject;
use convoke_core::{
    DeliveryError, MessageKind,
    backend::transport::{
        Envelope, Expiry, PARTITION_UNKEYED, Payload, Receipt, Response, TransportError, TransportErrorKind,
        partition_of,
    },
    codec::Codec,
    report::{Backlogs, JobAdminError, JobReply, JobRequest, NodeAnswer, NodeQuestion},
};
use tokio::time::Instant;

pub(crate) use discovery::gather_answers;
pub use events::{EventSubscription, PublishedEvent};

use crate::{
    admin::{backlog::BacklogReader, layout::no_name},
    base::{
        error::Error,
        subjects::{NodeSubjects, StreamSource, is_word},
    },
    connection::denied::DeniedSubject,
    dead_letters::gone_nodes::{self, GoneNode},
    jetstream::{format, stream_reader::StreamReader},
    responder::discovery_responder::job_requests,
    server::ServerAccess,
    wire,
};

/// A client that calls the nodes of a namespace by wire name, so the names can be chosen at runtime.
///
/// It is not a node, and creates nothing on the server. It sends each message once and does not retry.
///
/// ```no_run
/// # async fn ask() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// use convoke_core::{backend::transport::{Envelope, Payload}, codec::Codec};
/// use tokio::time::Instant;
///
/// let transport = convoke_nats::Transport::connect("nats://127.0.0.1:4222").await?;
/// let client = transport.client_of("convoke")?;
/// let order = Payload::Bytes { codec: Codec::Json, bytes: r#"{"order_id": 17}"#.into() };
/// let by = Instant::now() + Duration::from_secs(10);
/// let response = client.query("orders.get.v1", &order, Envelope::default(), by).await?;
/// # drop(response); Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct NamespaceClient {
    names: NodeSubjects,
    server: ServerAccess,
}

impl NamespaceClient {
    pub(crate) fn new(namespace: &str, server: ServerAccess) -> Result<Self, Error> {
        Ok(Self { names: NodeSubjects::of_namespace(namespace)?, server })
    }

    /// Checks that this release can use what NATS stores for the namespace. Call it before you change anything there.
    ///
    /// It skips the streams that the NATS user may not ask about.
    ///
    /// # Errors
    /// Returns an error if the namespace needs `convoke migrate` or a newer release, or if JetStream is unavailable.
    pub async fn check_format(&self) -> Result<(), Error> {
        format::check_namespace(&self.server.requests, &self.names.namespace).await
    }

    /// Returns the namespace's consumer groups, to inspect or rewind them.
    #[must_use]
    pub fn groups(&self) -> crate::partitions::ConsumerGroups {
        crate::partitions::ConsumerGroups { names: self.names.clone(), server: self.server.clone() }
    }

    /// Sends a command to one node that handles it, and waits for the response. The response uses the
    /// command's codec.
    ///
    /// # Errors
    /// Returns an error if the wire name is invalid or the server denies permission. The command was not
    /// delivered in either case.
    pub async fn send(
        &self,
        name: &str,
        payload: &Payload,
        envelope: Envelope,
        deadline: Instant,
    ) -> Result<Response, Error> {
        self.request(MessageKind::Command, name, payload, envelope, deadline).await
    }

    /// Sends a query to one node that handles it, like [`send`](Self::send).
    ///
    /// # Errors
    /// The same as [`send`](Self::send).
    pub async fn query(
        &self,
        name: &str,
        payload: &Payload,
        envelope: Envelope,
        deadline: Instant,
    ) -> Result<Response, Error> {
        self.request(MessageKind::Query, name, payload, envelope, deadline).await
    }

    async fn request(
        &self,
        kind: MessageKind,
        name: &str,
        payload: &Payload,
        mut envelope: Envelope,
        deadline: Instant,
    ) -> Result<Response, Error> {
        let subject = Subject::from(self.names.request(kind, name).ok_or_else(|| no_name(name))?);
        let (codec, payload) = payload.encoded(Codec::default()).map_err(Error::config)?;
        envelope.expiry = Some(Expiry::after(deadline.saturating_duration_since(Instant::now())));
        let headers = wire::request_headers(&envelope, codec);
        let answered = self.unless_denied(&subject, async {
            self.server.requests.request(subject.clone(), headers, payload, Some(&envelope), deadline).await
        });
        Ok(match answered.await? {
            Ok(answer) => wire::answer::read(answer),
            Err(error) => Response::Failed(DeliveryError::from(error)),
        })
    }

    /// Publishes an event. Events with the same key are handled in order.
    ///
    /// # Errors
    /// Returns an error if the wire name is invalid or the stream does not confirm the event. The message
    /// states whether the event may have been stored.
    pub async fn publish(
        &self,
        name: &str,
        key: Option<&str>,
        payload: &Payload,
        envelope: &Envelope,
        deadline: Instant,
    ) -> Result<Receipt, Error> {
        let partition = key.map_or(PARTITION_UNKEYED, partition_of);
        let subject = self.names.stored(StreamSource::Events, partition, name);
        let subject = Subject::from(subject.ok_or_else(|| no_name(name))?);
        let (codec, payload) = payload.encoded(Codec::default()).map_err(Error::config)?;
        let headers = wire::event_headers(envelope, codec);
        let stored = self.server.publisher.publish_once(&subject, headers, payload, deadline);
        self.unless_denied(&subject, stored).await?.map_err(unconfirmed)
    }

    /// Subscribes to the events with these wire names, or to all events of the namespace if the list is
    /// empty.
    ///
    /// # Errors
    /// Returns an error if a wire name is invalid or the transport is closed.
    pub async fn subscribe<N: AsRef<str>>(&self, names: &[N]) -> Result<EventSubscription, Error> {
        let subject = |name: &N| {
            let subject = self.names.stored_in_all(StreamSource::Events, name.as_ref());
            subject.ok_or_else(|| no_name(name.as_ref()))
        };
        let subjects = if names.is_empty() {
            vec![self.names.all_events()]
        } else {
            names.iter().map(subject).collect::<Result<_, _>>()?
        };
        EventSubscription::open(self.names.clone(), subjects, &self.server.link).await
    }

    /// Queries the nodes of a service, or all nodes of the namespace, and collects their replies until the
    /// deadline.
    ///
    /// Late replies are omitted, as are any after the first ten thousand.
    ///
    /// # Errors
    /// Returns an error if the service name is invalid, there is no connection, or the server denies
    /// permission.
    pub async fn ask_nodes(
        &self,
        service: Option<&str>,
        question: NodeQuestion,
        deadline: Instant,
    ) -> Result<Vec<NodeAnswer>, Error> {
        if let Some(service) = service {
            NodeSubjects::of_service(&self.names.namespace, service)?;
        }
        let subject = self.names.question(service);
        let gathered = gather_answers(&self.server.link, subject.clone(), question, deadline);
        self.unless_denied(&subject, gathered).await?
    }

    /// Has a node list, show, cancel or enqueue jobs, and returns its reply or its refusal.
    ///
    /// Returns `None` if the node takes no such requests, because it is not running or runs an earlier release.
    ///
    /// # Errors
    /// Returns an error if the node ID is invalid, the server denies permission, or no reply arrives. The message states
    /// whether the request may have been performed.
    pub async fn ask_about_jobs(
        &self,
        node: &str,
        request: &JobRequest,
        deadline: Instant,
    ) -> Result<Option<Result<JobReply, JobAdminError>>, Error> {
        if !is_word(node) {
            return Err(Error::config(format!("{node:?} is not a valid node ID")));
        }
        let subject = job_requests(&self.names.namespace, node);
        let payload = serde_json::to_vec(request).map_err(Error::config)?.into();
        let sent =
            async { self.server.requests.request(subject.clone(), None, payload, None, deadline).await };
        let unknown = |cause: String| {
            Error::unavailable(format!("{node} may or may not have performed the request: {cause}"))
        };
        match self.unless_denied(&subject, sent).await? {
            Ok(reply) => {
                serde_json::from_slice(&reply.payload).map(Some).map_err(|error| unknown(error.to_string()))
            }
            Err(error) => match error.kind() {
                TransportErrorKind::NoHandler => Ok(None),
                TransportErrorKind::TimedOut | TransportErrorKind::Disconnected => {
                    Err(unknown(error.to_string()))
                }
                _ => Err(Error::unavailable(format!("the request was not sent: {error}"))),
            },
        }
    }

    /// Reads the backlogs of a service's handlers from the streams.
    ///
    /// # Errors
    /// Returns an error if the service name is invalid, or JetStream does not reply by the deadline or denies permission.
    pub async fn backlogs(&self, service: &str, deadline: Instant) -> Result<Backlogs, Error> {
        let names = &NodeSubjects::of_service(&self.names.namespace, service)?;
        let reader = BacklogReader::of_tool(&self.server, names, deadline);
        let failed = |cause: String| format!("failed to read the backlogs of {service}: {cause}");
        let is_api = |denied: &DeniedSubject| !denied.subscribe && denied.subject.starts_with("$JS.");
        tokio::select! {
            biased;
            denied = self.server.link.denial(is_api) => Err(Error::refused(failed(denied.to_string()))),
            read = reader.read() => read.map_err(|error| Error::unavailable(failed(error.to_string()))),
        }
    }

    /// Lists the services that have consumers of events or dead letters, whether they are running or not.
    ///
    /// # Errors
    /// Returns an error if JetStream does not reply or denies permission.
    pub async fn stored_services(&self, deadline: Instant) -> Result<BTreeSet<String>, Error> {
        let (requests, names) = (&self.server.requests, &self.names);
        let consumers = requests.consumer_names(&names.stream(StreamSource::Events)).await;
        let consumers = consumers.map_err(|error| Error::unavailable(error.to_string()))?;
        let (letters, filter) =
            (StreamReader::new(requests, names.dead_stream()), format!("{}.dead.*.>", names.namespace));
        let letters =
            letters.usage(Some(&filter), deadline).await.map_err(Error::unavailable)?.state.subjects;
        let services = consumers.iter().filter_map(|name| Some(name.split_once("__")?.0));
        let services = services.chain(letters.keys().filter_map(|subject| subject.split('.').nth(2)));
        Ok(services.filter(|service| is_word(service)).map(str::to_owned).collect())
    }

    /// Lists the nodes that are not running but still have consumers, replays or parked messages.
    ///
    /// A node that is restarting is listed too.
    ///
    /// # Errors
    /// If the server is unavailable, or no node of the namespace has ever started.
    pub async fn gone_nodes(&self) -> Result<Vec<GoneNode>, Error> {
        gone_nodes::find(&self.server.requests, &self.names).await
    }

    /// Deletes the consumers of a node that is gone for good, and returns how many dead letters that created.
    ///
    /// The node's pending replays and parked messages become dead letters, which you can replay on another node.
    ///
    /// # Errors
    /// If the node is connected again, or the server is unavailable. Calling it again continues where it stopped.
    pub async fn remove_gone_node(&self, node: &GoneNode) -> Result<u64, Error> {
        gone_nodes::remove(&self.server, &self.names, node).await
    }

    /// Fails as soon as the server denies the subject or the inbox for the answer: otherwise the caller would wait until the
    /// deadline. What was denied before is not sent.
    async fn unless_denied<T>(&self, subject: &str, sent: impl Future<Output = T>) -> Result<T, Error> {
        let is_meant =
            |denied: &DeniedSubject| denied.is_inbox() || (!denied.subscribe && denied.subject == subject);
        tokio::select! {
            biased;
            denied = self.server.link.denial(is_meant) => Err(Error::refused(denied.to_string())),
            done = sent => Ok(done),
        }
    }
}

fn unconfirmed(error: TransportError) -> Error {
    match error.kind() {
        TransportErrorKind::TimedOut | TransportErrorKind::Disconnected => {
            Error::unavailable(format!("the event may or may not be stored: {error}"))
        }
        TransportErrorKind::Unavailable => Error::unavailable(format!("the event was not stored: {error}")),
        TransportErrorKind::TooLarge => Error::config(error),
        _ => Error::refused(error),
    }
}
