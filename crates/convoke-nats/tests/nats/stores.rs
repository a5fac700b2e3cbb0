//! The stores on a real NATS server.
#![cfg(unix)]

mod buckets;
mod clustered;
mod faults;
mod promises;
mod racing;
mod room;
mod support;
