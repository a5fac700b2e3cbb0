//! Commands and queries, and the nodes that serve them.

mod callers;
mod describe;
mod errors;
mod generated_handlers;
mod headers;
mod keyed_events;
mod layers;
mod leases;
mod module_layers;
mod nats;
#[cfg(feature = "nats")]
mod nats_discovery;
#[cfg(feature = "run-lean")]
mod old_names;
mod other_languages;
mod pauses;
mod pipeline;
mod reports;
mod strained_stores;
mod tenants;
