//! Test tools for Convoke services. Add this crate to your `dev-dependencies`.
//!
//! ```
//! # async fn test(app: convoke_core::App) {
//! let app = convoke_testing::TestApp::start(app).await;
//! // app.send(PlaceOrder { .. }).await.unwrap();
//! app.settled().await; // every request answered, every event handled
//! assert!(app.dead_letters().is_empty());
//! # }
//! ```
//!
//! - [`TestApp`] runs your production app without any server, or on SQLite or Postgres.
//! - [`Faults`] injects reproducible duplicates, losses, delays and crashes.
//! - [`assert_idempotent`] checks that a handler is safe to retry after a crash at any point.
//! - [`Elections`] lets a test choose the leader.
//! - [`servers`] starts real NATS, Redis and Postgres servers.
//! - [`eventually`](fn@eventually) waits for a condition instead of sleeping.

mod app;
mod backend_tools;
mod elections;
mod eventually;
mod faults;
#[doc(hidden)]
pub mod hooks;
mod hostile;
#[cfg(feature = "idempotence")]
mod idempotent;
mod old_names;
pub mod outside;
#[cfg(unix)]
pub mod servers;
#[cfg(unix)]
mod test_process;
#[cfg(unix)]
mod test_program;

pub use app::{Setup, TestApp};
pub use elections::{Elected, Elections};
pub use eventually::{Condition, EVENTUALLY_WITHIN, eventually, eventually_within};
pub use faults::{FAULTS_MAX, Faults, SEED_VARIABLE};
pub use hostile::HostileRequests;
#[cfg(feature = "idempotence")]
pub use idempotent::{Subject, assert_idempotent};
#[doc(hidden)]
pub use old_names::*;
#[cfg(unix)]
pub use test_process::TestProcess;
#[cfg(unix)]
#[doc(hidden)]
pub use test_program::TestProgram;
