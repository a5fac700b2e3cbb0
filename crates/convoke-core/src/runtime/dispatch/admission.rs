use std::{
    pin::pin,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
};

use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

use crate::{
    base::sharded::{COPIES, ShardedCopies},
    message::error::DeliveryError,
};

/// The admission of requests to one handler: so many runs, so many that wait for one, and nothing beyond.
///
/// Plain counters, because a semaphore's queue costs more than a short handler; the queue is there for those that
/// have to wait. Threads count apart, each within its share of the limits, so that none waits for a cache line that another one
/// writes; who finds its own share taken looks into those of the others.
pub(crate) struct AdmissionGate {
    shares: ShardedCopies<Share>,
    /// The number of those who wait for a run, and for the last request to leave.
    waiting: AtomicUsize,
    freed: Notify,
    empty: Notify,
}

/// The part of the limits that one thread takes first.
struct Share {
    runs_max: u64,
    admitted_max: u64,
    /// Requests that were let in, and runs: [`ADMITTED`] and [`RUNNING`] are one of each. Both share a word, so that a call which finds
    /// a free run is counted in at once.
    inside: AtomicU64,
}

/// The unit of requests that were let in, in the lower half of the word.
const ADMITTED: u64 = 1;
/// The unit of runs, in the upper half of the word.
const RUNNING: u64 = 1 << 32;
/// The most that one half counts up to.
const COUNT_MAX: usize = (u32::MAX >> 1) as usize;

fn admitted(inside: u64) -> u64 {
    inside & (RUNNING - 1)
}

fn running(inside: u64) -> u64 {
    inside >> 32
}

impl Share {
    /// The one at this place, of limits that are divided evenly.
    fn of(runs_max: usize, admitted_max: usize, place: usize) -> Self {
        let share = |max: usize| (max / COPIES + usize::from(place < max % COPIES)) as u64;
        Self { runs_max: share(runs_max), admitted_max: share(admitted_max), inside: AtomicU64::new(0) }
    }

    /// Whether so much may be added. Only the half that it adds to is looked at: what another one has counted too much in the
    /// other half is taken back without waking anybody.
    fn has_room(&self, inside: u64, counted: u64) -> bool {
        (admitted(counted) == 0 || admitted(inside) < self.admitted_max)
            && (running(counted) == 0 || running(inside) < self.runs_max)
    }
}

/// A request that was let in, its run, or both. Its drop counts it out.
pub(crate) struct Permit<'a> {
    gate: &'a AdmissionGate,
    share: &'a Share,
    counted: u64,
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let left = self.share.inside.fetch_sub(self.counted, Ordering::SeqCst) - self.counted;
        // Who waits counts itself before it looks: either it sees that we left, or we see it.
        if self.gate.waiting.load(Ordering::SeqCst) > 0 {
            if self.counted >= RUNNING {
                self.gate.freed.notify_one();
            }
            if admitted(left) == 0 {
                self.gate.empty.notify_waiters();
            }
        }
    }
}

/// Somebody who waits for a run, or for the last request to leave; its drop is its end.
struct Waiter<'a>(&'a AtomicUsize);

impl<'a> Waiter<'a> {
    fn on(gate: &'a AdmissionGate) -> Self {
        gate.waiting.fetch_add(1, Ordering::SeqCst);
        Self(&gate.waiting)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl AdmissionGate {
    pub(crate) fn new(concurrency: usize, queue_max: usize) -> Self {
        let runs_max = concurrency.clamp(1, COUNT_MAX);
        let admitted_max = runs_max.saturating_add(queue_max).min(COUNT_MAX);
        Self {
            shares: ShardedCopies::from_fn(|place| Share::of(runs_max, admitted_max, place)),
            waiting: AtomicUsize::new(0),
            freed: Notify::new(),
            empty: Notify::new(),
        }
    }

    /// Lets a request in and begins its run, when one is free.
    pub(crate) fn try_enter(&self) -> Option<Permit<'_>> {
        self.count_in(ADMITTED + RUNNING)
    }

    /// Lets a request in, or answers `Overloaded` at once.
    pub(crate) fn admit(&self) -> Result<Permit<'_>, DeliveryError> {
        self.count_in(ADMITTED).ok_or(DeliveryError::Overloaded)
    }

