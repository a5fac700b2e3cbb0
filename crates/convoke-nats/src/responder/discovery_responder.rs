//! Nodes answer the discovery requests of NATS ([ADR-32]), so that its tools find them among all services.
//!
//! [ADR-32]: https://github.com/nats-io/nats-architecture-and-design/blob/main/adr/ADR-32.md

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use async_nats::{Message, Subject, Subscriber};
use convoke_core::{
    MessageKind,
    backend::format::STORAGE_FORMAT,
    description::Runs,
    report::{HandlerReport, NodeInspector},
};
use futures_util::{
    StreamExt,
    stream::{SelectAll, select_all},
};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::{
    base::{
        error::Error,
        subjects::{NodeSubjects, StreamSource},
    },
    connection::fire::post,
    server::ServerAccess,
    wire,
};

/// The longest time that the connection may take for the subscriptions.
const SUBSCRIBE_WAIT: Duration = Duration::from_secs(2);
/// The most requests of one kind that a node answers in one second. The others find it silent: discovery holds up no message.
const ANSWERS_PER_SECOND_MAX: u32 = 100;

/// A handler of a node, as an answer to `INFO` lists it.
#[derive(Debug, Serialize)]
struct EndpointInfo {
    name: String,
    subject: String,
    /// Empty when each node gets the message.
    queue_group: String,
    metadata: BTreeMap<&'static str, String>,
}

/// The figures of a handler, as an answer to `STATS` lists them.
#[derive(Debug, Serialize)]
struct EndpointStats {
    name: String,
    subject: String,
    queue_group: String,
    num_requests: u64,
    num_errors: u64,
    /// Always empty: the text of an error may have the content of a message.
    last_error: &'static str,
    /// In nanoseconds, as is the average.
    processing_time: u64,
    average_processing_time: u64,
}

impl EndpointInfo {
    /// `None` when the message has no subject here.
    fn of(handler: &HandlerReport, names: &NodeSubjects) -> Option<Self> {
        let (kind, message) = (handler.kind, &*handler.message);
        let subject = match kind {
            MessageKind::Event => names.stored_in_all(StreamSource::Events, message),
            MessageKind::Command | MessageKind::Query => names.request(kind, message),
        };
        let queue_group = match &handler.runs_on {
            Runs::Group(group) => group,
            Runs::OneNode | Runs::Leader => &names.service,
            Runs::EveryNode | Runs::View => "",
        };
        let metadata = [("kind", kind.word()), ("message", message), ("handler", &handler.handler)];
        Some(Self {
            // The command `nats` lists no service at all when one has a name that its schema does not allow.
            name: handler
                .handler
                .replace("::", "-")
                .replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-"),
            subject: subject?,
            queue_group: queue_group.to_owned(),
            metadata: metadata.map(|(key, value)| (key, value.to_owned())).into(),
        })
    }
}

impl EndpointStats {
    fn of(handler: &HandlerReport, names: &NodeSubjects) -> Option<Self> {
        let EndpointInfo { name, subject, queue_group, .. } = EndpointInfo::of(handler, names)?;
        // Where runs are short, a sample of them is measured, and stands for all.
        let measured = handler.durations.count().max(1);
        let average = handler.durations.sum().as_nanos() / u128::from(measured);
        let nanos = |time: u128| u64::try_from(time).unwrap_or(u64::MAX);
        Some(Self {
            name,
            subject,
            queue_group,
            num_requests: handler.runs,
            num_errors: handler.failed,
            last_error: "",
            processing_time: nanos(average * u128::from(handler.runs)),
            average_processing_time: nanos(average),
        })
    }
}

/// The subject on which a node takes the requests of `convoke jobs`.
///
/// They change things, so they go where forwarded commands go, not with the read-only questions. The permissions of
/// every release allow that, and no node has `__` in its ID.
pub(crate) fn job_requests(namespace: &str, node: &str) -> String {
    format!("{namespace}.node.{node}__jobs.forward.v1")
}

/// Answers discovery requests, the questions of other nodes and requests about jobs, until the node leaves.
pub(crate) struct DiscoveryResponder {
    server: ServerAccess,
    names: NodeSubjects,
    /// Empty until the node's handlers are known.
    inspector: Arc<OnceLock<NodeInspector>>,
    requests: SelectAll<Subscriber>,
    /// For the tools of NATS, which anybody may run, and for nodes: pings do not make a node look dead to the others.
    discovery_left: AnswerLimit,
    questions_left: AnswerLimit,
    job_requests: String,
}

/// Counts the answers of one second.
struct AnswerLimit {
    /// The beginning of the second.
    second: Instant,
    answers: u32,
}

