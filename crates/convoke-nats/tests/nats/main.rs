//! The transport over real servers.

mod checking;
mod clustered;
mod conformance;
mod jwt;
mod stores;
mod support;

mod checkpoints;
mod client;
mod connecting;
mod dead_letters;
mod discovery;
mod events;
mod given_up;
mod job_consumers;
mod jobs;
mod leaving;
mod links;
mod many_nodes;
mod overload;
mod partitions;
mod permissions;
mod reading;
mod reply_batches;
mod requests;
mod server_limits;
mod slow_acknowledgements;
mod starting;
mod traffic;
mod upgrades;
