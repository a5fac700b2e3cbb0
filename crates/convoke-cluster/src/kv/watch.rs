mod start;

use std::{collections::VecDeque, fmt};

use bytes::Bytes;
use futures_util::{Stream, stream};
pub use start::StartWatch;

use super::{
    Change, Machine,
    machine::{MissedChanges, RemainingKeys},
};
use crate::engine::runtime::watch;
use crate::state::Shared;

/// Changes that are read at once. What a watch holds is never more.
const BATCH_MAX: usize = 256;

/// A subscription to changes of the keys with a prefix, in log order.
///
/// The node retains its latest changes for all watchers, up to [`CHANGES_MAX`](super::CHANGES_MAX). A watcher
/// that falls further behind receives [`Lagged`], and continues from the oldest retained change.
pub struct Watch {
    state: Shared,
    applied: watch::Receiver<u64>,
    prefix: Bytes,
    /// The keys that were there at the beginning and were not told yet.
    remaining: Option<RemainingKeys>,
    buffer: VecDeque<Change>,
    place: u64,
    /// Everything up to here in the log is in the buffer, or was told.
    seen: u64,
    lagged: Option<Lagged>,
}

/// The error returned when a watcher fell behind and missed changes.
///
/// To get the current state, start a new watch with [`StartWatch::with_state`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lagged {
    /// All changes up to this log index were delivered.
    pub after: u64,
    /// All changes after this log index will be delivered. Some changes between the two indexes were missed.
    pub until: u64,
}

impl Watch {
    /// Waits for the next change, or returns `None` if the node has stopped. This method is cancel safe.
    ///
    /// # Errors
    /// Returns [`Lagged`] once each time the watcher falls behind. You can then continue.
    pub async fn next(&mut self) -> Option<Result<Change, Lagged>> {
        loop {
            if let Some(change) = self.remaining.as_mut().and_then(Iterator::next) {
                return Some(Ok(change));
            }
            self.remaining = None;
            if let Some(lagged) = self.lagged.take() {
                return Some(Err(lagged));
            }
            if let Some(change) = self.buffer.pop_front() {
                return Some(Ok(change));
            }
            // Before the look: what is applied after it wakes us again.
            self.applied.mark_unchanged();
            if !self.pull()? && self.applied.changed().await.is_err() {
                return None;
            }
        }
    }

    /// Converts the watch into a stream.
    pub fn stream(self) -> impl Stream<Item = Result<Change, Lagged>> + Send + Unpin {
        Box::pin(stream::unfold(self, async |mut watch| watch.next().await.map(|item| (item, watch))))
    }

    /// Takes in what there is to tell now, and returns whether there is something. `None` when the state is broken.
    fn pull(&mut self) -> Option<bool> {
        let system = self.state.read().ok()?;
        let machine: &Machine = system.machine();
        match machine.changes().since(self.place, &self.prefix, BATCH_MAX) {
            Ok((changes, next)) => {
                self.place = next;
                self.seen = match changes.last() {
                    Some(last) if next < machine.changes().end() => last.index(),
                    _ => machine.index(),
                };
                self.buffer = changes.into();
                Some(!self.buffer.is_empty())
            }
            Err(MissedChanges { until, place }) => {
                self.lagged = Some(Lagged { after: self.seen, until });
                (self.place, self.seen) = (place, until);
                Some(true)
            }
        }
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch")
            .field("prefix", &self.prefix)
            .field("seen", &self.seen)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for Lagged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the watch lagged: changes between {} and {} of the log are missing",
            self.after, self.until
        )
    }
}

impl std::error::Error for Lagged {}
