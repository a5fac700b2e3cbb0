use std::{
    borrow::Cow,
    fmt,
    future::pending,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
};

use convoke_core::{
    Stores,
    backend::{sync::Mutex, transport::Transport},
};
use tokio::{sync::watch, time::Instant};

use super::{CrashPoint, Effect, Ledger, OutsideStores, OutsideTransport, Side, Turns, Watched};
use crate::faults::{FaultPlan, LossError};

/// One run of a node, from start to crash or shutdown. It intercepts the node's external calls, and can crash
/// the node at one of them.
pub struct Life {
    last: Option<CrashPoint>,
    faults: Option<Arc<FaultPlan>>,
    /// True if the faults may end it.
    mortal: bool,
    turns: Option<(Arc<Turns>, usize)>,
    calls: Mutex<Vec<Cow<'static, str>>>,
    handled: AtomicBool,
    lost_a_call: AtomicBool,
    ended: watch::Sender<bool>,
    ledger: Arc<Ledger>,
    /// What the broker sees the end of.
    links: Mutex<Vec<Arc<dyn Transport>>>,
}

impl Life {
    /// Creates a life without a crash.
    #[must_use]
    pub fn new(ledger: Arc<Ledger>) -> Self {
        Self {
            last: None,
            faults: None,
            mortal: false,
            turns: None,
            calls: Mutex::default(),
            handled: AtomicBool::new(false),
            lost_a_call: AtomicBool::new(false),
            ended: watch::Sender::new(false),
            ledger,
            links: Mutex::default(),
        }
    }

    /// Sets the crash point.
    #[must_use]
    pub fn until(mut self, last: Option<CrashPoint>) -> Self {
        self.last = last;
        self
    }

    /// The same, with faults, which may end it when it is `mortal`.
    pub(crate) fn faults(mut self, faults: Arc<FaultPlan>, mortal: bool) -> Self {
        (self.faults, self.mortal) = (Some(faults), mortal);
        self
    }

    /// Makes each external call wait for this party's turn.
    #[must_use]
    pub fn in_turns(mut self, turns: Arc<Turns>, party: usize) -> Self {
        self.turns = Some((turns, party));
        self
    }

    /// Wraps a transport for this life. The transport is abandoned when the life ends.
    #[must_use]
    pub fn transport(self: &Arc<Self>, inner: impl Transport) -> OutsideTransport {
        let inner: Arc<dyn Transport> = Arc::new(inner);
        lock(&self.links).push(inner.clone());
        OutsideTransport::new(inner, self.clone())
    }

    /// Wraps stores for this life.
    #[must_use]
    pub fn stores(self: &Arc<Self>, inner: &Stores) -> Stores {
        let outside = Arc::new(OutsideStores::new(inner.clone(), self.clone()));
        let outbox = inner.outbox.is_some().then(|| outside.clone() as _);
        let awaited = Stores { inbox: inner.awaited.clone(), ..inner.clone() };
        let awaited = Arc::new(OutsideStores::new(awaited, self.clone()));
        Stores { idempotency: outside.clone(), inbox: outside, awaited, outbox }
    }

    /// Returns a behaviour that makes handlers' awaits and [`step`](super::step)s count as crash points. Add
    /// it as the app's last behaviour.
    #[must_use]
    pub fn watch(self: &Arc<Self>) -> Watched {
        Watched(self.clone())
    }

    /// Makes an external call. After the crash, no call starts or returns.
    pub async fn call<T>(&self, name: impl Into<Cow<'static, str>>, call: impl Future<Output = T>) -> T {
        if self.has_ended() {
            return pending().await;
        }
        let name = name.into();
        let last = self.begin(name.clone());
        if let Some((turns, party)) = &self.turns {
            turns.pass(*party, name).await;
        }
        if last == Some(Side::Before) {
            return self.end().await;
        }
        let answer = call.await;
        if last == Some(Side::After) && !self.has_ended() {
            return self.end().await;
        }
        if self.has_ended() { pending().await } else { answer }
    }

    /// A call that can fail, with what the faults make of it.
    pub(super) async fn try_call<T, E: LossError>(
        &self,
        name: impl Into<Cow<'static, str>>,
        by: Option<Instant>,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let name = name.into();
        let Some(plan) = &self.faults else { return self.call(name, call).await };
        let _in_transit = plan.enter();
        let fate = plan.fate(&name);
        self.lost_a_call.fetch_or(fate.is_loss(), Ordering::Relaxed);
        self.call(name, fate.befall(by, call)).await
    }

    /// Crashes the node if an injected fault may explain why it failed to start, so that it is started again.
    pub(crate) async fn end_if_a_call_was_lost(&self) {
        if self.lost_a_call.load(Ordering::Relaxed) {
            self.end().await
        }
    }

    /// Adds a line to the ledger.
    pub fn note(&self, line: impl Into<String>) {
        self.ledger.note(line);
    }

    /// Waits until the node has crashed.
    pub async fn ended(&self) {
        let _ = self.ended.subscribe().wait_for(|ended| *ended).await; // the sender lives in self
    }

    /// Returns `true` if the node has crashed.
    pub fn has_ended(&self) -> bool {
        *self.ended.borrow()
    }

    /// Lists this life's calls in order, each as an operation followed by its target.
    pub fn calls(&self) -> Vec<String> {
        lock(&self.calls).iter().map(|call| call.to_string()).collect()
    }

    pub(super) fn add(&self, effect: Effect) {
        self.ledger.add(effect);
    }

    /// A handler runs.
    pub(super) fn handles(&self) {
        self.handled.store(true, Ordering::Relaxed);
    }

    /// Returns `true` if a watched handler ran.
    pub fn has_handled(&self) -> bool {
        self.handled.load(Ordering::Relaxed)
    }

    /// A handler waits: the node may die while it does.
    pub(super) fn waits(&self, name: &str) {
        if !self.has_ended() && self.begin(name.to_owned().into()).is_some() {
            self.die();
        }
    }

    /// The faults of this life.
    pub(super) fn plan(&self) -> Option<&Arc<FaultPlan>> {
        self.faults.as_ref()
    }

    /// A call begins now. Tells on which side of it the node dies, when it does.
    fn begin(&self, name: Cow<'static, str>) -> Option<Side> {
        let drawn = self.faults.as_ref().filter(|_| self.mortal).and_then(|plan| plan.crashes(&name));
        let mut calls = lock(&self.calls);
        calls.push(name);
        let last = self.last.filter(|last| last.call == calls.len());
        last.map(|last| last.side).or(drawn)
    }

    async fn end<T>(&self) -> T {
        self.die();
        pending().await
    }

    /// The broker sees the connections end, however the node goes.
    fn die(&self) {
        self.ledger.died();
        self.ended.send_replace(true);
        lock(&self.links).iter().for_each(|link| link.abandon());
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl fmt::Debug for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Life")
            .field("last", &self.last)
            .field("calls", &self.calls())
            .field("ended", &self.has_ended())
            .finish_non_exhaustive()
    }
}
