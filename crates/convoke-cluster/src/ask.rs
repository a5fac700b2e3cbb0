//! What the clients ask of their node, with the deadline kept whatever the node does.

use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use crate::{Consistency, Error, ErrorKind, codec, consistency::ProposeCommands, engine::types::ProposalOp};

/// The node answers by the deadline itself, and knows better why it could not.
const GRACE: Duration = Duration::from_millis(100);

/// Proposes, and reads the answer. With it comes the term of the leader that took the proposal.
pub(crate) async fn propose<A: DeserializeOwned>(
    node: &dyn ProposeCommands,
    op: ProposalOp,
    deadline: Instant,
) -> Result<(A, u64), Error> {
    let applied = timeout_at(deadline + GRACE, node.propose(op, deadline))
        .await
        .unwrap_or_else(|_| Err(Error::timed_out()))?;
    if applied.forgotten {
        return Err(Error::forgotten());
    }
    let answer = codec::decode(&applied.answer).ok_or_else(|| {
        Error::new(
            ErrorKind::Forgotten,
            "the command was applied by another version, and this node cannot decode its result",
        )
    })?;
    Ok((answer, applied.term))
}

/// Waits until the local copy is as fresh as asked for.
pub(crate) async fn barrier(
    node: &dyn ProposeCommands,
    consistency: Consistency,
    deadline: Instant,
) -> Result<(), Error> {
    match timeout_at(deadline + GRACE, node.barrier(consistency, deadline)).await {
        Ok(result) => result,
        Err(_) => Err(Error::no_quorum()),
    }
}
