//! The description of a service: its messages, its handlers and where they run.

use std::{any::type_name, fmt};

use serde::{Deserialize, Serialize};

use crate::{
    backend::transport::NodeIdentity,
    message::{MessageKind, outcome::Never},
    runtime::dispatch::HandlerInfo,
};

pub use crate::backend::report::Runs;
pub use crate::handler::contracts::{Components, Contracts, MessageContract};

/// A description of a service's handlers and messages. `App::describe` creates it without connecting to
/// anything.
///
/// `convoke describe` reads its JSON form. Its `Display` form is a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Description {
    /// The version of this format: [`Description::FORMAT`].
    pub format: u32,
    /// The service.
    pub service: String,
    /// The namespace of the service: its environment or tenant.
    pub namespace: String,
    /// The handlers of the service, by kind and name.
    pub handlers: Vec<Described>,
    /// The names of the singletons, which run only on the leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub singletons: Vec<String>,
    /// The wire names of the events that the service keeps for rebuilds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keeps: Vec<String>,
    /// The message header that holds the tenant, if the service has tenants. On NATS, its name has the prefix `x-`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_header: Option<String>,
    /// The messages that others exchange with the service, with their schemas.
    #[serde(flatten)]
    pub contracts: Contracts,
}

/// The description of one handler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Described {
    /// The kind of the message: a command, a query or an event.
    pub kind: MessageKind,
    /// The message's name on the wire.
    pub name: String,
    /// The handler, such as `Orders::place`.
    pub handler: String,
    /// The nodes on which each message is handled.
    pub runs: Runs,
    /// The handler's schedule, if it has one, such as `every day at 00:10 UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The projection that the handler is part of. `runs` is then a group of this name, which has no consumer at the broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub projection: Option<String>,
    /// The projection that the query reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reads: Option<String>,
    /// True if the query waits until its read model is fresh.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fresh: bool,
    /// True if the command runs once per idempotency key across all nodes.
    pub idempotent: bool,
    /// The message's type.
    pub message: String,
    /// The reply's type. None for an event.
    pub reply: Option<String>,
    /// The rejection's type. None for an event, and for a message that is never rejected.
    pub error: Option<String>,
    /// The handler's source location.
    pub at: String,
}

impl Description {
    /// The version of the format that this library writes.
    pub const FORMAT: u32 = 2;

    pub(crate) fn of<'a>(
        identity: &NodeIdentity,
        handlers: impl Iterator<Item = &'a HandlerInfo>,
        singletons: Vec<String>,
        keeps: Vec<String>,
        tenant_header: Option<String>,
    ) -> Self {
        let mut handlers: Vec<_> = handlers.map(Described::of).collect();
        let order = |kind| MessageKind::ALL.iter().position(|known| *known == kind);
        handlers
            .sort_by(|a, b| (order(a.kind), &a.name, &a.handler).cmp(&(order(b.kind), &b.name, &b.handler)));
        let (service, namespace) = (identity.service.clone(), identity.namespace.clone());
        let handled = |name| handlers.iter().any(|handler| handler.name == name);
        let contracts = Contracts::of(|entry| entry.kind == MessageKind::Event || handled(entry.name));
        Self {
            format: Self::FORMAT,
            service,
            namespace,
            handlers,
            singletons,
            keeps,
            tenant_header,
            contracts,
        }
    }
}

impl Described {
    fn of(info: &HandlerInfo) -> Self {
        let answered = |name: &str| (info.kind != MessageKind::Event).then(|| name.to_owned());
        Self {
            kind: info.kind,
            name: info.name.to_owned(),
            handler: info.title.clone(),
            runs: Runs::of(info),
            schedule: info.options.schedule.map(|schedule| schedule.times.to_string()),
            projection: info.read.projection.map(str::to_owned),
            reads: info.read.reads.map(str::to_owned),
            fresh: info.read.is_fresh,
            idempotent: info.idempotent,
            message: info.message_name.to_owned(),
            reply: answered(info.reply_name),
            error: answered(info.error_name).filter(|name| name != type_name::<Never>()),
            at: format!("{}:{}", info.at.file(), info.at.line()),
        }
    }

    /// Describes where the handler runs, such as `one node, once per key`.
    #[must_use]
    pub fn runs_on(&self) -> String {
        if let Some(schedule) = &self.schedule {
            let node = if self.runs == Runs::Leader { "the leader" } else { "one node" };
            return format!("{node}, {schedule}");
        }
        if let Some(projection) = &self.projection {
            return format!("one node, in the projection {projection}");
        }
        let nodes = match &self.runs {
            Runs::OneNode if self.idempotent => "one node, once per key".to_owned(),
            Runs::OneNode => "one node".to_owned(),
            Runs::Leader if self.idempotent => "the leader, once per key".to_owned(),
            Runs::Leader => "the leader".to_owned(),
            Runs::EveryNode => "every node".to_owned(),
            Runs::View => "every node, from the beginning".to_owned(),
            Runs::Group(group) => format!("one node of {group}"),
        };
        let reads = self.reads.as_ref().map(|name| format!(", reads {name}")).unwrap_or_default();
        format!("{nodes}{reads}{}", if self.fresh { ", fresh" } else { "" })
    }
}

impl Runs {
    pub(crate) fn of(info: &HandlerInfo) -> Self {
        match (info.kind, info.options.view, info.options.group.or(info.read.projection)) {
            (MessageKind::Command | MessageKind::Query, ..) if info.options.leader.is_some() => Self::Leader,
            (MessageKind::Command | MessageKind::Query, ..) => Self::OneNode,
            (MessageKind::Event, true, _) => Self::View,
            (MessageKind::Event, false, Some(group)) => Self::Group(group.to_owned()),
            (MessageKind::Event, false, None) => Self::EveryNode,
        }
    }
}

impl fmt::Display for Description {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = |of: fn(&Described) -> usize| self.handlers.iter().map(of).max().unwrap_or(0);
        let (name, handler) = (width(|one| one.name.len()), width(|one| one.handler.len()));
        write!(f, "service {} in namespace {}", self.service, self.namespace)?;
        for one in &self.handlers {
            let kind = one.kind.word();
            let runs = one.runs_on();
            write!(f, "\n{kind:<7}  {:<name$}  {:<handler$}  {runs}", one.name, one.handler)?;
        }
        self.keeps.iter().try_for_each(|name| write!(f, "\nkeeps    {name}"))?;
        self.singletons.iter().try_for_each(|name| write!(f, "\nsingleton  {name}  the leader"))
    }
}
