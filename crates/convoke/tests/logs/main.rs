//! What a node logs. These tests install a `tracing` subscriber, so they have a binary of their own.

mod failing;
mod faults;
mod groups;
mod mistakes;
mod near;
mod outages;
mod without_nats;
mod workflows;
