use convoke_core::BoxFuture;
use tokio::time::Instant;

use crate::engine::runtime::watch;
use crate::{
    Error,
    engine::types::{AppliedProposal, ProposalOp},
};

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Consistency {
    /// The read sees every write that was acknowledged before it started, on any node. It costs one round
    /// trip to a majority.
    #[default]
    Linearizable,
    /// Like [`Linearizable`](Self::Linearizable), but skips the round trip while the leader's lease is valid.
    /// This assumes that the members' clocks run at about the same rate.
    Lease,
    /// The read returns this node's local state immediately. It may be stale.
    Eventual,
}

/// The requests that the clients (KV, locks) make of the node they run on.
pub(crate) trait ProposeCommands: Send + Sync + 'static {
    /// Applied once, wherever the leader is; forwarded there in one hop. A change of leaders is waited out: the same
    /// proposal is repeated under the same origin until the deadline.
    fn propose(&self, op: ProposalOp, deadline: Instant) -> BoxFuture<'_, Result<AppliedProposal, Error>>;

    /// After it returns, a read of the local copy is of this consistency. On a follower, `Linearizable` asks the
    /// leader for its read index and waits until that is applied here.
    fn barrier(&self, consistency: Consistency, deadline: Instant) -> BoxFuture<'_, Result<(), Error>>;

    /// The index of what was applied here last. Grows with each entry.
    fn applied(&self) -> watch::Receiver<u64>;
}
