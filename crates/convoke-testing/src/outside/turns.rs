use std::{
    borrow::Cow,
    collections::{HashMap, VecDeque},
    sync::{Arc, MutexGuard},
    time::Duration,
};

use convoke_core::backend::sync::Mutex;
use tokio::{sync::oneshot, time::sleep};

/// The time for which [`Turns::rest`] waits: paused time passes when nothing else is left to do.
const INSTANT: Duration = Duration::from_millis(1);

/// Interleaves concurrent parties step by step, in an order that the test chooses. Use it with paused time.
///
/// A party is identified by a number. It marks its steps with [`pass`](Self::pass). Alternatively,
/// [`Life::in_turns`](super::Life::in_turns) makes each call of a [`Life`](super::Life) a step.
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() {
/// use convoke_testing::outside::Turns;
///
/// let turns = Turns::held();
/// for party in [1, 2] {
///     let turns = turns.clone();
///     tokio::spawn(async move {
///         turns.pass(party, "first").await;
///         turns.pass(party, "second").await;
///     });
/// }
/// for party in [2, 1, 1] {
///     turns.rest().await; // until everybody waits
///     assert!(turns.next(party));
/// }
/// turns.release();
/// turns.rest().await;
/// assert_eq!(turns.taken(), [(2, "first"), (1, "first"), (1, "second"), (2, "second")].map(|(n, s)| (n, s.into())));
/// # }
/// ```
#[derive(Debug)]
pub struct Turns {
    state: Mutex<TurnsState>,
}

#[derive(Debug, Default)]
struct TurnsState {
    held: bool,
    waiting: HashMap<usize, VecDeque<(Step, oneshot::Sender<()>)>>,
    taken: Vec<(usize, Step)>,
}

/// The description of a step.
type Step = Cow<'static, str>;

impl Turns {
    /// Creates a scheduler in which every step waits for its turn.
    pub fn held() -> Arc<Self> {
        let turns = Self::free();
        turns.hold();
        turns
    }

    /// Creates a scheduler in which steps do not wait yet.
    pub fn free() -> Arc<Self> {
        Arc::new(Self { state: Mutex::default() })
    }

    /// Makes every later step wait for its turn.
    pub fn hold(&self) {
        self.state().held = true;
    }

    /// Lets all steps run without waiting.
    pub fn release(&self) {
        let mut state = self.state();
        state.held = false;
        let waiting = std::mem::take(&mut state.waiting);
        let mut parties: Vec<_> = waiting.into_iter().collect();
        parties.sort_by_key(|(party, _)| *party);
        for (party, steps) in parties {
            steps.into_iter().for_each(|step| take(&mut state, party, step));
        }
    }

    /// Waits for this party's turn, and records a step.
    pub async fn pass(&self, party: usize, step: impl Into<Step>) {
        let turn = {
            let mut state = self.state();
            if !state.held {
                state.taken.push((party, step.into()));
                return;
            }
            let (go, turn) = oneshot::channel();
            state.waiting.entry(party).or_default().push_back((step.into(), go));
            turn
        };
        let _ = turn.await; // gone is released
    }

    /// Lets a party take its next step. Returns `false` if the party is not waiting for a turn.
    pub fn next(&self, party: usize) -> bool {
        let mut state = self.state();
        while let Some(step) = state.waiting.get_mut(&party).and_then(VecDeque::pop_front) {
            if !step.1.is_closed() {
                take(&mut state, party, step);
                return true;
            }
        }
        false
    }

    /// Waits until every task is waiting for its turn or for a timer.
    pub async fn rest(&self) {
        sleep(INSTANT).await;
    }

    /// The steps that were taken, in order.
    pub fn taken(&self) -> Vec<(usize, Step)> {
        self.state().taken.clone()
    }

    fn state(&self) -> MutexGuard<'_, TurnsState> {
        self.state.lock()
    }
}

fn take(state: &mut TurnsState, party: usize, (step, go): (Step, oneshot::Sender<()>)) {
    if go.send(()).is_ok() {
        state.taken.push((party, step));
    }
}
