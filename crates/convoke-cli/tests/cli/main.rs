//! The program, against real servers.

mod backlog;
mod completion;
mod contracts;
mod dead;
mod describe;
mod doctor;
mod doctor_accept;
mod erase;
mod formats;
mod give_up;
mod group;
mod history;
mod jobs;
mod messages;
#[cfg(unix)]
mod migrate_raft;
mod nodes;
mod outbox;
mod pause;
mod projection;
mod store;
mod support;
mod tail;
mod usage;
mod without_nats;
