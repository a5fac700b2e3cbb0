//! A node that meets faults, and lives again when it dies of one.
use std::{sync::Arc, thread, time::Duration};

use convoke_core::{App, Mediator, in_process::InProcess};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{sleep, timeout},
};

use super::{TestApp, setup::Make, stores::TestStores};
use crate::{
    Faults,
    faults::{FaultPlan, SEED_VARIABLE},
    outside::{Ledger, Life},
};

/// The node a test's own calls go out from.
const CALLER: &str = "caller";
/// The time for which a dead node takes to come back.
const RESTART_PAUSE: Duration = Duration::from_millis(20);
/// The longest time that it may take until the node runs, its deaths included.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The attempts of a call on the node under faults.
const CALLS_MAX: usize = 100;
/// The pause between looks at what is in transit.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// The node under faults, kept alive by a task.
pub(super) struct FaultyNode {
    plan: Arc<FaultPlan>,
    ledger: Arc<Ledger>,
    state: watch::Receiver<FaultyState>,
    /// The mediator of the node's latest life.
    mediator: watch::Receiver<Option<Mediator>>,
    stop: watch::Sender<bool>,
    living: JoinHandle<()>,
}

/// The state of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
enum FaultyState {
    /// Dead, or not yet there.
    Away,
    /// In this life, counted from 1.
    Running(usize),
    Stopped,
    /// The node cannot be started, for this reason.
    Failed(String),
}

/// The world that all lives of the node share.
struct FaultyWorld {
    make: Make,
    place: InProcess,
    stores: TestStores,
    plan: Arc<FaultPlan>,
    ledger: Arc<Ledger>,
    state: watch::Sender<FaultyState>,
    mediator: watch::Sender<Option<Mediator>>,
    stop: watch::Receiver<bool>,
}

impl FaultyNode {
    /// Starts the node and, beside it, the one of the test.
    pub(super) async fn start(first: App, make: Make, faults: Faults, stores: TestStores) -> TestApp {
        let (place, plan) = (TestApp::new_bus(), FaultPlan::new(faults));
        println!("faults from {}", how_to_repeat(plan.seed()));
        let ledger = Arc::new(Ledger::default());
        let (state, watched) = watch::channel(FaultyState::Away);
        let (stop, stopping) = watch::channel(false);
        let (latest, mediator) = watch::channel(None);
        let world = FaultyWorld {
            make,
            place: place.another_node(),
            stores: stores.clone(),
            plan: plan.clone(),
            ledger: ledger.clone(),
            state,
            mediator: latest,
            stop: stopping,
        };
        let living = tokio::spawn(world.live(first));
        let faulty = Self { plan: plan.clone(), ledger, state: watched, mediator, stop, living };
        let running = timeout(START_TIMEOUT, faulty.running()).await;
        running.expect("the node starts within 60 s, whatever it dies of");
        let life = Arc::new(Life::new(Arc::default()).faults(plan, false));
        let caller = App::new(CALLER).node(CALLER).transport(life.transport(place.another_node()));
        let caller = caller.stores(stores.stores.clone()); // so that the test can ask for the state of jobs
        let node = caller.start().await.expect("nothing can be wrong with an app that handles nothing");
        TestApp { mediator: node.mediator(), node, place, stores, faulty: Some(faulty) }
    }

    /// The faults so far.
    pub(super) fn made(&self) -> Vec<String> {
        self.plan.made()
    }

    /// The number of times that the node died.
    pub(super) fn deaths(&self) -> usize {
        self.ledger.record().died_at.len()
    }

    /// Waits until the node runs, and tells in which life.
    ///
    /// # Panics
    /// When it cannot be started.
    async fn running(&self) -> usize {
        let there = |state: &FaultyState| *state != FaultyState::Away;
        let state = self.state.clone().wait_for(there).await.map(|state| state.clone());
        match state {
            Ok(FaultyState::Running(life)) => life,
            Ok(FaultyState::Failed(error)) => panic!("{error}"),
            _ => panic!("the node has stopped"),
        }
    }

