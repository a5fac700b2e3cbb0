//! Tests against real databases.
mod checks;
mod cleanup;
mod failures;
mod group_commit;
mod links;
mod order;
mod pooler;
mod projections;
mod promises;
mod queues;
mod schema_steps;
mod slowness;
mod support;
