//! Traits and helpers for implementing transports, stores and coordinators. Applications do not need this
//! module.
//!
//! The `convoke-conformance` crate tests that a store or transport meets its contract. See "Custom backends"
//! in the manual.

pub mod accept;
pub mod coordinator;
pub(crate) mod dead_letter;
pub mod format;
pub(crate) mod forward;
pub mod outbox;
pub mod pairing;
pub(crate) mod parking;
pub mod projection;
#[doc(hidden)]
pub mod queue;
pub(crate) mod report;
#[doc(hidden)]
pub mod scopes;
pub mod store;
pub(crate) mod stores;
pub mod trace;
pub mod transport;

#[doc(hidden)]
pub use self::dead_letter::DeadLetterUsage;
pub use crate::base::{address, backoff, duration, size, sync, telemetry, text};
// For Convoke's own backends. Not part of the API.
#[doc(hidden)]
pub use crate::base::{
    recent_problems::{RecentProblems, Shown},
    redact,
};
