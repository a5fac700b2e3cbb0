//! Names of subjects, streams and consumers.

use std::fmt;

use convoke_core::{
    MessageKind,
    backend::{
        scopes,
        transport::{NodeIdentity, PARTITION_UNKEYED, PARTITIONS, ParkingKey, Subscription},
    },
};
use uuid::Uuid;

use crate::base::error::Error;

/// Longest namespace, service, group or node id. NATS stores consumers in folders of their name.
const WORD_BYTES_MAX: usize = 64;

/// Returns `true` if the text can be one token of a subject and of a consumer's name: letters, digits, `-` and `_`.
pub(crate) fn is_word(text: &str) -> bool {
    (1..=WORD_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
}

pub(crate) fn is_wire_name(text: &str) -> bool {
    text.len() <= 200 && text.split('.').all(is_word)
}

/// The second token of a replay's subject, which says whom it is for with three more before the name.
const REPLAY: &str = "replay";
const REPLAY_TOKENS: usize = 3;

/// The subject at which the server tells about consumers.
pub(crate) const ADVISORY: &str = "$JS.EVENT.ADVISORY.CONSUMER";

/// The streams that consumers read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum StreamSource {
    Events,
    /// Enqueued commands.
    Jobs,
    /// Enqueued commands that had to wait for their time, in a stream of their own: the server refuses to
    /// schedule in one that refuses what it has no room for.
    Due,
    /// Dead letters on their way back to whom gave them up.
    Replays,
    /// The advisories about messages that the server will not hand over any more.
    MaxDeliver,
}

impl StreamSource {
    fn verb(self) -> &'static str {
        match self {
            Self::Events => "evt",
            Self::Jobs => "job",
            Self::Due => "due",
            Self::Replays => REPLAY,
            Self::MaxDeliver => "given-up", // its subjects are the server's
        }
    }
    fn stream(self) -> &'static str {
        match self {
            Self::Events => "EVENTS",
            Self::Jobs => "JOBS",
            Self::Due => "SCHEDULE",
            Self::Replays => "REPLAY",
            Self::MaxDeliver => "MAX_DELIVER",
        }
    }
}

/// The most ranges that a group's partitions are divided into, and so the most nodes that share its keyed events.
pub(crate) const RANGES: usize = scopes::RANGES;

/// One of the equal parts of a group's partitions. It displays as it appears in the names of its consumers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyRange {
    pub(crate) index: usize,
    /// The number of ranges that the group has.
    pub(crate) of: usize,
}

impl KeyRange {
    /// Returns `true` if a group can have this many ranges.
    pub(crate) fn is_count(count: usize) -> bool {
        count <= RANGES && count.is_power_of_two()
    }

    pub(crate) fn partitions(self) -> impl Iterator<Item = u8> {
        let length = usize::from(PARTITIONS) / self.of;
        (0..PARTITIONS).skip(self.index * length).take(length)
    }
}

impl fmt::Display for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&scopes::range_label(self.index, self.of))
    }
}

/// The partitions that a consumer reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConsumerPartitions {
    All,
    /// The partition of what has no key, in a group that divides the others.
    Unkeyed,
    /// A part of the others.
    Range(KeyRange),
}

/// The names a node uses, all checked.
#[derive(Debug, Clone)]
pub(crate) struct NodeSubjects {
    pub(crate) namespace: String,
    pub(crate) service: String,
    pub(crate) node: String,
}

impl NodeSubjects {
    pub(crate) fn new(identity: &NodeIdentity) -> Result<Self, Error> {
        let word = |what: &str, text: &str| {
            if is_word(text) {
                return Ok(text.to_owned());
            }
            Err(Error::config(format!(
                "the {what} {text:?} cannot be used with NATS: use 1 to 64 letters, digits, `-` and `_`"
            )))
        };
        // consumers are called `<service>__<node>` and so on
        let apart = |what: &str, text: &str, ok: bool| {
            if ok {
                return Ok(());
            }
            Err(Error::config(format!(
                "the {what} {text:?} cannot be used with NATS: `__` is reserved as a separator, and a service name \
                 must not end in `_`"
            )))
        };
        let (service, node) = (&identity.service, &identity.node);
        apart("service name", service, !service.contains("__") && !service.ends_with('_'))?;
        apart("node id", node, !node.contains("__"))?;
        Ok(Self {
            namespace: word("namespace", &identity.namespace)?,
            service: word("service name", &identity.service)?,
            node: word("node id", &identity.node)?,
        })
    }

