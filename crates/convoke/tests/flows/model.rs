//! Generates workflows, and runs them with their events in every order and with a crash at every call and await.
//!
//! An undisturbed run must have the effects that [`Model`] predicts, and every crashed run must have the same ones. Set
//! `CONVOKE_SOAK=1` for more workflows and all crash points, or `CONVOKE_MODEL_SEED` to run one workflow in full.
mod plan;
mod prediction;

use std::{any::Any, collections::BTreeSet, env, sync::Arc};

use bytes::Bytes;
use convoke::{
    BoxFuture,
    backend::store::{InboxStore, StoreError},
    job::JobState,
};
use convoke_conformance::is_soak;
use convoke_testing::outside::CrashPoint;
use tokio::time::{Duration, Instant, sleep, sleep_until};

use crate::{
    commits::{announced, with_database},
    lab::{Setup, minutes, paused},
};
use plan::{Arrival, Form, Kind, Plan, Step};
use prediction::{Effects, Model};

/// Every workflow has ended after this time.
const END: Duration = Duration::from_mins(240);
/// How often the outbox is searched for messages that a crashed node left.
const SWEEP: Duration = Duration::from_mins(4);

/// Removes one fix, by making the stored data that it relies on unrecognisable.
#[derive(Clone, Copy, Debug)]
struct Planted(&'static str);

struct PlantedInbox(Arc<dyn InboxStore>, Planted);

#[deny(clippy::missing_trait_methods)]
impl InboxStore for PlantedInbox {
    fn load<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Option<(Bytes, u64)>, StoreError>> {
        Box::pin(async move {
            let Some((record, version)) = self.0.load(scope).await? else { return Ok(None) };
            let (mut record, word) = (record.to_vec(), self.1.0.as_bytes());
            while let Some(at) = record.windows(word.len()).position(|found| found == word) {
                record[at] = b'X';
            }
            Ok(Some((record.into(), version)))
        })
    }
    fn save<'a>(
        &'a self,
        scope: &'a str,
        record: Bytes,
        old: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        self.0.save(scope, record, old)
    }
    fn remove<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        self.0.remove(scope)
    }
    fn has_one_writer(&self) -> bool {
        self.0.has_one_writer()
    }
    fn outlives_node(&self) -> bool {
        self.0.outlives_node()
    }
    fn as_any(&self) -> Option<&(dyn Any + Send + Sync)> {
        self.0.as_any()
    }
}

/// Returns the run's effects and the number of calls in the first life of its node.
fn run(
    plan: &Arc<Plan>,
    arrivals: &[Arrival],
    crash: Option<CrashPoint>,
    planted: Option<Planted>,
) -> (Effects, usize) {
    paused(async {
        let plan = plan.clone();
        let mut setup = with_database(Setup::new(Arc::new(move |cx, world| {
            let plan = plan.clone();
            Box::pin(async move { plan.run(cx, world).await })
        })));
        setup.config.outbox_sweep = SWEEP;
        if let Some(planted) = planted {
            setup.stores.inbox = Arc::new(PlantedInbox(setup.stores.inbox, planted));
        }
        let lab = setup.crashing(crash).nodes().await;
        let publish = async |arrival: &Arrival| match arrival.kind {
            Kind::Paid => lab.pay(arrival.number).await,
            Kind::Withdrawn => lab.withdraw(arrival.number).await,
        };
        for arrival in arrivals.iter().filter(|arrival| arrival.minute == 0) {
            publish(arrival).await;
        }
        minutes(1).await;
        let begun = Instant::now();
        lab.begin().await;
        for arrival in arrivals.iter().filter(|arrival| arrival.minute > 0) {
            sleep_until(begun + Duration::from_mins(arrival.minute)).await;
            publish(arrival).await;
        }
        while begun.elapsed() < END
            && !matches!(lab.job().state().await, Ok(JobState::Done(_) | JobState::GaveUp { .. }))
        {
            minutes(5).await;
        }
        sleep(SWEEP + Duration::from_mins(1)).await;
        let effects = Effects { end: lab.end().await, done: lab.world.effects(), announced: announced(&lab) };
        let calls = lab.life.calls();
        (effects, calls.iter().rposition(|call| call != "take").map_or(0, |last| last + 1))
    })
}

/// Checks one workflow. With a `stride` above 1, the orders share the crash points between them.
fn check(seed: u64, stride: usize, planted: Option<Planted>) -> Result<usize, String> {
    let plan = Arc::new(Plan::generate(seed));
    let mut runs = 0;
    for (nth, arrivals) in plan.arrivals_in_every_order().iter().enumerate() {
        let failed = |crash: Option<CrashPoint>, seen: &Effects, wanted: &Effects| {
            format!(
                "CONVOKE_MODEL_SEED={seed}, crash {crash:?}\n{plan:#?}\n{arrivals:?}\n  seen: {seen:?}\nwanted: {wanted:?}"
            )
        };
        let (predicted, (undisturbed, calls)) =
            (Model::predict(&plan, arrivals), run(&plan, arrivals, None, planted));
        if !plan.accepts(&undisturbed, &predicted) {
            return Err(failed(None, &undisturbed, &predicted));
        }
        let points = (1..=calls).flat_map(|call| [CrashPoint::before(call), CrashPoint::after(call)]);
        for crash in points.skip(nth % stride).step_by(stride) {
            let (crashed, _) = run(&plan, arrivals, Some(crash), planted);
            if !plan.accepts(&crashed, &predicted) {
                return Err(failed(Some(crash), &crashed, &undisturbed));
            }
            runs += 1;
        }
    }
    Ok(runs)
}

#[test]
fn generated_workflows_have_the_same_effects_wherever_the_node_crashes() {
    let (seeds, stride) = match env::var("CONVOKE_MODEL_SEED").map(|seed| seed.parse().unwrap()) {
        Ok(seed) => (seed..seed + 1, 1),
        Err(_) if is_soak() => (0..100, 1),
        Err(_) => (0..12, 83),
    };
    let runs: usize =
        seeds.map(|seed| check(seed, stride, None).unwrap_or_else(|failure| panic!("{failure}"))).sum();
    println!("{runs} runs with a crash");
}

/// None of the quick seeds has a `wait_any` whose result depends on the order of the stream.
#[test]
fn a_generated_race_of_two_stored_events_follows_the_stream() {
    let is_such_a_race = |seed: &u64| {
        let plan = Plan::generate(*seed);
        matches!(plan.steps[0], Step::Race(Form::WaitAny, ..))
            && plan.arrivals_in_every_order()[0][1].minute == 0
    };
    let seed = (0..10_000).find(is_such_a_race).unwrap();
    check(seed, 83, None).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn the_quick_seeds_generate_every_kind_of_step() {
    let kinds: BTreeSet<_> = (0..12).flat_map(|seed| Plan::generate(seed).kinds()).collect();
    assert_eq!(kinds.len(), plan::KINDS, "{kinds:?}");
}

#[test]
fn the_model_finds_each_planted_fault() {
    // The events that waits consumed, the steps that the handler left behind, and the mark on a `once` with pending writes.
    for planted in ["consumed", "Abandoned", "is_uncommitted"].map(Planted) {
        assert!((0..12).any(|seed| check(seed, 401, Some(planted)).is_err()), "{planted:?} was not found");
    }
}
