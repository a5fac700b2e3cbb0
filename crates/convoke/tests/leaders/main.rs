//! Work that only the leader does.

mod cluster;
mod lease;
mod permissions;
