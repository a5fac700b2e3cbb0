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

mod app;
pub mod backend;
mod base;
mod config;
mod handler;
pub mod in_process;
mod message;
mod old_names;
mod runtime;
mod schedule;
mod workflow;

pub use app::App;
pub use backend::transport::GroupStart;
pub use backend::{
    coordinator::leadership::{Fence, LeaderInfo, Leadership, NotLeader},
    stores::Stores,
};
#[cfg(feature = "figment")]
pub use config::config_file;
pub use config::{Config, profile::Profile};
pub use handler::{
    Handler, Service, behavior,
    catalog::Catalog,
    description,
    extract::{Extract, State},
    state::Provide,
};
pub use http::StatusCode;
pub use message::{
    Command, Event, Invalid, Message, MessageKind, Query, Violation,
    caller::Caller,
    codec,
    denied::Denied,
    error::{DeliveryError, Executed, SendError},
    outcome::{Failure, Fault, Handled, Never, OrFault, Outcome, Rejection},
    problem::Problem,
    start_error::{Error, ErrorKind},
};
#[doc(hidden)]
pub use old_names::*;
pub use runtime::{
    batch::BatchContext,
    context::Context,
    lifecycle::Node,
    mediator::Mediator,
    report,
    singleton::{Singleton, SingletonContext},
};
pub use schedule::Tick;

/// Dead letters: messages that could not be handled, and the API to list, replay and drop them.
pub mod dead_letter {
    pub use crate::backend::dead_letter::{
        DEAD_LETTER_PAGE_MAX, DeadLetter, DeadLetterFilter, DeadLetterPage, DeadLetters, Replay,
        ReplayOutcome, StoredDeadLetter,
    };
}

/// Handles for inspecting and cancelling enqueued commands. See [`Mediator::job`].
pub mod job {
    pub use crate::workflow::{Job, JobError, JobErrorKind, JobState, JobStep, JobWait, UntypedJob};
}

/// The status and repair of projections. See [`Mediator::projections`].
pub mod projection {
    pub use crate::backend::projection::{ProjectionAdmin, ProjectionStatus};
}

/// Builders returned by sending, publishing and enqueueing. Set options on them, then await them.
pub mod request {
    pub use crate::{
        runtime::{
            context::StagedMessage,
            mediator::{Call, Enqueue, Enqueued, Publish, Replied, Sending},
        },
        workflow::{Step, StepTransaction, WaitAny},
    };
}

/// The health of a node and its dependencies, as reported by `/health` and `convoke doctor`.
pub mod health {
    pub use crate::{
        config::finding::{Finding, Severity},
        runtime::{
            health::{ClusterHealth, Health},
            lifecycle::StopNotice,
            outbox::OutboxLag,
            problems::Dependency,
            singleton_state::{SingletonHealth, SingletonState},
        },
    };
}

/// The types behind `#[handlers]`, `#[handler]` and the derives, and the results of the wiring check.
///
/// Use them to register handlers without the macros.
pub mod wiring {
    pub use crate::{
        app::{BuildError, Built},
        handler::{
            HandlerSpec, Handlers, Leader, OnDead, OnStoreError, Options,
            catalog::ExpectedMessage,
            intent::HandlerIntent,
            limits::HandlerLimits,
            read_options::ReadOptions,
            registry::Registry,
            state::{Need, Wiring},
        },
        message::{Idempotent, Kind, kind, outcome::NeedsNoOrFault},
        runtime::singleton::SingletonOutcome,
        schedule::{OnMissed, Schedule, ScheduleTimes},
    };
}

/// A boxed error of any type.
pub type BoxError = Box<dyn std::error::Error + std::marker::Send + Sync>;
/// A boxed future that is `Send`.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + std::marker::Send + 'a>>;

/// Names used by generated code. Not part of the API.
#[doc(hidden)]
pub mod __private {
    pub use crate::handler::catalog::{Entry, MessageEntry};
    pub use crate::handler::{Nth, Slot, SlotOf, Sole};
    pub use crate::message::accepts;
    pub use crate::message::error_texts;
    pub use crate::message::schema::{SchemaOf, Schemas, WithSchema, WithoutSchema};
    #[cfg(feature = "garde")]
    pub use crate::message::validate::garde_validate;
    pub use crate::workflow::OpenTransaction;
    pub use inventory;
    pub use std::{
        borrow::Cow, boxed::Box, clone::Clone, concat, default::Default, future::Future, module_path,
        option::Option, panic::Location, result::Result, string::ToString, sync::Arc, time::Duration,
    };
}
