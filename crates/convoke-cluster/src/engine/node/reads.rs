use tokio::time::{Instant, timeout_at};

use super::{RaftNode, unexpected};
use crate::{
    Consistency, Error, ErrorKind,
    engine::rpc::{MemberRequest, MemberResponse},
};

impl RaftNode {
    /// Asks the leader for the read index of each batch of linearizable reads. Runs for ever.
    pub(crate) async fn answer_read_batches(&self) {
        // A request that is lost holds up the reads behind it for no longer than this.
        let request_timeout = self.config.timing.lease();
        let request = || async {
            self.read_index(Consistency::Linearizable, Instant::now() + request_timeout).await.ok()
        };
        self.reads.answer_batches(request).await;
    }

    /// The read index of a linearizable read. When its batch fails, the read asks by itself: its deadline may be later, and it has to
    /// tell its caller why it failed.
    pub(super) async fn batched_read_index(&self, deadline: Instant) -> Result<u64, Error> {
        match timeout_at(deadline, self.reads.read_index()).await {
            Ok(Some(index)) => Ok(index),
            Ok(None) | Err(_) => Box::pin(self.read_index(Consistency::Linearizable, deadline)).await,
        }
    }

    /// Asks the leader for the index that this node must have applied before a read. For a lease read the leader may answer without
    /// asking a majority.
    pub(super) async fn read_index(&self, consistency: Consistency, deadline: Instant) -> Result<u64, Error> {
        let lease = consistency == Consistency::Lease;
        match self.at_leader(|| MemberRequest::ReadIndex { lease }, deadline).await {
            Ok(MemberResponse::ReadIndex(index)) => Ok(index),
            Ok(other) => Err(unexpected(&other)),
            // A read that was not answered did nothing.
            Err(error) if error.kind() == ErrorKind::TimedOut => Err(Error::no_quorum()),
            Err(error) => Err(error),
        }
    }
}