    /// Returns when the bus rests and nothing is in transit, within one life.
    pub(super) async fn settled(&self, rest: impl AsyncFn()) {
        loop {
            let life = self.running().await;
            let mut state = self.state.clone();
            tokio::select! {
                biased;
                _ = state.wait_for(|state| *state != FaultyState::Running(life)) => continue,
                () = rest() => {}
            }
            if self.plan.is_at_rest() && *self.state.borrow() == FaultyState::Running(life) {
                return;
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Makes a call on the node itself, and repeats it if the node dies or the error is a temporary one.
    pub(super) async fn call<T, E>(
        &self,
        call: impl AsyncFn(Mediator) -> Result<T, E>,
        is_temporary: impl Fn(&E) -> bool,
    ) -> Result<T, E> {
        for _ in 0..CALLS_MAX {
            let (life, mut state) = (self.running().await, self.state.clone());
            let mediator = self.mediator.borrow().clone().expect("a running node has a mediator");
            tokio::select! {
                biased;
                _ = state.wait_for(|state| *state != FaultyState::Running(life)) => {}
                result = call(mediator) => if !result.as_ref().is_err_and(&is_temporary) {
                    return result;
                },
            }
        }
        panic!("a call on the node failed {CALLS_MAX} times under the injected faults");
    }

    /// Stops the node in order.
    pub(super) async fn stop(&self) {
        self.stop.send_replace(true);
        let _ = self
            .state
            .clone()
            .wait_for(|state| matches!(state, FaultyState::Stopped | FaultyState::Failed(_)))
            .await;
    }
}

impl Drop for FaultyNode {
    fn drop(&mut self) {
        self.living.abort();
        if thread::panicking() {
            let made = self.plan.made();
            println!("{} faults were injected, from {}", made.len(), how_to_repeat(self.plan.seed()));
            made.iter().for_each(|line| println!("    {line}"));
        }
    }
}

/// The seed, and the command that takes it.
fn how_to_repeat(seed: u64) -> String {
    let thread = thread::current();
    let test = thread.name().filter(|name| *name != "main").unwrap_or_default();
    format!("seed {seed}; to repeat: {SEED_VARIABLE}={seed} cargo test {test}")
}

impl FaultyWorld {
    /// Life after life, until one ends in order.
    async fn live(self, first: App) {
        let mut first = Some(first);
        let points = self.plan.crash_points().to_vec().into_iter().map(Some).chain(std::iter::repeat(None));
        for (number, point) in (1..).zip(points) {
            let life = Life::new(self.ledger.clone()).until(point).faults(self.plan.clone(), true);
            let (life, app) = (Arc::new(life), first.take().unwrap_or_else(&*self.make));
            tokio::select! {
                biased;
                () = life.ended() => {} // the other branch is dropped, and the node with it
                () = self.live_on(app, &life, number) => return,
            }
            self.state.send_replace(FaultyState::Away);
            sleep(RESTART_PAUSE).await;
        }
    }

    async fn live_on(&self, app: App, life: &Arc<Life>, number: usize) {
        let app = self.stores.add_to(app).behavior(life.watch());
        let app = app.transport(life.transport(self.place.another_node()));
        let node = match app.stores(life.stores(&self.stores.stores)).start().await {
            Ok(node) => node,
            Err(error) => {
                life.end_if_a_call_was_lost().await;
                self.state.send_replace(FaultyState::Failed(error.to_string()));
                return;
            }
        };
        self.mediator.send_replace(Some(node.mediator()));
        self.state.send_replace(FaultyState::Running(number));
        let _ = self.stop.clone().wait_for(|stop| *stop).await; // gone is stopped
        node.stop().await;
        self.state.send_replace(FaultyState::Stopped);
    }
}
