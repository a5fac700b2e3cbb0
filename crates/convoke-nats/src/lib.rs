//! Convoke on NATS: requests over core NATS; events, enqueued commands and dead letters over JetStream.
//!
//! ```no_run
//! # async fn start() -> Result<(), convoke_nats::Error> {
//! let transport = convoke_nats::Transport::connect("nats://127.0.0.1:4222").await?;
//! # drop(transport); Ok(())
//! # }
//! ```
//!
//! A [`Transport`] is there before its server: it connects in the background and tells its health. What it needs
//! in the server it declares itself, and refuses to start when what is there differs.
//!
//! | NATS | what for |
//! |---|---|
//! | `<ns>.cmd.<name>`, `<ns>.qry.<name>` | requests; the queue group is the service |
//! | `<ns>.evt.<partition>.<name>` in stream `<NS>_EVENTS` | events |
//! | `<ns>.job.<partition>.<name>` in stream `<NS>_JOBS` | enqueued commands |
//! | `<ns>.sched.<id>` in stream `<NS>_SCHEDULE` | enqueued commands that wait for their time |
//! | `<ns>.due.<partition>.<name>` in stream `<NS>_SCHEDULE` | those whose time has come |
//! | `<ns>.dead.<service>.<name>` in stream `<NS>_DEAD` | dead letters |
//! | `<ns>.dead.part-<id>` in stream `<NS>_DEAD` | parts of a payload that does not fit `max_payload` with a dead letter's headers |
//! | `<ns>.replay.<service>.<whom>.<name>` in stream `<NS>_REPLAY` | dead letters on their way back |
//! | `<ns>.park.head.<service>.<whom>.<key>.<handler>` in stream `<NS>_PARKED` | which dead letter holds a key |
//! | `<ns>.park.wait.<service>.<whom>.<key>` in stream `<NS>_PARKED` | what is parked behind it |
//! | the server's `$JS.EVENT.ADVISORY.CONSUMER..` in stream `<NS>_MAX_DELIVER` | messages that ended each node that took them |
//! | buckets `<NS>_CLAIMS`, `<NS>_INBOX`, `<NS>_AWAITED` | who runs what and how it ended, how far each node is, and who waits for which event: [`Stores`] |
//! | `<ns>.node.<node>.ping` | answered by a node that is alive |
//! | `$SRV.*`, `$SRV.*.<service>`, `$SRV.*.<service>.<node>` | discovery requests of NATS' own tools; each node answers |
//! | `<ns>.ask.<service>`, `<ns>.ask._` | questions to all nodes of a service, or of the namespace: who is there, how fast, what became of a message |
//! | `<ns>.members.<service>` | nodes that read partitions of a group say that they are there |
//! | bucket `<NS>_NODES` | which run of a node has its id; an older one stops; whose each partition of a group is; who leads a service: [`Lease`] |
//! | `<ns>.nodes.<node>`, `<ns>.nodes.<service>__leader`, `<ns>.nodes.partitions.<service>.<group>` | the server tells what it stored in that bucket |
//! | `<ns>.members.__jobs` | nodes announce which commands they enqueue and handle |
//! | consumer `any-service__command__<name>` of `<NS>_JOBS` and `<NS>_SCHEDULE` | each enqueued command for one node that handles it; `~` replaces the dots of the name |
//! | consumer `any-service__command__<name>=<service>` of `<NS>_REPLAY` | each command that this service dead-lettered, for one node that handles it |
//! | consumer `<service>__<node>` | all events for one node, from its first start on |
//! | consumer `<service>__group__<group>` | each event without a key for one node of the group, from the first one on |
//! | consumer `<service>__node__<node>`, `__group__<group>` of `<NS>_REPLAY` | each dead letter for whom gave it up |
//! | consumer `<service>__group__<group>=<range>=<generation>` | four partitions of keyed events, for the node that has them |
//! | consumer `<service>__<node>__view__<run>` | all events for one run of a node, from the first event on |
//!
//! What is in a message besides its content: an id and a deadline in the reply subject of a plain request, the id and
//! the node in the `Nats-Msg-Id` of an event that nothing caused, else the header `Convoke`; `traceparent`; headers
//! of the sender as `x-<name>`; `content-type` when it is not MessagePack. A client that knows none of it can send
//! requests, get replies and publish events.
mod api;
mod backlog;
mod check;
mod client;
mod config;
mod connection;
mod consumer;
mod dead_letter_headers;
mod dead_letters;
mod declare;
mod denied;
mod diff;
mod discovery_responder;
mod drain;
mod error;
mod event_index;
mod fire;
mod gone_nodes;
mod health;
mod incidents;
mod inline;
mod jobs;
mod large_payload;
mod layout;
mod lease;
mod max_deliver;
mod metrics;
mod node_id;
mod parking;
mod partitions;
mod permissions;
mod publisher;
mod request;
mod responder;
mod server;
mod stall;
mod stores;
mod stream_reader;
mod subjects;
mod supervisor;
mod task;
mod transport;
mod wire;
mod work_in_flight;

/// The client underneath, for what [`Transport::jetstream`] gives.
pub use async_nats;
pub use check::check;
pub use client::{EventSubscription, NamespaceClient, PublishedEvent};
pub use config::{Auth, Config, DeadLetterConfig, EventConfig, JobConfig, Tls};
pub use dead_letters::DeadLetters;
pub use error::{Error, ErrorKind};
pub use gone_nodes::GoneNode;
pub use incidents::Counters;
pub use layout::{ConsumerLayout, Layout, StreamLayout, SubjectLayout, layout, subject};
pub use lease::Lease;
pub use partitions::{ConsumerGroups, GroupStatus, RewoundGroup};
pub use permissions::{Permissions, permissions};
pub use stores::{CHECKPOINT_BYTES_MAX, Stores, StoresConfig};
pub use transport::Transport;

/// The input of strangers and people, for fuzzers. Not part of the API.
#[doc(hidden)]
pub mod __private {
    use crate::{Config, Error, wire};

    /// Reads a message in all the ways there are; whether it is a request that is understood.
    pub fn read(message: async_nats::Message) -> bool {
        let read = wire::read(&message);
        if let Ok(read) = &read {
            wire::headers(&read.envelope, read.codec);
        }
        wire::answer::read(message);
        read.is_ok()
    }

    /// Checks a configuration.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(config: &Config) -> Result<(), Error> {
        config.check().map(drop)
    }
}
