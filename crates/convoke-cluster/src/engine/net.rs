//! The wire between members: framed messages over TCP, TLS, an upgraded HTTP connection or, in simulations, a pipe.
//!
//! A node makes a [`Net`] of its identity and a [`ConnectMembers`]; openraft gets its [`ClientFactory`], clients its [`MemberCalls`], and
//! each connection that others make to the node goes to [`MemberServer::serve`].

mod announced;
mod append;
mod calls;
mod channel;
mod client;
mod connect;
mod connection;
mod connection_limit;
mod foreign;
mod frame;
mod handshake;
mod identity;
mod incompatible;
mod kind;
mod listener;
mod peers;
mod pending;
mod raft;
mod serve;
mod service;
mod snapshot;
mod stream;
mod timing;
mod tls;
mod upgrade;
mod versions;
mod write_queue;

use std::sync::Arc;

pub(crate) use calls::MemberCalls;
pub(crate) use client::ClientFactory;
pub(crate) use foreign::ForeignMember;
pub(crate) use identity::MemberIdentity;
pub(crate) use kind::ASK_BYTES_MAX;
pub(crate) use listener::{MemberListener, PlainTcp, SecureConnection};
pub(crate) use raft::RaftService;
pub(crate) use serve::MemberServer;
pub(crate) use service::{MemberService, ReceiveSnapshot};
pub(crate) use snapshot::SnapshotParcel;
#[cfg(test)]
pub(crate) use stream::BoxWire;
pub(crate) use stream::{ConnectMembers, TcpConnect};
pub(crate) use timing::LinkTiming;
pub(crate) use tls::MemberTls;
pub(crate) use upgrade::HttpUpgrade;
pub use upgrade::{PATH as UPGRADE_PATH, PROTOCOL as UPGRADE_PROTOCOL};

use announced::AnnouncedAddresses;
use connect::CallerContext;
use peers::PeerConnections;

/// Members' connections that are open at once, to one node. Each member has up to five.
pub(crate) const CONNECTIONS_MAX: usize = 256;

/// One node's end of all wires.
#[derive(Debug, Clone)]
pub(crate) struct Net {
    peers: Arc<PeerConnections>,
}

impl Net {
    pub(crate) fn new(us: MemberIdentity, timing: LinkTiming, connect: Arc<dyn ConnectMembers>) -> Self {
        let caller = CallerContext { us, timing, connect, announced: AnnouncedAddresses::default() };
        Self { peers: Arc::new(PeerConnections::new(caller)) }
    }

    /// Calls without this node's ID, to find out which node is at an address. They can reach this node itself, and do not
    /// replace its connections to other members, which each keep one for each ID and purpose.
    pub(crate) fn anonymous_calls(&self) -> MemberCalls {
        let CallerContext { us, timing, connect, .. } = self.peers.caller();
        Self::new(us.anonymous(), *timing, Arc::clone(connect)).calls()
    }

    /// The address that this member gave as its own when it last connected.
    pub(crate) fn announced(&self, id: crate::NodeId) -> Option<Arc<str>> {
        self.peers.caller().announced.get(id)
    }

    /// The factory of the connections by which openraft calls other members. `P` is what its snapshots are.
    pub(crate) fn factory<P: SnapshotParcel>(&self) -> ClientFactory<P> {
        ClientFactory::new(Arc::clone(&self.peers))
    }

    /// The calls by which clients of this node reach other members.
    pub(crate) fn calls(&self) -> MemberCalls {
        MemberCalls::new(Arc::clone(&self.peers))
    }

    /// Ends all connections that this node made: what it said of itself on them is no longer so.
    pub(crate) fn hang_up(&self) {
        self.peers.hang_up();
    }

    /// The server for the connections that others make.
    pub(crate) fn server(&self, service: Arc<dyn MemberService>) -> MemberServer {
        MemberServer::new(Arc::clone(&self.peers), service, CONNECTIONS_MAX)
    }
}

#[cfg(test)]
mod tests;
