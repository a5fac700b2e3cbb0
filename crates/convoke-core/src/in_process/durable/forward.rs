//! Moves what a service left in its table to its first broker.
//!
//! Rows keep their IDs and leave in order for each key. So the broker drops the repeats of a crash, or of a second node.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use tracing::{debug, error, info, warn};

use super::{
    parking::{head_of, place_of},
    remove_rows,
    rows::{DEAD, GROUP, HELD, JOB, PARKED, REPLAY, TIMER, letter_of, message_of, time},
    unavailable,
};
use crate::{
    backend::{
        queue::{PAGE_MAX, QueueRow, QueueStore, RowQuery},
        transport::{
            GroupPlan, Outgoing, PARTITION_UNKEYED, TransportError, TransportErrorKind, TransportHealth,
        },
    },
    base::log_limit::LogLimit,
    runtime::{node::NodeInner, projection::MOVED_HEADER},
};

/// The longest time that the broker may take to store one row.
const CALL_MAX: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct RowForwarder {
    pub(super) store: Arc<dyn QueueStore>,
    pub(super) scope: String,
    pub(super) node: Arc<NodeInner>,
    pub(super) plan: GroupPlan,
}

/// The rows that one pass moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// Events, dead letters and parked messages.
    WithoutJobs,
    Undelayed,
    Delayed,
}

impl RowForwarder {
    /// Forwards the pauses, and then the rows. It fails once it has made no progress for `patience`.
    pub(super) async fn run(&self, pass: Pass, patience: Duration) -> Result<(), TransportError> {
        let (mut after, mut moved, mut progressed, failures) = (0, 0, Instant::now(), LogLimit::default());
        loop {
            let error = match self.next_page(pass, after).await {
                Ok(page) if page.is_empty() => break,
                Ok(page) => match self.forward_page(&page, pass, after == 0).await {
                    Ok(rows) => {
                        (after, moved, progressed) =
                            (page[page.len() - 1].number, moved + rows, Instant::now());
                        continue;
                    }
                    Err(error) => {
                        if failures.count().is_some() {
                            warn!(%error, "failed to move waiting work from the database to the broker; retrying");
                        }
                        error
                    }
                },
                Err(error) if error.kind() == TransportErrorKind::Refused => break, // there is no table
                Err(error) => {
                    debug!(%error, "failed to look for waiting work; retrying");
                    error
                }
            };
            if progressed.elapsed() >= patience {
                return Err(error);
            }
            sleep(RETRY_PAUSE).await;
        }
        if moved > 0 {
            info!(rows = moved, ?pass, "moved waiting work from the database to the broker");
        }
        Ok(())
    }

    /// Returns no row before the pauses are in the broker, or while the sides are not paired.
    async fn next_page(&self, pass: Pass, after: u64) -> Result<Vec<QueueRow>, TransportError> {
        let (pauses, records) = (&self.node.pauses, &self.node.stores.inbox);
        if after == 0 && !pauses.left_in(records).await.map_err(unavailable)?.is_empty() {
            self.check_paired().await?;
            pauses.take_from(records).await.map_err(unavailable)?;
        }
        let query = RowQuery::Stored { is_delayed: pass == Pass::Delayed, after };
        let page = self.store.read(&self.scope, query, PAGE_MAX).await?;
        if !page.is_empty() {
            self.check_paired().await?;
        }
        Ok(page)
    }

    async fn check_paired(&self) -> Result<(), TransportError> {
        let Some(pairing) = &self.node.pairing else { return Ok(()) };
        let text = "the store and the broker are not paired yet";
        pairing.is_paired_now().await.then_some(()).ok_or_else(|| unavailable(text))
    }

    /// Returns the number of rows that it has moved.
    async fn forward_page(
        &self,
        page: &[QueueRow],
        pass: Pass,
        is_first: bool,
    ) -> Result<usize, TransportError> {
        // A group that starts at the end of the stream must fix that point before its events are stored.
        if is_first && self.plan.starts_now() {
            self.node.transport.prepare_groups(&self.plan).await?;
        }
        let mut lanes: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for row in page.iter().filter(|row| pass != Pass::WithoutJobs || !row.queue.starts_with(JOB)) {
            let is_message = [GROUP, JOB, TIMER].iter().any(|kind| row.queue.starts_with(kind));
            let message = is_message.then(|| message_of(row.id, &row.message));
            let partition = message.iter().flatten().next().map(|message| message.partition);
            let lane = (partition, (partition == Some(PARTITION_UNKEYED)).then_some(row.id));
            lanes.entry(lane).or_default().push((row, message));
        }
        let lanes = lanes.into_values().map(|lane| async move {
            let mut moved = Vec::new();
            for (row, message) in lane {
                match async { self.forward(row, message.transpose()?).await }.await {
                    Ok(()) => moved.push(row),
                    Err(error) if self.is_permanent(&error) => {
                        error!(number = row.number, %error, "failed to move a row of `convoke_queue`; it stays there");
                    }
                    Err(error) => return (moved, Err(error)),
                }
            }
            (moved, Ok(()))
        });
        let (moved, ends): (Vec<_>, Vec<_>) = join_all(lanes).await.into_iter().unzip();
        let moved = remove_rows(&*self.store, &self.scope, moved.concat()).await?;
        ends.into_iter().collect::<Result<(), _>>().map(|()| moved.len())
    }

    fn is_permanent(&self, error: &TransportError) -> bool {
        use TransportErrorKind::{NoRoom, Refused, TooLarge};
        matches!(error.kind(), NoRoom | Refused | TooLarge)
            && self.node.transport.health() == TransportHealth::Up
    }

    async fn forward(&self, row: &QueueRow, message: Option<Outgoing>) -> Result<(), TransportError> {
        let (transport, by) = (&self.node.transport, Instant::now() + CALL_MAX);
        let Some(mut message) = message else { return self.forward_letter(row, by).await };
        let stored = if row.queue.starts_with(GROUP) {
            // Only full headers reject it.
            let _ = message.envelope.headers.insert(MOVED_HEADER, &self.node.identity.service);
            transport.publish(message, by)
        } else if let Ok(job) = u128::from_str_radix(&row.tag, 16) {
            transport.enqueue_copy(job, message, time(row.due), by)
        } else {
            transport.enqueue(message, (row.due > 0).then(|| time(row.due)), by)
        };
        stored.await.map(drop)
    }

    async fn forward_letter(&self, row: &QueueRow, by: Instant) -> Result<(), TransportError> {
        let refused = || TransportError::new(TransportErrorKind::Refused, "the broker has no place for it");
        let parking = || self.node.transport.parking().ok_or_else(refused);
        match &*row.queue {
            DEAD => self.node.transport.dead_letter(letter_of(row)?.0, by).await.map(drop),
            HELD => parking()?.hold(&place_of(row), Some(head_of(row)?), by).await,
            PARKED => parking()?
                .park(&place_of(row), letter_of(row)?.0, by)
                .await?
                .then_some(())
                .ok_or_else(refused),
            queue if queue.starts_with(REPLAY) => {
                let ((letter, order), letters) =
                    (letter_of(row)?, self.node.transport.dead_letters().ok_or_else(refused)?);
                let number = self.node.transport.dead_letter(letter, by).await?;
                let repeated =
                    if order.skip { letters.discard(number, by) } else { letters.replay(number, by) };
                // A node may lack the permission, and the dead letter is safe.
                if let Err(error) = repeated.await {
                    warn!(number, %error, "failed to replay or drop a moved dead letter; do that again");
                }
                Ok(())
            }
            _ => Err(refused()),
        }
    }
}
