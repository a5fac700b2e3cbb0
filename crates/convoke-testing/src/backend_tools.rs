//! Tools for testing backends.
//!
//! `convoke-conformance` re-exports and documents them. They are defined here because release 0.1.0 has them in this
//! crate, which cannot depend on that one.

#[cfg(unix)]
pub(crate) mod disk;
pub mod history;
pub mod proxy;
pub(crate) mod soak;
