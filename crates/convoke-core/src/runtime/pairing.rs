//! Keeps a node from claiming keys and relaying the outbox unless its store and its broker belong together.
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tracing::{error, info, warn};

use crate::{
    backend::{
        pairing::{ANSWER_WAIT, CHECK_EVERY, Pair, PairingChange, PairingSides, Unpaired},
        store::{StoreError, StoreErrorKind},
    },
    base::{backoff::Backoff, recent_problems::Shown, sync::Mutex},
    message::start_error::Error,
    runtime::problems::{Dependency, NodeProblems, ProblemCode, Subject},
    workflow::WaitTimers,
};

/// How long a starting node waits for the records. If a server is slower, the check continues in the background.
const START_WAIT: Duration = Duration::from_secs(2);
/// The pauses while the store or the broker is unavailable.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// How long health shows that a pairing was replaced, or that a side was emptied.
const SHOWN_FOR: Duration = Duration::from_hours(1);

const NEW_STORE: &str = ". Without the previous store's records, old keys run again, and unpublished messages are lost, but \
    the broker still delivers old events and jobs (see \"Backup and restore\" in the manual)";
const NEW_BROKER: &str = ". Without the previous broker's data, its events, jobs and the timers of waiting workflows are lost. \
    To restart such a workflow, enqueue its command again with the same key and payload";

/// The state of a node's pairing.
pub(crate) struct PairingGuard {
    sides: PairingSides,
    timers: WaitTimers,
    /// True once the node has logged that its store lacks records.
    pub(crate) is_loss_logged: Arc<AtomicBool>,
    standing: watch::Sender<Standing>,
    /// The pair under which the node has been running.
    known: Mutex<Option<Pair>>,
    /// Asks for the records to be compared now.
    wanted: Notify,
    problems: Arc<NodeProblems>,
    /// For each side, the reason why its record is unusable although its server responds.
    unusable: Mutex<[Option<String>; 2]>,
}

enum Standing {
    /// The records were not read yet, and why.
    Unchecked(String),
    /// A side names another partner, whose nodes may be running.
    Contested(String),
    Paired,
    /// The node must stop.
    Rejected(String),
}

impl PairingGuard {
    pub(crate) fn new(sides: PairingSides, timers: WaitTimers, problems: Arc<NodeProblems>) -> Arc<Self> {
        let standing = watch::Sender::new(Standing::Unchecked(unchecked(&"no response yet")));
        Arc::new(Self {
            sides,
            timers,
            is_loss_logged: Arc::default(),
            standing,
            known: Mutex::default(),
            wanted: Notify::new(),
            problems,
            unusable: Mutex::default(),
        })
    }

    /// Starts the task that keeps the pairing, and waits for its verdict unless a server is unavailable.
    pub(crate) async fn start(self: &Arc<Self>) -> Result<JoinSet<()>, Error> {
        let mut standing = self.standing.subscribe();
        let task = JoinSet::from_iter([self.clone().run()]);
        // After either timeout, the task decides later, and the node is not ready until then.
        let _ = timeout(START_WAIT, standing.changed()).await;
        let decided = standing.wait_for(|standing| !matches!(standing, Standing::Contested(_)));
        let _ = timeout(ANSWER_WAIT + 2 * START_WAIT, decided).await;
        self.failure().map_or(Ok(task), |text| Err(Error::start(text)))
    }

    async fn run(self: Arc<Self>) {
        // Each side has a loop of its own, so that the node answers on one while the other hangs.
        let checks = join_all((0..self.sides.count()).map(|side| self.keep_checking(side)));
        tokio::select! {
            biased;
            () = self.keep_settling() => {}
            _ = checks => {}
        }
    }

    async fn keep_checking(&self, side: usize) {
        loop {
            sleep(CHECK_EVERY).await;
            let Some(pair) = *self.known.lock() else { continue };
            let checked = self.sides.check(side, pair).await;
            if matches!(checked, Ok(false)) {
                self.wanted.notify_one();
            }
            let lasts = |error: &StoreError| {
                matches!(error.kind(), StoreErrorKind::Refused | StoreErrorKind::NewerFormat)
            };
            self.unusable.lock()[side] = checked.err().filter(lasts).map(|error| unchecked(&error));
        }
    }

