use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use crate::{
    backend::report::{HandlerReport, RunOutcome, durations::SharedDurationCounts},
    base::sharded::ShardedCopies,
    handler::description::Runs,
    runtime::dispatch::{AdmissionGate, HandlerInfo},
};

/// After a run that was shorter than this, a sample of the handler's runs is measured: reading the clock takes a good part of a short run.
const SHORT: Duration = Duration::from_micros(20);
/// One run of so many is in the sample.
const SHORT_MEASURED_EVERY: u64 = 64;

/// The counters of one handler of one node, which count whether anybody looks or not.
#[derive(Default)]
pub(crate) struct HandlerCounters {
    runs: ShardedCopies<AtomicU64>,
    rejected: AtomicU64,
    failed: AtomicU64,
    durations: SharedDurationCounts,
    latencies: SharedDurationCounts,
    /// True if the last run that was measured was short.
    is_short: AtomicBool,
}

impl HandlerCounters {
    /// Counts a run that begins, and returns `true` if it is to be measured.
    pub(crate) fn begin(&self) -> bool {
        let before = self.runs.here().fetch_add(1, Ordering::Relaxed);
        before.is_multiple_of(SHORT_MEASURED_EVERY) || !self.is_short.load(Ordering::Relaxed)
    }

    pub(crate) fn ended(&self, outcome: RunOutcome) {
        match outcome {
            RunOutcome::Ok | RunOutcome::Waiting => return,
            RunOutcome::Rejected => &self.rejected,
            RunOutcome::Failed => &self.failed,
        }
        .fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn took(&self, time: Duration) {
        self.durations.add(time);
        let is_short = time < SHORT;
        if self.is_short.load(Ordering::Relaxed) != is_short {
            self.is_short.store(is_short, Ordering::Relaxed);
        }
    }

    /// Counts a message that was handled so long after it was sent.
    pub(crate) fn handled(&self, latency: Duration) {
        self.latencies.add(latency);
    }

    pub(crate) fn report(&self, info: &HandlerInfo, gate: &AdmissionGate) -> HandlerReport {
        HandlerReport {
            handler: info.title.clone(),
            kind: info.kind,
            message: info.name.to_owned(),
            runs_on: Runs::of(info),
            runs: self.runs.all().map(|runs| runs.load(Ordering::Relaxed)).sum(),
            rejected: self.rejected.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
            queued: gate.queued(),
            durations: self.durations.read(),
            latencies: self.latencies.read(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_short_runs_some_are_measured_and_of_long_ones_all() {
        let counters = HandlerCounters::default();
        let measured = |time| {
            let begun = (0..640).filter(|_| counters.begin()).count();
            counters.took(time);
            begun
        };
        assert_eq!(measured(Duration::from_micros(1)), 640, "nothing is known yet");
        assert_eq!(measured(Duration::from_millis(1)), 10);
        assert_eq!(measured(Duration::from_millis(1)), 640);
    }
}
