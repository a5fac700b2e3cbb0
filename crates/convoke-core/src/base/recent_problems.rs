//! Decides how long health shows a problem after it was reported.
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::time::Instant;

use crate::base::sync::Mutex;

/// The latest problem `P` of each subject `S`, until it expires. The caller must limit the number of subjects.
#[derive(Debug)]
pub struct RecentProblems<S, P> {
    entries: Mutex<BTreeMap<S, Entry<P>>>,
    /// True if a problem waits to be cleared. Otherwise `clear` takes no lock, so it can run for every message.
    awaits_clear: AtomicBool,
}

/// How long a problem is shown, counted from its report.
#[derive(Debug, Clone, Copy)]
pub enum Shown {
    /// For this long, even if it is cleared.
    For(Duration),
    /// Until it is cleared, and for at least this long.
    UntilCleared(Duration),
}

#[derive(Debug)]
struct Entry<P> {
    problem: P,
    reported: Instant,
    shown: Shown,
}

impl<P> Entry<P> {
    fn is_shown(&self) -> bool {
        !matches!(self.shown, Shown::For(time) if self.reported.elapsed() >= time)
    }
}

impl<S, P> Default for RecentProblems<S, P> {
    fn default() -> Self {
        Self { entries: Mutex::default(), awaits_clear: AtomicBool::new(false) }
    }
}

impl<S: Ord, P> RecentProblems<S, P> {
    /// Shows a problem in place of the subject's previous one.
    pub fn report(&self, subject: S, problem: P, shown: Shown) {
        self.report_unless(subject, problem, shown, |_, _| false);
    }

    /// Like `report`, but does nothing and returns `false` if `stays` accepts the subject's shown problem and its age.
    pub(crate) fn report_unless(
        &self,
        subject: S,
        problem: P,
        shown: Shown,
        stays: impl FnOnce(&P, Duration) -> bool,
    ) -> bool {
        let mut entries = self.entries.lock();
        let known = entries.get(&subject).filter(|known| known.is_shown());
        if known.is_some_and(|known| stays(&known.problem, known.reported.elapsed())) {
            return false;
        }
        entries.insert(subject, Entry { problem, reported: Instant::now(), shown });
        self.awaits_clear.fetch_or(matches!(shown, Shown::UntilCleared(_)), Ordering::Relaxed);
        true
    }

    /// Lets the problems of the matching subjects expire. It takes a predicate, so that callers need not allocate a subject.
    pub(crate) fn clear(&self, matches: impl Fn(&S) -> bool) {
        if !self.awaits_clear.load(Ordering::Relaxed) {
            return;
        }
        let (mut entries, mut awaits_clear) = (self.entries.lock(), false);
        for (subject, entry) in entries.iter_mut() {
            match entry.shown {
                Shown::UntilCleared(at_least) if matches(subject) => entry.shown = Shown::For(at_least),
                Shown::UntilCleared(_) => awaits_clear = true,
                Shown::For(_) => {}
            }
        }
        self.awaits_clear.store(awaits_clear, Ordering::Relaxed);
    }

    /// Changes problems without changing how long they are shown.
    pub(crate) fn edit(&self, edit: impl Fn(&S, &mut P)) {
        self.entries.lock().iter_mut().for_each(|(subject, entry)| edit(subject, &mut entry.problem));
    }

    /// Drops the expired problems, and maps the others in the order of their subjects.
    pub fn shown<T>(&self, map: impl Fn(&S, &P) -> T) -> Vec<T> {
        let mut entries = self.entries.lock();
        entries.retain(|_, entry| entry.is_shown());
        entries.iter().map(|(subject, entry)| map(subject, &entry.problem)).collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    fn shown(problems: &RecentProblems<u8, &'static str>) -> Vec<&'static str> {
        problems.shown(|_, problem| *problem)
    }

    #[tokio::test(start_paused = true)]
    async fn a_report_replaces_the_problem_of_its_subject_and_restarts_its_time() {
        let problems = RecentProblems::default();
        problems.report(2, "full", Shown::For(MINUTE));
        problems.report(1, "slow", Shown::For(MINUTE));
        advance(MINUTE / 2).await;
        problems.report(2, "still full", Shown::For(MINUTE));
        assert_eq!(shown(&problems), ["slow", "still full"]);
        advance(MINUTE / 2).await;
        assert_eq!(shown(&problems), ["still full"]);
    }

    #[tokio::test(start_paused = true)]
    async fn clearing_one_subject_leaves_the_others_to_be_cleared_later() {
        let problems = RecentProblems::default();
        problems.report(1, "first", Shown::UntilCleared(Duration::ZERO));
        problems.report(2, "second", Shown::UntilCleared(MINUTE));
        problems.report(3, "timed", Shown::For(MINUTE * 2));
        problems.clear(|subject| *subject != 2);
        advance(MINUTE).await;
        assert_eq!(shown(&problems), ["second", "timed"]);
        problems.clear(|subject| *subject == 2);
        assert_eq!(shown(&problems), ["timed"]);
        assert!(!problems.awaits_clear.load(Ordering::Relaxed));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_problem_that_is_still_shown_can_keep_out_a_new_one() {
        let problems = RecentProblems::default();
        let report = |problem| problems.report_unless(1, problem, Shown::For(MINUTE), |_, _| true);
        assert!(report("first"));
        assert!(!report("second"));
        advance(MINUTE).await;
        assert!(report("third"));
        assert_eq!(shown(&problems), ["third"]);
    }
}
