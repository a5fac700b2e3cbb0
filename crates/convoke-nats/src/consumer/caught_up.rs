use std::time::Duration;

use convoke_core::backend::transport::CatchUpRounds;
use tokio::time::Instant;

/// Notices when everything that was stored at the start has been handled, and for a view also what was published meanwhile.
///
/// Events that are delivered again because another run of the node left them are not waited for.
#[derive(Debug, Default)]
pub(super) struct CaughtUp {
    stage: Stage,
    rounds: CatchUpRounds,
    round_began: Option<Instant>,
    /// The last event that was handed over.
    newest: u64,
}

#[derive(Debug, Default)]
enum Stage {
    /// The end of the stream has to be looked up.
    #[default]
    Unknown,
    /// Events up to this one were stored.
    Until(u64),
    /// The last of them was handed over; those up to this one may be in flight.
    Settling(u64),
    /// Told.
    Done,
}

impl CaughtUp {
    /// Starts a round, if none is running. `waiting` events are to come, and `last` is the end of the stream.
    pub(super) fn aim(&mut self, waiting: u64, last: u64) {
        if self.needs_aim() {
            self.stage = if waiting == 0 { Stage::Settling(self.newest) } else { Stage::Until(last) };
            self.round_began = Some(Instant::now());
        }
    }
    pub(super) fn needs_aim(&self) -> bool {
        matches!(self.stage, Stage::Unknown)
    }
    /// An event was handed over; so many wait behind it.
    pub(super) fn handed_over(&mut self, sequence: u64, waiting: u64) {
        self.newest = sequence;
        if let Stage::Until(last) = self.stage
            && (waiting == 0 || sequence >= last)
        {
            self.stage = Stage::Settling(sequence);
        }
    }
    /// The server has nothing more for us.
    pub(super) fn nothing_waits(&mut self) {
        if let Stage::Until(last) = self.stage {
            self.stage = Stage::Settling(last);
        }
    }
    /// Returns `true` once, when it is time to tell. `oldest` is the first event in flight.
    pub(super) fn tell(&mut self, oldest: Option<u64>, is_view: bool) -> bool {
        if !matches!(self.stage, Stage::Settling(last) if oldest.is_none_or(|oldest| oldest > last)) {
            return false;
        }
        let took = self.round_began.map_or(Duration::ZERO, |began| began.elapsed());
        let is_done = !is_view || self.rounds.is_last(took);
        self.stage = if is_done { Stage::Done } else { Stage::Unknown };
        is_done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_tells_once_when_all_that_was_stored_has_settled() {
        let mut caught_up = CaughtUp::default();
        assert!(!caught_up.tell(None, true));
        caught_up.aim(3, 30);
        caught_up.handed_over(10, 2);
        caught_up.handed_over(20, 1);
        assert!(!caught_up.tell(None, true), "one is to come");
        caught_up.handed_over(30, 0);
        assert!(!caught_up.tell(Some(20), true), "two are in flight");
        assert!(caught_up.tell(Some(31), true));
        assert!(!caught_up.tell(None, true), "told already");
    }

    #[tokio::test(start_paused = true)]
    async fn an_empty_stream_and_one_whose_end_was_deleted_are_caught_up() {
        let mut caught_up = CaughtUp::default();
        caught_up.aim(0, 7);
        assert!(caught_up.tell(None, true));
        let mut caught_up = CaughtUp::default();
        caught_up.aim(2, 9);
        caught_up.nothing_waits();
        assert!(caught_up.tell(None, true));
    }
}
