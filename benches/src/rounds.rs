//! Rounds in which every side is measured once, in alternating order: what disturbs the machine disturbs all.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::{BoxError, Plan, report::median};

/// What is measured, and how.
pub(crate) struct Side<'a> {
    figures: Figures,
    is_peer: bool,
    measure: Box<dyn FnMut(Duration) -> Result<Sample, BoxError> + 'a>,
}

/// What was measured of one side.
#[derive(Debug, Clone)]
pub(crate) struct Figures {
    pub(crate) name: String,
    /// One of each round.
    pub(crate) samples: Vec<Sample>,
}

/// One side in one round.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) figure: f64,
    /// CPU time of all its processes per operation, servers not among them, in microseconds.
    pub(crate) cpu_us: Option<f64>,
    pub(crate) latency: Option<Latency>,
}

/// How long operations took.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Latency {
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
}

impl Sample {
    pub(crate) fn new(figure: f64) -> Self {
        Self { figure, cpu_us: None, latency: None }
    }

    pub(crate) fn cpu_us(mut self, cpu_us: f64) -> Self {
        self.cpu_us = Some(cpu_us);
        self
    }

    pub(crate) fn latency(mut self, latency: Latency) -> Self {
        self.latency = Some(latency);
        self
    }
}

impl<'a> Side<'a> {
    pub(crate) fn new(
        name: impl Into<String>,
        measure: impl FnMut(Duration) -> Result<Sample, BoxError> + 'a,
    ) -> Self {
        Self { figures: Figures::new(name), is_peer: false, measure: Box::new(measure) }
    }

    /// A program that is not ours. When it fails it has no figure in that round, and the others go on.
    pub(crate) fn peer(
        name: impl Into<String>,
        measure: impl FnMut(Duration) -> Result<Sample, BoxError> + 'a,
    ) -> Self {
        Self { is_peer: true, ..Self::new(name, measure) }
    }
}

impl Figures {
    pub(crate) fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), samples: Vec::new() }
    }

    /// A peer may have failed in all rounds.
    pub(crate) fn is_measured(&self) -> bool {
        !self.samples.is_empty()
    }

    pub(crate) fn each(&self) -> impl Iterator<Item = f64> {
        self.samples.iter().map(|sample| sample.figure)
    }

    pub(crate) fn median(&self) -> f64 {
        median(self.each().collect())
    }

    /// The median of what one in a hundred exceeded in each round.
    pub(crate) fn p99_us(&self) -> f64 {
        median(self.samples.iter().flat_map(|sample| sample.latency).map(|latency| latency.p99_us).collect())
    }
}

/// Measures all sides in all rounds, after a round that only warms up connections, statements and caches.
pub(crate) fn run(plan: &Plan, mut sides: Vec<Side<'_>>) -> Result<Vec<Figures>, BoxError> {
    for round in 0..=plan.rounds {
        for place in in_turn(round, sides.len()) {
            let side = &mut sides[place];
            match (side.measure)(plan.time()) {
                Ok(_) if round == 0 => {}
                Ok(sample) => side.figures.samples.push(sample),
                Err(error) if side.is_peer => println!("{} failed: {error}", side.figures.name),
                Err(error) => return Err(error),
            }
        }
    }
    Ok(sides.into_iter().map(|side| side.figures).collect())
}

/// The order of so many sides in a round: every other one goes backwards.
pub(crate) fn in_turn(round: u32, sides: usize) -> impl Iterator<Item = usize> {
    (0..sides).map(move |place| if round.is_multiple_of(2) { place } else { sides - 1 - place })
}

/// CPU time that this process has used.
pub(crate) fn cpu_time() -> Duration {
    clock(ClockId::ProcessCPUTime)
}

/// CPU time that this thread has used.
pub(crate) fn thread_cpu_time() -> Duration {
    clock(ClockId::ThreadCPUTime)
}

fn clock(id: ClockId) -> Duration {
    let time = clock_gettime(id);
    Duration::new(
        time.tv_sec.try_into().expect("time does not run backwards"),
        time.tv_nsec.try_into().expect("below a second"),
    )
}