    /// Ends when the pairing is rejected.
    async fn keep_settling(&self) {
        let mut backoff = RETRY_BACKOFF;
        let contested = |conflict: String| {
            info!(conflict, "found another pairing of store and broker; waiting for its nodes to answer");
            self.standing.send_replace(Standing::Contested(conflict));
        };
        loop {
            let known = *self.known.lock();
            match self.sides.settle(known, &contested).await {
                Ok((pair, replaced)) => {
                    if let Some(change) = replaced {
                        let problem =
                            format!("took over from another pairing: {}", self.explain(change).await);
                        warn!(problem, "the service has another store or broker than before");
                        self.report(problem);
                    } else if let Some(change) = known.and_then(|known| pair.emptied_since(known)) {
                        let problem = self.explain(change).await;
                        error!(problem, "a server has lost the service's data");
                        self.report(problem);
                    }
                    *self.known.lock() = Some(pair);
                    self.standing.send_replace(Standing::Paired);
                    backoff.reset();
                    self.wanted.notified().await;
                }
                Err(Unpaired::Failed(error)) => {
                    self.standing.send_modify(|standing| {
                        if let Standing::Unchecked(problem) = standing {
                            *problem = unchecked(&error);
                        }
                    });
                    let _ = timeout(backoff.next_pause(), self.wanted.notified()).await; // either ends the pause
                }
                Err(Unpaired::Rejected(change)) => {
                    let problem = self.explain(change).await;
                    error!(problem, "the store and the broker do not belong together; the node must stop");
                    self.standing.send_replace(Standing::Rejected(problem));
                    return;
                }
            }
        }
    }

    /// Adds the consequences to the description of a change.
    async fn explain(
        &self,
        PairingChange { mut text, has_new_store, has_new_broker }: PairingChange,
    ) -> String {
        if has_new_store {
            self.is_loss_logged.store(true, Ordering::Relaxed);
            text += NEW_STORE;
            match self.timers.count().await {
                (0, true) => {}
                (count, is_all) => {
                    let at_least = if is_all { "" } else { "at least " };
                    text = format!(
                        "{text}. Waiting workflows that are stranded, and become dead letters at their timeouts: {at_least}{count}"
                    );
                }
            }
        }
        if has_new_broker { text + NEW_BROKER } else { text }
    }

    fn report(&self, problem: String) {
        self.problems.report(Subject::Pairing, (ProblemCode::PairingChanged, problem), Shown::For(SHOWN_FOR));
    }

    pub(crate) fn is_paired(&self) -> bool {
        matches!(*self.standing.borrow(), Standing::Paired)
    }

    pub(crate) fn is_unchecked(&self) -> bool {
        matches!(*self.standing.borrow(), Standing::Unchecked(_))
    }

    /// Like [`is_paired`](Self::is_paired), but reads the store, because the node may have been paused since its last check.
    pub(crate) async fn is_paired_now(&self) -> bool {
        let Some(pair) = *self.known.lock() else { return false };
        self.sides.owns_store(pair).await
    }

    /// Fails unless the sides are paired. If that is not known yet, it waits for one more check.
    pub(crate) async fn admit(&self) -> Result<(), StoreError> {
        let mut standing = self.standing.subscribe();
        if self.is_unchecked() {
            self.wanted.notify_one();
            let _ = standing.changed().await; // the sender lives in self
        }
        self.problem().map_or(Ok(()), |problem| Err(StoreError::unavailable(problem)))
    }

    /// The problem that must stop the node.
    pub(crate) fn failure(&self) -> Option<String> {
        let Standing::Rejected(problem) = &*self.standing.borrow() else { return None };
        Some(problem.clone())
    }

    fn problem(&self) -> Option<String> {
        match &*self.standing.borrow() {
            Standing::Paired => None,
            Standing::Unchecked(problem) | Standing::Contested(problem) | Standing::Rejected(problem) => {
                Some(problem.clone())
            }
        }
    }

    /// The current problem, for health. `is_explained`: health already lists a problem of the store or the broker.
    pub(crate) fn dependency(&self, needs_stores: bool, is_explained: bool) -> Option<Dependency> {
        let is_unchecked = self.is_unchecked();
        if let Some(problem) = self.problem().filter(|_| !(is_unchecked && is_explained)) {
            let code =
                self.failure().map_or(ProblemCode::PairingUnconfirmed, |_| ProblemCode::PairingRejected);
            return Some(Subject::Pairing.problem(code, problem).needed_if(needs_stores || !is_unchecked));
        }
        let unusable = self.unusable.lock().iter().flatten().next().filter(|_| !is_explained)?.clone();
        Some(Subject::Pairing.problem(ProblemCode::PairingUnconfirmed, unusable))
    }
}

fn unchecked(cause: &dyn fmt::Display) -> String {
    format!("failed to check that the store belongs to this broker: {cause}")
}
