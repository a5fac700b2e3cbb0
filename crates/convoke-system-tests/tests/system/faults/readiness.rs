//! Whether nodes are ready while they can place orders, and only then.
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::faults::fleet::{Fleet, NODES};

/// How often each node is asked.
const EVERY: Duration = Duration::from_millis(100);
/// How soon a node that can place no order says so, and how soon it is ready after its first one.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(5);
/// A node needs this bucket for its checkpoint, but an order does not. Each stream elects its own leader, after a random
/// timeout of 4 to 9 seconds, so orders can succeed for seconds while the nodes are rightly not ready.
const INBOX: &str = "KV_CONVOKE_INBOX";
const INBOX_EVERY: Duration = Duration::from_millis(500);

/// What the nodes said, and when.
type Samples = Vec<(Instant, [bool; 3])>;

/// Asks all nodes whether they are ready, until it is dropped.
pub(crate) struct Watch {
    samples: Arc<Mutex<Samples>>,
    inbox_led: Arc<Mutex<Vec<Instant>>>,
    _asking: JoinSet<()>,
}

impl Watch {
    pub(crate) fn start(fleet: &Arc<Fleet>) -> Self {
        let samples = Arc::<Mutex<Samples>>::default();
        let (inbox_led, mut asking) = (Arc::<Mutex<Vec<Instant>>>::default(), JoinSet::new());
        let (seen, servers) = (Arc::clone(&inbox_led), Arc::clone(fleet));
        asking.spawn(async move {
            while let (Some(cluster), None) = (servers.cluster(), &servers.store) {
                if cluster.leader_of(INBOX).await.is_some() {
                    seen.lock().unwrap_or_else(PoisonError::into_inner).push(Instant::now());
                }
                sleep(INBOX_EVERY).await;
            }
        });
        let (seen, fleet) = (Arc::clone(&samples), Arc::clone(fleet));
        asking.spawn(async move {
            loop {
                let ready = tokio::join!(fleet.is_ready(0), fleet.is_ready(1), fleet.is_ready(2));
                seen.lock().unwrap_or_else(PoisonError::into_inner).push((Instant::now(), ready.into()));
                sleep(EVERY).await;
            }
        });
        Self { samples, inbox_led, _asking: asking }
    }

    pub(crate) fn samples(&self) -> Samples {
        self.samples.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the times at which the inbox bucket had a leader.
    pub(crate) fn inbox_led(&self) -> Vec<Instant> {
        self.inbox_led.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The longest time in which no node was ready.
pub(crate) fn longest_without(samples: &[(Instant, [bool; 3])]) -> Duration {
    let (mut longest, mut since) = (Duration::ZERO, None);
    for (at, ready) in samples {
        if ready.contains(&true) {
            since = None;
        } else {
            longest = longest.max(*at - *since.get_or_insert(*at) + EVERY);
        }
    }
    longest
}

/// A time in which a node placed no order, though it was asked to all the time.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    node: usize,
    /// From the last order before it to the first one behind it.
    lasted: Duration,
    /// For how long without a break the node said in it that it is ready.
    believed: Duration,
    /// How long after its first order the inbox bucket had a leader.
    elected: Duration,
    /// How long after both it was ready again.
    doubted: Duration,
}

impl Gap {
    /// The gaps that were too long for a node to be ready in them.
    pub(crate) fn all(
        samples: &[(Instant, [bool; 3])],
        placed: &[(usize, Instant)],
        inbox_led: &[Instant],
    ) -> Vec<Self> {
        let of_node = |node: usize| {
            let times: Vec<_> = placed.iter().filter(|(at, _)| *at == node).map(|(_, time)| *time).collect();
            let gaps = times.windows(2).map(|two| (two[0], two[1])).collect::<Vec<_>>();
            gaps.into_iter().filter(|(last, first)| *first - *last > FOLLOWS_WITHIN).map(
                move |(last, first)| {
                    let mut believed = Duration::ZERO;
                    let mut since = None;
                    for (at, ready) in samples.iter().filter(|(at, _)| (last..=first).contains(at)) {
                        // Between two answers that differ nobody knows when it changed.
                        since = if ready[node] { since.or(Some(*at)) } else { None };
                        believed = believed.max(since.map_or(Duration::ZERO, |since| *at - since));
                    }
                    let again = samples.iter().find(|(at, ready)| *at >= first && ready[node]);
                    let able = inbox_led.iter().copied().find(|at| *at >= first).unwrap_or(first);
                    let doubted = again.map_or(Duration::MAX, |(at, _)| at.saturating_duration_since(able));
                    Self { node, lasted: first - last, believed, elected: able - first, doubted }
                },
            )
        };
        (0..NODES.len()).flat_map(of_node).collect()
    }

    pub(crate) fn print(&self) {
        let Self { node, lasted, believed, elected, doubted } = self;
        let id = NODES[*node];
        println!(
            "  {id} placed no order for {lasted:.1?}: ready for {believed:.1?} of it at a time; the inbox had a leader \
             {elected:.1?} after its first, and it was ready {doubted:.1?} after that"
        );
    }

    pub(crate) fn violation(&self) -> Option<String> {
        let follows = self.believed <= FOLLOWS_WITHIN && self.doubted <= FOLLOWS_WITHIN;
        (!follows).then(|| format!("readiness did not follow what requests met: {self:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One sample a second; the nodes that are ready in each.
    fn samples(begun: Instant, ready: &[[bool; 3]]) -> Samples {
        (0..).map(|second| begun + Duration::from_secs(second)).zip(ready.iter().copied()).collect()
    }

    #[test]
    fn a_time_without_a_ready_node_is_found() {
        let (none, one) = ([false; 3], [false, true, false]);
        let begun = Instant::now();
        assert_eq!(longest_without(&samples(begun, &[one, one, one])), Duration::ZERO);
        assert_eq!(
            longest_without(&samples(begun, &[one, none, none, one, none])),
            Duration::from_millis(1100)
        );
    }

    #[test]
    fn a_node_that_says_it_is_ready_and_places_nothing_is_found() {
        let begun = Instant::now();
        let placed: Vec<_> = [0, 20].map(|second| (0, begun + Duration::from_secs(second))).into();
        let seen = |ready_until: usize, ready_from: usize, elected: u64| {
            let ready: Vec<_> = (0..30).map(|n| [n <= ready_until || n >= ready_from; 3]).collect();
            let gaps = Gap::all(&samples(begun, &ready), &placed, &[begun + Duration::from_secs(elected)]);
            assert_eq!(gaps.len(), 1, "{gaps:?}");
            gaps[0].violation()
        };
        assert_eq!(seen(4, 22, 20), None);
        assert_eq!(seen(2, 18, 20), None, "it was ready again just before its order");
        assert!(seen(7, 22, 20).is_some(), "it was ready for 8 s");
        assert!(seen(4, 27, 20).is_some(), "it was not ready for 7 s more");
        assert_eq!(seen(4, 27, 25), None, "its inbox had no leader for 5 s of them");
    }
}
