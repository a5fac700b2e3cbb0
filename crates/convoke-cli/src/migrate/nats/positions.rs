//! Adds the position of a node's consumer to its checkpoint.
//!
//! In format 1, only the consumer decides where a node continues. Nodes now go back to their checkpoint if that is
//! earlier. Without the position, they would read an event again that the server has given up and they never finished.
use std::collections::HashMap;

use serde::Deserialize;

use super::{Namespace, consumers};
use crate::CommandFailure;

/// The first byte of a MessagePack map with the three fields of format 1, and of one with four.
const MAP_OF_THREE: u8 = 0x83;
const MAP_OF_FOUR: u8 = 0x84;

/// The first unacknowledged event of each node.
#[derive(Default)]
pub(in crate::migrate) struct NodePositions {
    /// The creation time of the event stream, by which a checkpoint names it.
    epoch: i128,
    by_scope: HashMap<String, u64>,
}

impl NodePositions {
    pub(super) async fn of(namespace: &Namespace) -> Result<Self, CommandFailure> {
        let Some(events) = namespace.stream("EVENTS").await? else { return Ok(Self::default()) };
        let by_scope = consumers::positions_of_nodes(namespace, &events).await?;
        Ok(Self { epoch: events.created.as_nanosecond(), by_scope })
    }

    /// The checkpoint with its position. `None` if it has one, or if no consumer of its stream belongs to it.
    pub(in crate::migrate) fn added_to(&self, scope: &str, checkpoint: &[u8]) -> Option<Vec<u8>> {
        #[derive(Deserialize)]
        struct Checkpoint {
            epoch: u64,
        }
        let (next, fields) = (self.by_scope.get(scope)?, checkpoint.strip_prefix(&[MAP_OF_THREE])?);
        let Checkpoint { epoch } = rmp_serde::from_slice(checkpoint).ok()?;
        let (name, value) = (rmp_serde::to_vec("next").ok()?, rmp_serde::to_vec(next).ok()?);
        (i128::from(epoch) == self.epoch)
            .then(|| [[MAP_OF_FOUR].as_slice(), fields, &name[..], &value[..]].concat())
    }
}
