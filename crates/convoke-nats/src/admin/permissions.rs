//! What the user of a service may do at a NATS server.

use std::{fmt, time::Duration};

use bytes::Bytes;
use convoke_core::{
    MessageKind,
    description::{Description, Runs},
    health::Finding,
};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use crate::{
    admin::layout::no_name,
    base::{
        error::Error,
        subjects::{NodeSubjects, StreamSource},
    },
    connection::api_prefix,
    connection::{ServerConnection, denied::DeniedSubject, request::RequestInbox},
};

/// The longest time that the server may take to say what it denies.
const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// Stands for any token when permissions are tried. Nothing has this name.
const NOBODY: &str = "convoke-doctor";
/// Discovery requests of every kind.
const DISCOVERY: &str = "$SRV.>";
/// The wire names under which a follower hands the leader an enqueued command, and asks it for its status.
const SETTLE: &str = "convoke.settle.v1";
const ASK: &str = "convoke.ask.v1";
/// The text that JetStream refuses whatever it is asked, and that would apply to nothing. Text that is no JSON counts
/// as an empty request there, which purges a stream.
const REFUSED: Bytes = Bytes::from_static(br#"{"filter":"convoke-doctor","seq":"none"}"#);

/// The subjects that a service's nodes publish and subscribe to.
///
/// [`Display`](fmt::Display) formats them as a user's `permissions` block for the `nats-server`
/// configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Permissions {
    /// The service.
    pub service: String,
    /// The [`inbox_prefix`](crate::Config::inbox_prefix) that the nodes must use, so that other services
    /// cannot read their replies.
    pub inbox_prefix: String,
    /// The subjects to which its nodes may publish.
    pub publish: Vec<String>,
    /// The subjects to which its nodes may subscribe.
    pub subscribe: Vec<String>,
}

/// Returns the NATS permissions that the described service needs.
///
/// The security boundary is the NATS account, with one account per namespace. Services in an account trust
/// each other. They can send each other any message and read stored data. They cannot modify or delete
/// streams, or impersonate the server.
///
/// # Errors
/// Returns an error if the namespace, the service or a wire name is not valid in NATS.
pub fn permissions(description: &Description) -> Result<Permissions, Error> {
    let names = NodeSubjects::of_service(&description.namespace, &description.service)?;
    let (service, inbox_prefix) = (names.service.clone(), names.inbox_prefix());
    let mut subscribe = vec![format!("{inbox_prefix}.>")];
    for handler in description.handlers.iter().filter(|handler| handler.kind != MessageKind::Event) {
        subscribe.push(names.request(handler.kind, &handler.name).ok_or_else(|| no_name(&handler.name))?);
    }
    let mut led = description.handlers.iter().filter(|handler| handler.runs == Runs::Leader).peekable();
    let settle = led.peek().map(|_| SETTLE);
    let forwarded = led.map(|handler| handler.name.as_str()).chain(settle).chain([ASK]);
    subscribe.extend(forwarded.map(|name| format!("{}{name}", of_any_node(&names).forwarded())));
    subscribe.extend(subscribed(&names));
    Ok(Permissions { service, inbox_prefix, publish: published(&names), subscribe })
}

impl Permissions {
    /// Adds the subjects that nodes with this JetStream [`domain`](crate::Config::domain) publish to.
    #[must_use]
    pub fn in_domain(mut self, domain: &str) -> Self {
        let added: Vec<_> = self.publish.iter().filter_map(|subject| in_domain(subject, domain)).collect();
        self.publish.extend(added);
        self
    }
}

/// The subject that replaces this one in a JetStream domain, if any does.
fn in_domain(subject: &str, domain: &str) -> Option<String> {
    let rest = subject.strip_prefix("$JS.API.").or(subject.starts_with("$KV.").then_some(subject))?;
    Some(format!("{}.{rest}", api_prefix(Some(domain))))
}

fn of_any_node(names: &NodeSubjects) -> NodeSubjects {
    NodeSubjects { service: "*".to_owned(), node: "*".to_owned(), ..names.clone() }
}

/// The subjects to which every node listens, whatever it handles.
fn subscribed(names: &NodeSubjects) -> [String; 8] {
    let any = of_any_node(names);
    let jobs = format!("{}v1", any.forwarded()); // the requests of `convoke jobs`
    let (questions, discovery) = (any.question(Some("*")), DISCOVERY.to_owned());
    let assignments = any.assignment_news("*");
    [any.ping(), jobs, any.node_news(), assignments, any.members(), any.claims(), questions, discovery]
}

/// The subjects to which every node publishes, whatever it handles: a description does not say what handlers send.
fn published(names: &NodeSubjects) -> Vec<String> {
    let api = |verb: &str| format!("$JS.API.{verb}");
    let mut subjects = vec![
        format!("{}.>", names.namespace),
        "_INBOX.>".to_owned(), // answers to whoever asked
        "$KV.>".to_owned(),    // the application's own buckets, too
        "$JS.ACK.>".to_owned(),
        "$JS.FC.>".to_owned(),
        DISCOVERY.to_owned(), // the command `convoke` asks there, as the service's user
    ];
    subjects.extend(["INFO", "STREAM.INFO.*", "STREAM.CREATE.*", "STREAM.MSG.GET.*"].map(api));
    subjects.extend(["DIRECT.GET.>", "CONSUMER.>"].map(api));
    let (due, parked) = (names.stream(StreamSource::Due), names.parked_stream());
    subjects.extend([&due, &parked].map(|stream| api(&format!("STREAM.PURGE.{stream}"))));
    let (jobs, replays) = (names.stream(StreamSource::Jobs), names.stream(StreamSource::Replays));
    let settled = [jobs, due, replays, parked, names.dead_stream()];
    subjects.extend(settled.map(|stream| api(&format!("STREAM.MSG.DELETE.{stream}"))));
    subjects
}

/// Does what every node does, in a way that changes nothing, and hears what the server denies.
///
/// What is published there is refused by JetStream, and goes to nobody else.
pub(crate) async fn denied(
    link: &ServerConnection,
    inbox: &RequestInbox,
    names: &NodeSubjects,
) -> Vec<Finding> {
    let deadline = Instant::now() + ANSWER_WAIT;
    let one = |subject: &String| subject.replace(['*', '>'], NOBODY);
    let tried = async {
        let mut listening = Vec::new();
        for subject in &subscribed(names) {
            listening.extend(link.client().subscribe(one(subject)).await);
        }
        for subject in published(names) {
            let subject = link.domain().and_then(|domain| in_domain(&subject, domain)).unwrap_or(subject);
            drop(link.client().publish(one(&subject), REFUSED).await); // a closed link is told below
        }
        // the client tells what was denied in a task of its own, which has run by the second answer
        for _ in 0..2 {
            drop(inbox.barrier(deadline).await);
        }
    };
    drop(timeout_at(deadline, tried).await); // without an answer the inbox is denied, or the next request tells
    link.denied().iter().map(DeniedSubject::finding).collect()
}

impl fmt::Display for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, inbox_prefix, publish, subscribe } = self;
        writeln!(
            f,
            "# Of the user of the service {service}. Its nodes are told: inbox_prefix = {inbox_prefix:?}"
        )?;
        writeln!(f, "permissions: {{")?;
        for (verb, subjects) in [("publish", publish), ("subscribe", subscribe)] {
            writeln!(f, "  {verb}: {{ allow: [")?;
            subjects.iter().try_for_each(|subject| writeln!(f, "    {subject:?}"))?;
            writeln!(f, "  ] }}")?;
        }
        f.write_str("}")
    }
}
