//! Consensus: the only module that names openraft.

mod batch;
pub(crate) mod bootstrap;
mod disk;
pub(crate) mod format;
pub(crate) mod forwarded;
mod group_commit;
pub(crate) mod inbound;
mod leader_contact;
pub(crate) mod log;
pub(crate) mod net;
pub(crate) mod node;
pub(crate) mod node_file;
pub(crate) mod node_log;
pub(crate) mod raft;
mod read_batch;
pub(crate) mod recovery;
mod request_ids;
pub(crate) mod role;
pub(crate) mod rpc;
pub(crate) mod runtime;
pub(crate) mod snapshot;
pub(crate) mod state_machine;
mod tenure;
pub(crate) mod types;

#[cfg(test)]
mod storage_tests;
