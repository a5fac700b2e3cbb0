//! Distributed locks with leases, a wait queue and fencing tokens.
//!
//! A lock stays held as long as it is renewed in time, even across leader changes. As with any distributed
//! lock, a paused process may briefly believe that it still holds a lock that another process has taken. Each
//! holder therefore has a [`fence`](Guard::fence) that is greater than those of all earlier holders. Use
//! [`Guard::fenced_write`] to have a store reject stale holders.

mod attempt;
mod fenced;
mod guard;
mod limits;
mod lock;
mod requests;
pub(crate) mod table;

pub use fenced::FencedStore;
pub use guard::Guard;
pub use limits::{LOCKS_MAX, NAME_BYTES_MAX, RELEASE_TIMEOUT, TIMEOUT, TTL, TTL_MAX, TTL_MIN, WAITERS_MAX};
pub use lock::Lock;
pub(crate) use requests::LockRequests;

#[cfg(test)]
mod tests;
