//! The paths of release 0.1.0, which are hidden from this crate's documentation.
//!
//! `convoke-conformance` re-exports and documents these tools. They are defined here because that crate depends
//! on this one.

#[cfg(unix)]
mod disk;
pub mod history;
#[cfg(unix)]
pub(crate) mod load_balancers;
pub mod proxy;
mod soak;

#[cfg(unix)]
pub use disk::Disk;
pub use soak::{is_soak, proptest_cases};
