//! Events and enqueued commands: their order, retries and dead letters.

mod conflicts;
mod dead;
mod group_ranges;
mod group_starts;
mod jobs;
mod last_node;
mod letters;
mod many_services;
mod order;
mod outages;
mod outbox;
mod partitions;
mod slow_jobs;
mod troubles;
mod unready;
mod views;
