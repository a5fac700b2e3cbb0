//! Decides when a view or a projection that replays its stream is close enough to the end.
use std::time::Duration;

use tracing::warn;

/// Counts the rounds of a replay. Each round handles the events that were stored when it began.
///
/// The default has the rules for views.
#[derive(Debug)]
pub struct CatchUpRounds {
    /// A round this short ends the replay. The read model then lacks only what was published during that round.
    short_round: Duration,
    /// If set, the replay also ends after this many rounds that were no shorter than an earlier one.
    stalled_max: Option<u32>,
    shortest: Option<Duration>,
    stalled: u32,
}

impl Default for CatchUpRounds {
    /// Views that cannot keep up end their replay with a warning. Every node replays them at each start, so waiting could
    /// leave the service without a ready node.
    fn default() -> Self {
        Self { short_round: Duration::from_millis(250), stalled_max: Some(5), shortest: None, stalled: 0 }
    }
}

impl CatchUpRounds {
    /// A projection that cannot keep up never counts as caught up, and the nodes that read it stay unready. The result is
    /// stored for all nodes and is never revoked. It would let a rolling deployment replace a current version with a stale one.
    pub(crate) fn for_projection() -> Self {
        Self { short_round: Duration::from_millis(500), stalled_max: None, ..Self::default() }
    }

    /// Notes how long a round took. Returns `true` if it is time to call [`Consume::caught_up`](super::Consume::caught_up).
    pub fn is_last(&mut self, took: Duration) -> bool {
        match self.shortest {
            _ if took <= self.short_round => return true,
            Some(shortest) if shortest <= took => self.stalled = self.stalled.saturating_add(1),
            _ => self.shortest = Some(took),
        }
        let is_stalled = self.stalled_max.is_some_and(|max| self.stalled >= max);
        if is_stalled {
            warn!(lag = ?took, "views cannot keep up with their events; answering queries from stale views");
        }
        is_stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_ends_with_a_short_round_or_when_it_gains_no_ground() {
        let last_of = |millis: &[u64]| {
            let mut rounds = CatchUpRounds::default();
            millis.iter().position(|took| rounds.is_last(Duration::from_millis(*took)))
        };
        assert_eq!(last_of(&[5000, 2500, 2600, 1200, 600, 200]), Some(5));
        assert_eq!(last_of(&[900; 20]), Some(5));
        assert_eq!(last_of(&[9000, 8000, 7000, 6000, 5000, 4000, 3000]), None);
    }

    #[test]
    fn a_projection_catches_up_only_with_a_short_round() {
        let mut rounds = CatchUpRounds::for_projection();
        assert!((0..20).all(|_| !rounds.is_last(Duration::from_millis(501))));
        assert!(rounds.is_last(Duration::from_millis(500)));
    }
}
