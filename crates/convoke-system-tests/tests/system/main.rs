//! Convoke as a whole: the order system as real processes on real servers.
#![cfg(unix)]

mod cluster;
mod faults;
mod guarded;
mod hostile;
mod permissions;
mod process;
mod raft;
mod servers;
mod stored_names;
mod timing;
