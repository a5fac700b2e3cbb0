//! Records histories of concurrent operations and checks them for linearizability.
//!
//! A history is *linearizable* if each operation can be assigned a point between its call and its return,
//! such that running the operations in that order on a single replica gives the observed results. An
//! operation with an unknown outcome, such as a timeout, may have taken effect at any time after its call, or
//! never.
//!
//! ```
//! # use convoke_testing as convoke_conformance;
//! use convoke_conformance::history::{Limits, Recorder, Register, RegisterAnswer, RegisterCall, check};
//!
//! let recorder = Recorder::new();
//! let written = recorder.call(1, "a", RegisterCall::Write(7));
//! let read = recorder.call(2, "a", RegisterCall::Read);
//! written.returned(RegisterAnswer::Done);
//! read.returned(RegisterAnswer::Value(Some(7)));
//! recorder.call(2, "a", RegisterCall::Write(8)); // dropped without an answer: its outcome is unknown
//! check(&Register, &recorder.operations(), Limits::default()).assert();
//! ```

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::hash::Hash;
use std::time::Duration;

mod fence;
mod lock;
mod recorder;
mod register;
mod report;
#[cfg(unix)]
mod run_log;
mod search;
mod terms;
mod window;

pub use fence::{Fence, FencedWrite};
pub use lock::{Held, Lock, LockAnswer, LockCall};
pub use recorder::{Pending, Recorder};
pub use register::{Register, RegisterAnswer, RegisterCall};
#[cfg(unix)]
pub use run_log::{LoggedRun, RunHistory, RunLog};
pub use terms::{Overlap, Run, Running, Terms};

/// A sequential specification of the system under test.
pub trait Model {
    /// The state of one key.
    type State: Clone + Eq + Hash + Debug;
    /// The call of a client.
    type Call: Clone + Debug;
    /// The result of a call.
    type Answer: Clone + Debug;

    /// Returns the initial state of a key.
    fn initial(&self) -> Self::State;

    /// Returns the state after this call, or `None` if the call could not have had this result. If there is
    /// no result, it applies the call unconditionally.
    fn step(
        &self,
        state: &Self::State,
        call: &Self::Call,
        answer: Option<&Self::Answer>,
    ) -> Option<Self::State>;
}

/// A call and its result. Times are positions in one total order of all events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation<C, A> {
    /// The calling client. A client may have several calls in flight.
    pub client: u64,
    /// The key. Each key is checked independently.
    pub key: String,
    /// The call.
    pub call: C,
    /// The time at which the call was made.
    pub called: u64,
    /// The return time and the result, or `None` if the outcome is unknown.
    pub returned: Option<(u64, A)>,
}

/// Limits on the search for each key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The maximum number of model steps. Default: 5 million.
    pub steps_max: u64,
    /// The maximum search time. Default: 60 s.
    pub time_max: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self { steps_max: 5_000_000, time_max: Duration::from_secs(60) }
    }
}

impl Limits {
    /// Sets the maximum number of model steps.
    #[must_use]
    pub fn steps(mut self, steps_max: u64) -> Self {
        self.steps_max = steps_max;
        self
    }
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a history that is not linearizable is a finding"]
pub enum Verdict {
    /// An order was found for every key.
    Linearizable,
    /// There is no order for this key.
    Violated(Violation),
    /// The search reached its limits without a result. This is not a pass.
    Undecided {
        /// The key that took too long.
        key: String,
        /// The operations of the key.
        operations: usize,
        /// The steps that were tried.
        steps: u64,
    },
}

/// Operations that contradict each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The key of the operations.
    pub key: String,
    /// The indexes in the history of the shortest sequence of operations that has no valid order.
    pub window: Vec<usize>,
    /// The operations in readable form.
    pub text: String,
}

impl Verdict {
    /// Returns `true` if an order was found.
    #[must_use]
    pub fn is_linearizable(&self) -> bool {
        *self == Self::Linearizable
    }

    /// The contradiction, when there is one.
    #[must_use]
    pub fn violation(&self) -> Option<&Violation> {
        if let Self::Violated(violation) = self { Some(violation) } else { None }
    }

    /// Asserts that the history is linearizable.
    ///
    /// # Panics
    /// Panics with the contradicting operations, or with the search statistics if the check was undecided.
    #[track_caller]
    pub fn assert(self) {
        assert!(self.is_linearizable(), "{self}");
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Linearizable => f.write_str("linearizable"),
            Self::Violated(violation) => f.write_str(&violation.text),
            Self::Undecided { key, operations, steps } => write!(
                f,
                "undecided, and no pass: {steps} steps were not enough for the {operations} operations on {key:?}"
            ),
        }
    }
}

/// Looks for an order that explains all operations, key by key.
///
/// # Panics
/// When an operation returns before it was called.
pub fn check<M: Model>(model: &M, operations: &[Operation<M::Call, M::Answer>], limits: Limits) -> Verdict {
    let mut keys: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (place, operation) in operations.iter().enumerate() {
        let ordered = operation.returned.as_ref().is_none_or(|(returned, _)| *returned > operation.called);
        assert!(ordered, "operation {place} returned before it was called: {operation:?}");
        keys.entry(&operation.key).or_default().push(place);
    }
    let mut undecided = None;
    for (key, mut places) in keys {
        places.sort_by_key(|place| operations[*place].called);
        match check_key(model, operations, &places, limits) {
            Verdict::Linearizable => {}
            Verdict::Undecided { operations, steps, .. } => {
                // Another key may hold a violation, which says more.
                undecided = Some(Verdict::Undecided { key: key.to_owned(), operations, steps });
            }
            violated @ Verdict::Violated(_) => return violated,
        }
    }
    undecided.unwrap_or(Verdict::Linearizable)
}

/// The same for the operations at these places, which are all of one key.
fn check_key<M: Model>(
    model: &M,
    operations: &[Operation<M::Call, M::Answer>],
    places: &[usize],
    limits: Limits,
) -> Verdict {
    let history: Vec<search::SearchEntry<'_, M>> =
        places.iter().map(|place| search::SearchEntry::of(&operations[*place])).collect();
    let mut search = search::OrderSearch::new(model, limits);
    match search.run(&history, [model.initial()]) {
        search::SearchResult::Order => Verdict::Linearizable,
        search::SearchResult::TooLong => {
            Verdict::Undecided { key: String::new(), operations: places.len(), steps: search.steps() }
        }
        search::SearchResult::None => {
            let (from, window) = window::shortest(model, &history, limits);
            let window: Vec<usize> = window.into_iter().map(|entry| places[entry]).collect();
            let shown: Vec<_> = window.iter().map(|place| &operations[*place]).collect();
            let text = report::text(&shown, places.len(), &from);
            Verdict::Violated(Violation { key: shown[0].key.clone(), window, text })
        }
    }
}