    /// A run, when one is free.
    pub(crate) fn try_run(&self) -> Option<Permit<'_>> {
        self.count_in(RUNNING)
    }

    fn count_in(&self, counted: u64) -> Option<Permit<'_>> {
        let own = self.count_in_share(self.shares.here(), counted);
        own.or_else(|| self.shares.all().find_map(|share| self.count_in_share(share, counted)))
    }

    /// Adds without a loop, which several cores would go through again and again. What came one too many is taken
    /// back; who was sent away meanwhile and waits is woken by that.
    fn count_in_share<'a>(&'a self, share: &'a Share, counted: u64) -> Option<Permit<'a>> {
        if !share.has_room(share.inside.load(Ordering::SeqCst), counted) {
            return None; // as a rule nothing is taken back: its end would wake a waiter for nothing
        }
        let before = share.inside.fetch_add(counted, Ordering::SeqCst);
        let entry = Permit { gate: self, share, counted };
        share.has_room(before, counted).then_some(entry)
    }

    /// Waits for a run. Nothing ran when the deadline comes first.
    pub(crate) async fn acquire_run(&self, deadline: Instant) -> Result<Permit<'_>, DeliveryError> {
        timeout_at(deadline, self.next_run()).await.map_err(|_| DeliveryError::Overloaded)
    }

    /// Waits for a run, without a deadline.
    pub(crate) async fn next_run(&self) -> Permit<'_> {
        let _waiting = Waiter::on(self);
        loop {
            let mut freed = pin!(self.freed.notified());
            freed.as_mut().enable(); // before the look, so that no end is missed
            if let Some(run) = self.try_run() {
                return run;
            }
            freed.await;
        }
    }

    /// The number of further requests that would be let in.
    pub(crate) fn room(&self) -> u64 {
        self.shares.all().map(|share| share.admitted_max).sum::<u64>().saturating_sub(self.counts().0)
    }

    /// Runs that are under way.
    pub(crate) fn running(&self) -> u64 {
        self.counts().1
    }

    /// Requests that were let in and wait for a run.
    pub(crate) fn queued(&self) -> u64 {
        let (admitted, running) = self.counts();
        admitted.saturating_sub(running)
    }

    /// Requests that were let in, and runs.
    fn counts(&self) -> (u64, u64) {
        let inside = self.shares.all().map(|share| share.inside.load(Ordering::SeqCst));
        inside.fold((0, 0), |(all, runs), inside| (all + admitted(inside), runs + running(inside)))
    }

    /// Returns when nothing is inside.
    pub(crate) async fn empty(&self) {
        let _waiting = Waiter::on(self);
        loop {
            let mut empty = pin!(self.empty.notified());
            empty.as_mut().enable(); // before the look, so that no end is missed
            if self.counts().0 == 0 {
                return;
            }
            empty.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_is_beyond_the_queue_is_refused_at_once() {
        let gate = AdmissionGate::new(1, 1);
        let first = gate.admit().expect("a run is free");
        let _running = gate.acquire_run(Instant::now()).await.expect("the first");
        let second = gate.admit().expect("the queue is free");
        assert!(matches!(gate.admit(), Err(DeliveryError::Overloaded)));
        assert!(
            matches!(gate.acquire_run(Instant::now()).await, Err(DeliveryError::Overloaded)),
            "its deadline came"
        );
        drop(second);
        assert!(gate.try_enter().is_none(), "its run is taken");
        assert_eq!(gate.counts(), (1, 1));
        drop(first);
        assert_eq!(gate.counts(), (0, 1));
    }

    #[test]
    fn a_request_too_many_keeps_nobody_from_a_free_run() {
        let gate = AdmissionGate::new(16, 0); // one for each thread
        let admitted: Vec<_> = (0..16).map(|_| gate.admit().expect("there is room")).collect();
        let surplus: Vec<_> =
            gate.shares.all().map(|share| share.inside.fetch_add(ADMITTED, Ordering::SeqCst)).collect();
        let runs: Vec<_> = (0..16).map_while(|_| gate.try_run()).collect();
        assert_eq!((admitted.len(), surplus.len(), runs.len()), (16, COPIES, 16));
    }

    #[test]
    fn one_thread_may_take_all_shares() {
        let gate = AdmissionGate::new(40, 0);
        let entered: Vec<_> = (0..50).map_while(|_| gate.try_enter()).collect();
        assert_eq!(entered.len(), 40);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn so_many_run_at_once_and_every_waiter_gets_its_turn() {
        let gate = Arc::new(AdmissionGate::new(3, usize::MAX));
        let most = Arc::new(AtomicUsize::new(0));
        let inside = Arc::new(AtomicUsize::new(0));
        let tasks = (0..500).map(|_| {
            let (gate, most, inside) = (gate.clone(), most.clone(), inside.clone());
            tokio::spawn(async move {
                let _run =
                    gate.acquire_run(Instant::now() + Duration::from_secs(30)).await.expect("its turn comes");
                most.fetch_max(inside.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                tokio::task::yield_now().await;
                inside.fetch_sub(1, Ordering::SeqCst);
            })
        });
        for task in tasks.collect::<Vec<_>>() {
            task.await.expect("no panic");
        }
        assert_eq!(gate.counts(), (0, 0));
        assert!((1..=3).contains(&most.load(Ordering::SeqCst)));
    }
}
