//! A replicated key-value store for bytes, with versions, TTLs, compare-and-swap, scans and watches.
//!
//! Every write goes through the Raft log and is applied once, even if it is retried after a leader change.
//! Reads use the local replica, after waiting as long as their [`Consistency`](crate::Consistency) requires.

mod client;
mod fenced;
mod get;
mod limits;
pub(crate) mod machine;
mod put;
mod refused;
mod scan;
mod swap;
mod value;
mod watch;
mod write;

pub use client::{Kv, TIMEOUT};
pub use get::Get;
pub use limits::{
    BYTES_MAX, CHANGE_BYTES_MAX, CHANGES_MAX, FENCES_MAX, KEY_BYTES_MAX, PAGE_BYTES_MAX, PAGE_MAX,
    SCOPE_BYTES_MAX, VALUE_BYTES_MAX,
};
pub use machine::{Change, Machine, Picture};
pub use put::{Delete, Put, Written};
pub use scan::Scan;
pub use swap::{CompareAndSwap, Swap};
pub use value::{Page, Value};
pub use watch::{Lagged, StartWatch, Watch};
pub use write::{Expected, Write};

#[cfg(test)]
mod tests;
