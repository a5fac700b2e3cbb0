//! The core of Convoke: messages, handlers, middleware, the mediator, and the transport and store traits.
//!
//! Applications should depend on the `convoke` crate, which re-exports everything here and adds the macros
//! and backends. Depend on this crate directly only to implement a backend. It depends on no broker and
//! serves no HTTP.
//!
//! - [`App`] describes a service, and [`Node`] is a running instance of it.
//! - [`Mediator`] sends [`Command`]s and [`Query`]s, and publishes [`Event`]s.
//! - A handler receives a [`Context`] and returns an [`Outcome`].
//! - [`behavior`] contains the middleware trait and the built-in middleware.
//! - [`in_process`] contains the default transport and stores, which need no server.
//! - [`backend`] contains the traits that transports, stores and coordinators implement.

mod about_message;
mod app;
pub mod backend;
pub mod behavior;
mod behaviors;
mod catalog;
mod clock;
pub mod codec;
mod config;
#[cfg(feature = "figment")]
pub mod config_file;
mod consumer;
mod context;
mod contracts;
mod coordinator;
pub mod dead_letter;
pub mod description;
mod dispatch;
mod envelope;
mod error;
mod extract;
mod finding;
mod forward;
mod handler;
pub mod in_process;
mod leading;
mod log_limit;
mod mediator;
mod message;
mod metrics;
mod names;
mod node;
mod outbox;
mod outcome;
mod outgoing;
mod parking;
mod payload;
mod problem;
mod profile;
mod registry;
pub mod report;
mod schedule;
mod schema;
mod sharded;
mod shared;
mod singleton;
mod singleton_state;
mod staging;
mod start_error;
mod state;
mod store;
mod tower_bridge;
mod transport;
#[cfg(feature = "garde")]
mod validate;

pub use app::App;
pub use catalog::Catalog;
pub use config::Config;
pub use context::Context;
pub use coordinator::{Fence, LeaderInfo, Leadership, NotLeader};
pub use error::{DeliveryError, Executed, SendError};
pub use extract::{Extract, State};
pub use handler::{Handler, Service};
pub use http::StatusCode;
pub use mediator::Mediator;
pub use message::{Command, Event, Invalid, Message, MessageKind, Query, Violation};
pub use node::Node;
pub use outcome::{Failure, Fault, Handled, Never, OrFault, Outcome, Rejection};
pub use problem::Problem;
pub use profile::Profile;
pub use schedule::Tick;
pub use singleton::{Singleton, SingletonContext};
pub use start_error::{Error, ErrorKind};
pub use state::Provide;
pub use store::Stores;

/// Builders returned by sending, publishing and enqueueing. Set options on them, then await them.
pub mod request {
    pub use crate::{
        context::{StagedMessage, Step},
        mediator::{Call, Enqueue, Enqueued, Publish, Replied, Sending},
    };
}

/// The health of a node and its dependencies, as reported by `/health` and `convoke doctor`.
pub mod health {
    pub use crate::{
        finding::{Finding, Severity},
        node::{ClusterHealth, Dependency, Health, StopNotice},
        outbox::OutboxLag,
        singleton_state::{SingletonHealth, SingletonState},
    };
}

/// The types behind `#[handlers]`, `#[handler]` and the derives, and the results of the wiring check.
///
/// Use them to register handlers without the macros.
pub mod wiring {
    pub use crate::{
        app::{BuildError, Built},
        catalog::ExpectedMessage,
        handler::{HandlerSpec, Handlers, Leader, OnDead, OnStoreError, Options},
        message::{Idempotent, Kind, kind},
        outcome::NeedsNoOrFault,
        registry::Registry,
        schedule::{OnMissed, Schedule, ScheduleTimes},
        singleton::SingletonOutcome,
        state::{Need, Wiring},
    };
}

// Within the crate each name stands at the root, wherever others find it.
use self::{
    backend::{coordinator::*, duration, outbox::*, store::*, trace, transport::*},
    behavior::*,
    codec::*,
    dead_letter::*,
    description::*,
    handler::Sole,
    health::*,
    in_process::*,
    report::RunOutcome,
    wiring::*,
};

/// A boxed error of any type.
pub type BoxError = Box<dyn std::error::Error + std::marker::Send + Sync>;
/// A boxed future that is `Send`.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + std::marker::Send + 'a>>;

/// Names used by generated code. Not part of the API.
#[doc(hidden)]
pub mod __private {
    pub use crate::catalog::{Entry, MessageEntry};
    pub use crate::handler::{Nth, Slot, SlotOf, Sole};
    pub use crate::message::accepts;
    pub use crate::schema::{SchemaOf, Schemas, WithSchema, WithoutSchema};
    #[cfg(feature = "garde")]
    pub use crate::validate::garde_validate;
    pub use inventory;
    pub use std::{
        borrow::Cow, boxed::Box, clone::Clone, concat, default::Default, future::Future, module_path,
        option::Option, panic::Location, result::Result, string::ToString, sync::Arc, time::Duration,
    };
}