impl DiscoveryResponder {
    pub(crate) async fn subscribe(
        server: &ServerAccess,
        names: &NodeSubjects,
        inspector: Arc<OnceLock<NodeInspector>>,
    ) -> Result<Self, Error> {
        let mut requests = Vec::new();
        let job_requests = job_requests(&names.namespace, &names.node);
        for subject in names.discovery().into_iter().chain(names.questions()).chain([job_requests.clone()]) {
            let subscriber = timeout(SUBSCRIBE_WAIT, server.link.client().subscribe(subject)).await;
            requests.push(subscriber.map_err(Error::unavailable)?.map_err(Error::unavailable)?);
        }
        let (server, names, requests) = (server.clone(), names.clone(), select_all(requests));
        let (discovery_left, questions_left) = (AnswerLimit::new(), AnswerLimit::new());
        Ok(Self { server, names, inspector, requests, discovery_left, questions_left, job_requests })
    }

    pub(crate) async fn run(mut self) {
        let work = Arc::clone(&self.server.work);
        let mut leaving = pin!(work.leaving.cancelled());
        loop {
            tokio::select! {
                biased;
                () = &mut leaving => return,
                request = self.requests.next() => match request {
                    Some(request) => self.answer(&request),
                    None => return, // the connection was closed
                },
            }
        }
    }

    fn answer(&mut self, request: &Message) {
        let Some(reply) = request.reply.as_ref().filter(|reply| wire::is_inbox(reply)) else { return };
        let is_discovery = request.subject.starts_with("$SRV.");
        let limit = if is_discovery { &mut self.discovery_left } else { &mut self.questions_left };
        // before a node is ready, another one may have its id
        if !self.server.health.was_ready() || !limit.takes_one() {
            return;
        }
        let mut parts = request.subject.split('.');
        let answer = match (parts.next(), parts.next()) {
            (Some("$SRV"), Some("PING")) => response("ping", &self.names),
            (Some("$SRV"), Some("INFO")) => self.info(),
            (Some("$SRV"), Some("STATS")) => self.stats(),
            (Some("$SRV"), _) => return,
            _ => return self.answer_question(reply, request),
        };
        drop(post(self.server.link.client(), reply, None, answer.to_string().into())); // who asks takes the answers that arrive
    }

    /// Answers in a task of its own: the node's health takes a moment, and other requests should not wait for it.
    fn answer_question(&self, reply: &Subject, request: &Message) {
        let Some(inspector) = self.inspector.get().cloned() else { return };
        let (link, reply) = (Arc::clone(&self.server.link), reply.clone());
        let (is_about_jobs, question) = (*request.subject == *self.job_requests, request.payload.clone());
        tokio::spawn(async move {
            let answer = match is_about_jobs {
                true => inspector.perform_job_request(question).await,
                false => inspector.answer_bytes(&question).await,
            };
            if let Some(answer) = answer {
                drop(post(link.client(), &reply, None, answer)); // who asks takes the answers that arrive
            }
        });
    }

    fn info(&self) -> Value {
        let (_, handlers) = self.inspected();
        let endpoints = handlers.iter().filter_map(|handler| EndpointInfo::of(handler, &self.names));
        let mut info = response("info", &self.names);
        info["description"] = "".into();
        info["endpoints"] = endpoints.map(|endpoint| json!(endpoint)).collect();
        info
    }

    fn stats(&self) -> Value {
        let (started_unix_ms, handlers) = self.inspected();
        let endpoints = handlers.iter().filter_map(|handler| EndpointStats::of(handler, &self.names));
        let started = i64::try_from(started_unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let mut stats = response("stats", &self.names);
        stats["started"] = started.unwrap_or_default().to_string().into();
        stats["endpoints"] = endpoints.map(|endpoint| json!(endpoint)).collect();
        stats
    }

    /// The time at which the node started, and its handlers. There are none until the node knows them.
    fn inspected(&self) -> (u64, Vec<HandlerReport>) {
        self.inspector.get().and_then(NodeInspector::handlers).unwrap_or_default()
    }
}

impl AnswerLimit {
    fn new() -> Self {
        Self { second: Instant::now(), answers: 0 }
    }

    /// Counts an answer. `false`: there were enough in this second.
    fn takes_one(&mut self) -> bool {
        if self.second.elapsed() >= Duration::from_secs(1) {
            (self.second, self.answers) = (Instant::now(), 0);
        }
        self.answers = self.answers.saturating_add(1);
        self.answers <= ANSWERS_PER_SECOND_MAX
    }
}

/// The fields that all answers have. The version is Convoke's: a service tells none of its own.
fn response(verb: &str, names: &NodeSubjects) -> Value {
    json!({
        "type": format!("io.nats.micro.v1.{verb}_response"),
        "name": names.service,
        "id": names.node,
        "version": env!("CARGO_PKG_VERSION"),
        "metadata": { "namespace": names.namespace, "format": STORAGE_FORMAT.to_string() },
    })
}
