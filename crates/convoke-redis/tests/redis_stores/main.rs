//! The stores on a real Redis.
#![cfg(unix)]

mod application;
mod cluster;
mod faults;
mod limits;
mod other_releases;
mod outbox;
mod promises;
mod readiness;
mod recent_fences;
mod replication;
mod room;
mod secured;
mod sentinel;
mod shards;
mod start;
mod support;
mod waiting;
