//! Reads one range of a group's partitions, from the first event that was not acknowledged.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    ATTACH_BACKOFF, AttachedConsumer, ConsumerCursor, EventConsumer, GroupSelection, group_progress,
    session::SessionEnd,
};
use crate::base::error::Error;

/// The time for which a reader that ends waits for what it has in hand, so that the next one need not see it again.
const SETTLE_MAX: Duration = Duration::from_millis(500);
/// Pause between two looks whether the server has heard our acknowledgements.
const ACKED_PAUSE: Duration = Duration::from_millis(20);

impl EventConsumer {
    /// Reads until it is told to end, or cannot go on.
    pub(crate) async fn read_range(
        &self,
        label: &str,
        generation: u64,
        selection: &GroupSelection,
        cursor: &mut ConsumerCursor,
    ) -> SessionEnd {
        self.server.health.consumer_waits(label, "the node is still starting it");
        let mut backoff = ATTACH_BACKOFF;
        let attached = loop {
            match self.attach_range(generation, selection, cursor).await {
                Ok(attached) => break attached,
                Err(error)
                    if self.server.link.is_connected() && !error.is_permanent() && !backoff.is_longest() =>
                {
                    self.server.health.consumer_waits(label, error.to_string());
                    tokio::select! {
                        () = tokio::time::sleep(backoff.next_pause()) => {}
                        () = self.told_to_end() => return SessionEnd::Left,
                    }
                }
                Err(error) => return SessionEnd::Lost(error.to_string().into()),
            }
        };
        self.server.health.consumer_runs(label);
        cursor.flight.mend();
        let end = group_progress::run_session(self, attached, cursor).await;
        if matches!(end, SessionEnd::Left | SessionEnd::Lacks(_)) {
            self.settle_all(cursor).await;
        }
        end
    }

    /// Makes the consumer of this generation where the one before had come to, and removes that one.
    async fn attach_range(
        &self,
        generation: u64,
        selection: &GroupSelection,
        cursor: &mut ConsumerCursor,
    ) -> Result<AttachedConsumer, Error> {
        let stream = self.names.stream(self.source);
        let state = self.stream_state(&stream, cursor).await?;
        let prefix = self.name.rsplit_once('=').map_or(&*self.name, |(prefix, _)| prefix).to_owned() + "=";
        let before = self.generations(&stream, &prefix).await?;
        let info = match before.last() {
            Some(last) if *last > generation => {
                return Err(Error::unavailable("another node reads these partitions"));
            }
            // the server's answer to our request was lost
            Some(last) if *last == generation => self.progress(&stream, &self.name).await?,
            last => {
                let replaced_from = self.find_replacement(&state, cursor.resume_point(), cursor).await?;
                let previous = match last {
                    Some(last) => Some(self.progress(&stream, &format!("{prefix}{last}")).await?),
                    None => self.check_namespace().await.map(|()| None)?,
                };
                let restored = cursor.restored.take(); // if this attach fails, the next session finds it again
                let config =
                    selection.successor(self, &state, previous.as_ref(), replaced_from, restored).await?;
                self.write(&stream, &self.name, config, "create").await?
            }
        };
        for older in before.iter().filter(|older| **older < generation) {
            self.remove(&stream, &format!("{prefix}{older}")).await?;
        }
        Ok(self.attached(&state, &info, info.next_unacknowledged(), cursor))
    }

    /// Waits a little until what is in hand is settled, and the server knows.
    async fn settle_all(&self, cursor: &ConsumerCursor) {
        let until = Instant::now() + SETTLE_MAX;
        while Instant::now() < until && self.server.link.is_connected() {
            if cursor.flight.len() == 0 {
                match self.progress(&self.names.stream(self.source), &self.name).await {
                    Ok(progress) if progress.num_ack_pending > 0 => {}
                    _ => return,
                }
            }
            drop(tokio::time::timeout(ACKED_PAUSE, cursor.flight.settled.notified()).await);
        }
    }
}
