//! The NATS transport for Convoke. Requests use core NATS. Events, enqueued commands and dead letters use
//! JetStream.
//!
//! Enable the `nats` feature of `convoke` and use this crate as `convoke::nats`. It requires `nats-server`
//! 2.12.3 or later.
//!
//! ```no_run
//! # async fn start() -> Result<(), convoke_nats::Error> {
//! let transport = convoke_nats::Transport::connect("nats://127.0.0.1:4222").await?;
//! let app = convoke_core::App::new("orders").stores(transport.stores()).transport(transport);
//! # Ok(())
//! # }
//! ```
//!
//! - [`Transport`] delivers messages, and [`Config`] holds its settings.
//! - [`Stores`] keeps idempotency records and checkpoints in key-value buckets.
//! - [`Lease`] elects a leader without a Raft cluster.
//! - [`NamespaceClient`] calls a service from a program that is not a node.
//! - [`permissions()`] generates the NATS permissions that a service needs.
//!
//! You can create a transport while the server is down. It connects in the background and reports its state
//! in the node's health. It creates the streams, consumers and buckets that it needs. It raises their limits to its settings, and never lowers them.
//!
//! # Subjects
//!
//! | Subject | Stream | Purpose |
//! |---|---|---|
//! | `<ns>.cmd.<name>`, `<ns>.qry.<name>` | | Requests. The queue group is the service's name. |
//! | `<ns>.evt.<partition>.<name>` | `<NS>_EVENTS` | Events |
//! | `<ns>.job.<partition>.<name>` | `<NS>_JOBS` | Enqueued commands |
//! | `<ns>.sched.<id>` | `<NS>_SCHEDULE` | Delayed commands that are not due yet |
//! | `<ns>.due.<partition>.<name>` | `<NS>_SCHEDULE` | Delayed commands that are due |
//! | `<ns>.dead.<service>.<name>` | `<NS>_DEAD` | Dead letters |
//! | `<ns>.dead.part-<id>` | `<NS>_DEAD` | Parts of a payload that does not fit `max_payload` with a dead letter's headers |
//! | `<ns>.replay.<service>.<whom>.<name>` | `<NS>_REPLAY` | Replayed dead letters |
//! | `<ns>.park.head.<service>.<whom>.<key>.<handler>` | `<NS>_PARKED` | The dead letter that blocks a key |
//! | `<ns>.park.wait.<service>.<whom>.<key>` | `<NS>_PARKED` | The messages parked behind it |
//! | `<ns>.park.copy.__jobs.<job>.<id>.<due>` | `<NS>_PARKED` | Markers of the delayed commands that have an idempotency key |
//! | `$JS.EVENT.ADVISORY.CONSUMER..` | `<NS>_MAX_DELIVER` | The server's advisories for messages that reached the delivery limit |
//! | `<ns>.node.<node>.ping` | | A liveness check for one node |
//! | `$SRV.*`, `$SRV.*.<service>`, `$SRV.*.<service>.<node>` | | NATS service discovery. Every node replies. |
//! | `<ns>.ask.<service>`, `<ns>.ask._` | | Requests for reports and message history, to all nodes of a service or namespace |
//! | `<ns>.members.<service>` | | Heartbeats of the nodes that own a group's partitions |
//! | `<ns>.members.__jobs` | | Announcements of the commands that nodes enqueue and handle |
//! | `<ns>.nodes.<node>`, `<ns>.nodes.<service>__leader`, `<ns>.nodes.partitions.<service>.<group>` | | Changes to `<NS>_NODES`, republished by the server |
//!
//! # Buckets
//!
//! | Bucket | Contents |
//! |---|---|
//! | `<NS>_CLAIMS` | Claims, outcomes, and the store's side of each service's pairing |
//! | `<NS>_INBOX` | Checkpoints, workflow steps and schedules |
//! | `<NS>_AWAITED` | Awaited events and the workflows that wait for them |
//! | `<NS>_NODES` | The process that owns each node ID, the owners of each group's partitions, and each service's [`Lease`] and store. A process that loses its node ID stops. |
//!
//! # Consumers
//!
//! | Consumer | Stream | Delivers |
//! |---|---|---|
//! | `<service>__<node>` | `<NS>_EVENTS` | All events to one node, starting from its first start |
//! | `<service>__group__<group>` | `<NS>_EVENTS` | Each unkeyed event to one node of the group, starting from the oldest |
//! | `<service>__group__<group>=<range>=<generation>` | `<NS>_EVENTS` | A range of partitions of keyed events to the node that owns it |
//! | `<service>__<node>__view__<run>` | `<NS>_EVENTS` | All events to one process's views, starting from the oldest |
//! | `any-service__command__<name>` | `<NS>_JOBS`, `<NS>_SCHEDULE` | Each enqueued command to one node that handles it. `~` replaces the dots in the name. |
//! | `any-service__command__<name>=<service>` | `<NS>_REPLAY` | Each replayed command that this service dead-lettered, to one node that handles it |
//! | `<service>__node__<node>`, `<service>__group__<group>` | `<NS>_REPLAY` | Each replayed event to the subscription that failed |
//!
//! # Message metadata
//! - A simple request carries its ID and deadline in its reply subject.
//! - An event without a cause carries its ID and source node in `Nats-Msg-Id`.
//! - Any other message carries its envelope in the `Convoke` header.
//! - Trace context uses `traceparent`, and custom headers use `x-<name>`.
//! - `content-type` is set if the payload is not MessagePack.
//!
//! All of this is optional. A plain NATS client can send requests, receive replies and publish events.
mod admin;
mod base;
mod connection;
mod consumer;
mod dead_letters;
mod jetstream;
mod jobs;
mod lease;
mod old_names;
mod partitions;
mod publisher;
mod responder;
mod server;
mod stores;
mod transport;
mod wire;

pub use admin::check::check;
pub use admin::client::{EventSubscription, NamespaceClient, PublishedEvent};
pub use admin::layout::{ConsumerLayout, Layout, StreamLayout, SubjectLayout, layout, subject};
pub use admin::permissions::{Permissions, permissions};
/// The underlying client, for use with [`Transport::jetstream`].
pub use async_nats;
pub use base::config::{Auth, Config, DeadLetterConfig, EventConfig, JobConfig, Tls};
pub use base::error::{Error, ErrorKind};
pub use connection::incidents::Counters;
pub use dead_letters::DeadLetters;
pub use dead_letters::gone_nodes::GoneNode;
pub use lease::Lease;
#[doc(hidden)]
pub use old_names::*;
pub use partitions::{ConsumerGroups, GroupStatus, RewoundGroup};
pub use stores::{CHECKPOINT_BYTES_MAX, Stores, StoresConfig};
pub use transport::Transport;

/// The input of strangers and people, for fuzzers. Not part of the API.
#[doc(hidden)]
pub mod __private {
    use crate::{
        base::{config::Config, error::Error},
        wire,
    };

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