    /// The names that belong to no node.
    pub(crate) fn of_namespace(namespace: &str) -> Result<Self, Error> {
        Self::of_service(namespace, "none")
    }
    /// The names that a service has in common.
    pub(crate) fn of_service(namespace: &str, service: &str) -> Result<Self, Error> {
        let (namespace, service) = (namespace.to_owned(), service.to_owned());
        Self::new(&NodeIdentity { namespace, service, node: "none".to_owned() })
    }

    /// The subject of requests of this name; `None` when it is no wire name.
    pub(crate) fn request(&self, kind: MessageKind, name: &str) -> Option<String> {
        let verb = if kind == MessageKind::Query { "qry" } else { "cmd" };
        is_wire_name(name).then(|| format!("{}.{verb}.{name}", self.namespace))
    }
    /// The subject of messages of this name that are stored; `None` when it is no wire name.
    pub(crate) fn stored(&self, source: StreamSource, partition: u8, name: &str) -> Option<String> {
        is_wire_name(name)
            .then(|| [&self.namespace, source.verb(), &format!("{partition:02}"), name].join("."))
    }
    /// The subject of messages of this name in every partition.
    pub(crate) fn stored_in_all(&self, source: StreamSource, name: &str) -> Option<String> {
        is_wire_name(name).then(|| format!("{}.{}.*.{name}", self.namespace, source.verb()))
    }
    /// The subjects of a stream's commands of this name, or of all for `>`. `service` narrows replays to those of its
    /// dead letters.
    pub(crate) fn commands(&self, source: StreamSource, service: Option<&str>, name: &str) -> String {
        match source {
            StreamSource::Replays => {
                format!("{}.{REPLAY}.{}.jobs.all.{name}", self.namespace, service.unwrap_or("*"))
            }
            _ => format!("{}.{}.*.{name}", self.namespace, source.verb()),
        }
    }
    /// The subject of notices about enqueued commands. No service has `__` in its name, and permissions that were
    /// generated for storage format 2 allow it.
    pub(crate) fn job_notices(&self) -> String {
        format!("{}.members.__jobs", self.namespace)
    }
    /// The subject of all events.
    pub(crate) fn all_events(&self) -> String {
        format!("{}.{}.>", self.namespace, StreamSource::Events.verb())
    }
    /// The subject of all events in one partition.
    pub(crate) fn events_in(&self, partition: u8) -> String {
        format!("{}.{}.{partition:02}.>", self.namespace, StreamSource::Events.verb())
    }
    /// The subjects of this name in some partitions.
    pub(crate) fn stored_in(
        &self,
        source: StreamSource,
        partitions: ConsumerPartitions,
        name: &str,
    ) -> Vec<String> {
        match partitions {
            ConsumerPartitions::All => self.stored_in_all(source, name).into_iter().collect(),
            ConsumerPartitions::Unkeyed => self.stored(source, PARTITION_UNKEYED, name).into_iter().collect(),
            ConsumerPartitions::Range(range) => {
                range.partitions().filter_map(|partition| self.stored(source, partition, name)).collect()
            }
        }
    }
    /// The wire name in the subject of a stored message.
    pub(crate) fn stored_name<'a>(&self, subject: &'a str) -> Option<&'a str> {
        let rest = subject.strip_prefix(self.namespace.as_str())?.strip_prefix('.')?;
        let (verb, rest) = rest.split_once('.')?;
        let before_the_name = if verb == REPLAY { REPLAY_TOKENS } else { 1 };
        (0..before_the_name).try_fold(rest, |rest, _| rest.split_once('.').map(|(_, rest)| rest))
    }
    /// The subject by which the consumer of a subscription reads the replays.
    pub(crate) fn replays(&self, subscription: &Subscription) -> String {
        let Self { namespace, service, node } = self;
        match subscription {
            Subscription::Group(group) => format!("{namespace}.{REPLAY}.{service}.group.{group}.>"),
            Subscription::Jobs => format!("{namespace}.{REPLAY}.{service}.jobs.all.>"),
            Subscription::Node | Subscription::View => {
                format!("{namespace}.{REPLAY}.{service}.node.{node}.>")
            }
        }
    }
    /// The name of the consumer that reads the replays: those of nodes and groups and jobs lie in one stream here.
    pub(crate) fn replay_consumer(&self, subscription: &Subscription) -> String {
        match subscription {
            Subscription::Group(group) => format!("{}__group__{group}", self.service),
            Subscription::Jobs => format!("{}__jobs", self.service),
            Subscription::Node | Subscription::View => format!("{}__node__{}", self.service, self.node),
        }
    }
    /// The subject at which the nodes of the service say that they are there.
    pub(crate) fn members(&self) -> String {
        format!("{}.members.{}", self.namespace, self.service)
    }
    /// The record with the assignment of a group's partitions. Node ids have no dots.
    pub(crate) fn assignment_record(&self, group: &str) -> String {
        format!("$KV.{}.partitions.{}.{group}", self.nodes_bucket(), self.service)
    }
    /// The subject at which the server tells each change of that record.
    pub(crate) fn assignment_news(&self, group: &str) -> String {
        format!("{}.nodes.partitions.{}.{group}", self.namespace, self.service)
    }
    /// The subject at which a command waits for its time.
    pub(crate) fn schedule(&self, id: Uuid) -> String {
        format!("{}.sched.{id}", self.namespace)
    }
    /// The start of the subjects that list the delayed copies of a job. Nodes sweep the parked stream by service, and no
    /// service has `__` in its name.
    pub(crate) fn job_copies(&self, job: u128) -> String {
        format!("{}.park.copy.__jobs.{job:032x}", self.namespace)
    }
    /// The record that claims the node id.
    pub(crate) fn node_record(&self) -> String {
        format!("$KV.{}.{}", self.nodes_bucket(), self.node)
    }
    /// The subject at which the server tells each change of that record.
    pub(crate) fn node_news(&self) -> String {
        format!("{}.nodes.{}", self.namespace, self.node)
    }
    /// The record that says which node leads the service. Node ids have no `__`.
    pub(crate) fn lease_record(&self) -> String {
        format!("$KV.{}.{}__leader", self.nodes_bucket(), self.service)
    }
    /// The subject at which the server tells each change of that record.
    pub(crate) fn lease_news(&self) -> String {
        format!("{}.nodes.{}__leader", self.namespace, self.service)
    }
    /// The record that names the service's store.
    pub(crate) fn pairing_record(&self) -> String {
        format!("$KV.{}.{}__store", self.nodes_bucket(), self.service)
    }
    /// The record of the service's paused handlers.
    pub(crate) fn pause_record(&self) -> String {
        format!("$KV.{}.{}__pauses", self.nodes_bucket(), self.service)
    }
    /// The inbox prefix of the service's nodes, so that a user may read the answers of one service alone.
    pub(crate) fn inbox_prefix(&self) -> String {
        format!("_INBOX.{}.{}", self.namespace, self.service)
    }
    /// The subject at which records of claims are written, and heard by who waits for them.
    pub(crate) fn claims(&self) -> String {
        format!("$KV.{}_CLAIMS.>", self.namespace.to_ascii_uppercase())
    }
    pub(crate) fn nodes_bucket(&self) -> String {
        format!("{}_NODES", self.namespace.to_ascii_uppercase())
    }
    pub(crate) fn dead(&self, name: &str) -> String {
        self.dead_of(&self.service, name)
    }
    pub(crate) fn dead_of(&self, service: &str, name: &str) -> String {
        format!("{}.dead.{service}.{name}", self.namespace)
    }
    /// The subjects at which the server says that it gives up a message of a stream.
    pub(crate) fn max_deliveries(&self, source: StreamSource) -> [String; 2] {
        let stream = self.stream(source);
        ["MAX_DELIVERIES", "MSG_TERMINATED"].map(|what| format!("{ADVISORY}.{what}.{stream}.>"))
    }
    /// The subject of a request for one node; `None` when it is no wire name or no node id.
    pub(crate) fn forward(&self, node: &str, name: &str) -> Option<String> {
        (is_word(node) && is_wire_name(name))
            .then(|| format!("{}.node.{node}.forward.{name}", self.namespace))
    }
    /// The beginning of the subjects of requests for this node, before the wire name.
    pub(crate) fn forwarded(&self) -> String {
        format!("{}.node.{}.forward.", self.namespace, self.node)
    }
    pub(crate) fn ping(&self) -> String {
        format!("{}.node.{}.ping", self.namespace, self.node)
    }
    /// The subjects of discovery requests to all services, to the service, and to this node.
    pub(crate) fn discovery(&self) -> [String; 3] {
        let Self { service, node, .. } = self;
        ["$SRV.*".to_owned(), format!("$SRV.*.{service}"), format!("$SRV.*.{service}.{node}")]
    }
    /// The subjects of questions to all nodes of the namespace, and to those of the service.
    pub(crate) fn questions(&self) -> [String; 2] {
        [self.question(None), self.question(Some(&self.service))]
    }
    /// The subject of a question to the nodes of a service, or to all. No service ends in `_`.
    pub(crate) fn question(&self, service: Option<&str>) -> String {
        format!("{}.ask.{}", self.namespace, service.unwrap_or("_"))
    }
    pub(crate) fn stream(&self, source: StreamSource) -> String {
        format!("{}_{}", self.namespace.to_ascii_uppercase(), source.stream())
    }
    pub(crate) fn parked_stream(&self) -> String {
        format!("{}_PARKED", self.namespace.to_ascii_uppercase())
    }
    /// The subject that tells which message's dead letter of this handler holds a key.
    pub(crate) fn park_head(&self, place: &ParkingKey) -> String {
        format!("{}.{}", self.park("head", place), place.handler)
    }
    /// The subject of the heads of all handlers.
    pub(crate) fn park_heads(&self, place: &ParkingKey) -> String {
        format!("{}.*", self.park("head", place))
    }
    /// The subject of the messages that wait behind it, for all handlers.
    pub(crate) fn park_wait(&self, place: &ParkingKey) -> String {
        self.park("wait", place)
    }
    fn park(&self, verb: &str, ParkingKey { target, key, .. }: &ParkingKey) -> String {
        format!("{}.park.{verb}.{}.{target}.{key}", self.namespace, self.service)
    }
    pub(crate) fn dead_stream(&self) -> String {
        format!("{}_DEAD", self.namespace.to_ascii_uppercase())
    }
    /// The consumer of a subscription. A view's belongs to this run of the node.
    pub(crate) fn consumer(&self, subscription: &Subscription, instance: &str) -> Result<String, Error> {
        match subscription {
            Subscription::Node => Ok(format!("{}__{}", self.service, self.node)),
            Subscription::Group(group) if is_word(group) => Ok(format!("{}__group__{group}", self.service)),
            Subscription::Group(group) => Err(Error::config(format!(
                "the group {group:?} cannot be used with NATS: use 1 to 64 letters, digits, `-` and `_`"
            ))),
            Subscription::View => Ok(format!("{}__{}__view__{instance}", self.service, self.node)),
            Subscription::Jobs => Ok(format!("{}__jobs", self.service)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(namespace: &str, node: &str) -> Result<NodeSubjects, Error> {
        let (namespace, node) = (namespace.to_owned(), node.to_owned());
        NodeSubjects::new(&NodeIdentity { namespace, service: "orders".to_owned(), node })
    }

    #[test]
    fn names_follow_the_layout() {
        let names = names("convoke", "n-1").expect("good names");
        assert_eq!(
            names.request(MessageKind::Command, "orders.place.v1").as_deref(),
            Some("convoke.cmd.orders.place.v1")
        );
        assert_eq!(
            names.request(MessageKind::Query, "orders.get.v1").as_deref(),
            Some("convoke.qry.orders.get.v1")
        );
        let stored = |source| names.stored(source, 7, "orders.placed.v1");
        assert_eq!(stored(StreamSource::Events).as_deref(), Some("convoke.evt.07.orders.placed.v1"));
        assert_eq!(stored(StreamSource::Jobs).as_deref(), Some("convoke.job.07.orders.placed.v1"));
        assert_eq!(stored(StreamSource::Due).as_deref(), Some("convoke.due.07.orders.placed.v1"));
        assert_eq!(names.stored_name("convoke.evt.07.orders.placed.v1"), Some("orders.placed.v1"));
        let placed = "orders.placed.v1";
        let unkeyed = names.stored_in(StreamSource::Events, ConsumerPartitions::Unkeyed, placed);
        assert_eq!(unkeyed, ["convoke.evt.64.orders.placed.v1"]);
        let range = names.stored_in(
            StreamSource::Events,
            ConsumerPartitions::Range(KeyRange { index: 2, of: RANGES }),
            placed,
        );
        assert_eq!(range.len(), 4);
        assert_eq!(
            (&*range[0], &*range[3]),
            ("convoke.evt.08.orders.placed.v1", "convoke.evt.11.orders.placed.v1")
        );
        assert_eq!(names.assignment_record("billing"), "$KV.CONVOKE_NODES.partitions.orders.billing");
        assert_eq!(names.assignment_news("billing"), "convoke.nodes.partitions.orders.billing");
        assert_eq!(names.schedule(Uuid::nil()), "convoke.sched.00000000-0000-0000-0000-000000000000");
        assert_eq!(names.node_record(), "$KV.CONVOKE_NODES.n-1");
        assert_eq!(names.node_news(), "convoke.nodes.n-1");
        assert_eq!(names.stream(StreamSource::Events), "CONVOKE_EVENTS");
        assert_eq!(names.consumer(&Subscription::Jobs, "i").expect("a name"), "orders__jobs");
        assert_eq!(names.consumer(&Subscription::Node, "i").expect("a name"), "orders__n-1");
        assert_eq!(names.consumer(&Subscription::View, "i").expect("a name"), "orders__n-1__view__i");
        let forward = names.forward("n-1", "orders.ship.v1").expect("good names");
        assert_eq!(forward, "convoke.node.n-1.forward.orders.ship.v1");
        assert_eq!(forward.strip_prefix(&*names.forwarded()), Some("orders.ship.v1"));
    }

    #[test]
    fn a_replay_says_whom_it_is_for() {
        let names = names("convoke", "n-1").expect("good names");
        let group = Subscription::Group("billing".to_owned());
        let filters = [Subscription::Node, group.clone(), Subscription::Jobs]
            .map(|subscription| names.replays(&subscription));
        assert_eq!(
            filters,
            [
                "convoke.replay.orders.node.n-1.>",
                "convoke.replay.orders.group.billing.>",
                "convoke.replay.orders.jobs.all.>"
            ]
        );
        assert_eq!(
            names.stored_name("convoke.replay.orders.node.n-1.orders.placed.v1"),
            Some("orders.placed.v1")
        );
        let consumers = [Subscription::Node, group, Subscription::Jobs].map(|a| names.replay_consumer(&a));
        assert_eq!(consumers, ["orders__node__n-1", "orders__group__billing", "orders__jobs"]);
    }

    #[test]
    fn a_node_and_a_group_of_one_name_have_two_consumers() {
        let names = names("convoke", "billing").expect("good names");
        let group = names.consumer(&Subscription::Group("billing".to_owned()), "i").expect("a name");
        assert_ne!(group, names.consumer(&Subscription::Node, "i").expect("a name"));
    }

    #[test]
    fn words_that_would_change_a_subject_are_refused() {
        for bad in ["", "a.b", "a b", "*", ">", "ä", "a__b", &"x".repeat(65)] {
            let text = names("convoke", bad).expect_err("a bad node id").to_string();
            assert!(text.contains("node id"), "{text}");
            assert!(bad == "a__b" || names(bad, "n1").is_err(), "{bad:?}");
        }
        let names = names("convoke", "n1").expect("good names");
        for bad in ["", "a..b", ".a", "a.*", "a >"] {
            assert_eq!(names.request(MessageKind::Command, bad), None, "{bad:?}");
        }
    }
}
