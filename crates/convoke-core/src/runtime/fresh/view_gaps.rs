//! The events that a node's views lack, and what that holds back.
use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use tracing::{error, warn};

use crate::{
    backend::transport::{StreamGap, StreamNotice},
    config::edition::Edition,
    runtime::problems::{Dependency, ProblemCode, Subject},
};

const REMEDY: &str = "use a projection, or call `App::views_may_forget` if old events do not matter";

const STREAM_DROPPED: &str =
    "the stream has dropped events, so this node will not become ready after a restart";

/// A stream that keeps events for a year or longer was configured to keep them for its views.
const KEPT_FOR_GOOD: Duration = Duration::from_hours(365 * 24);

/// What a node knows its views to lack. Nothing here is ever cleared, because only a restart rebuilds the views.
#[derive(Default)]
pub(crate) struct ViewGaps {
    /// True if missing events hold requests back. Otherwise they are only reported.
    is_strict: bool,
    may_forget: bool,
    /// Describes the events that the stream dropped before the views read them.
    expired: OnceLock<String>,
    /// The sequence number of the first message that the transport could not read.
    unreadable: OnceLock<u64>,
    has_skipped: AtomicBool,
    /// True once the stream has dropped events that the views still have.
    stream_dropped: AtomicBool,
}

impl ViewGaps {
    pub(crate) fn new(edition: Edition, may_forget: bool) -> Self {
        Self { is_strict: edition.is_2027(), may_forget, ..Self::default() }
    }

    /// Returns `true` if the node is ready only if the views have read every event.
    pub(crate) fn need_all_events(&self) -> bool {
        self.is_strict && !self.may_forget
    }

    pub(crate) fn note_stream_dropped(&self) {
        if self.expired.get().is_none() {
            warn!("{STREAM_DROPPED}; {REMEDY}");
            self.stream_dropped.store(true, Ordering::Relaxed);
        }
    }

    /// Warns from the first start on, because the node would otherwise work until the stream drops its first event.
    pub(crate) fn warn_of_expiry(&self, max_age: Duration) {
        if self.need_all_events() && !max_age.is_zero() && max_age < KEPT_FOR_GOOD {
            warn!(
                ?max_age,
                "once the stream has dropped an event, a node with views no longer becomes ready; {REMEDY}"
            );
        }
    }

    pub(crate) fn warn_of_empty_start(&self) {
        if !self.may_forget {
            warn!("without NATS, the views lack the events from before this start; {REMEDY}");
        }
    }

    /// Notes that the stream has dropped the events before this time.
    pub(crate) fn begin_at(&self, oldest: SystemTime) {
        if self.may_forget {
            return;
        }
        let oldest = Timestamp::try_from(oldest).unwrap_or_default().strftime("%FT%TZ").to_string();
        warn!(oldest, "the views are missing older events, which the stream no longer retains; {REMEDY}");
        self.expired.get_or_init(|| {
            format!("events published before {oldest} are missing: the stream keeps no older events")
        });
    }

    /// Takes a notice of the views' consumer.
    pub(crate) fn notice(&self, notice: StreamNotice) {
        match notice {
            StreamNotice::Gap(StreamGap::Expired { first, last }) if !self.may_forget => {
                self.expired.get_or_init(|| {
                    format!(
                        "events {first} to {last} are missing: the stream dropped them before they were read"
                    )
                });
            }
            StreamNotice::Skipped(position) => {
                self.note_skipped();
                if self.unreadable.set(position.sequence).is_ok() {
                    error!(sequence = position.sequence, "failed to read a message; the views skipped it");
                }
            }
            _ => {}
        }
    }

    /// Notes that a view skips an event. Call it before the event counts as handled, or a waiting query would miss it.
    pub(crate) fn note_skipped(&self) {
        self.has_skipped.store(true, Ordering::Release);
    }

    /// Returns `true` if the views lack expired events, and so are never ready.
    pub(crate) fn hold_requests(&self) -> bool {
        self.is_strict && self.expired.get().is_some()
    }

    /// Returns `true` if fresh queries must not run. Every node skips a bad event at the same time, so that must not stop the
    /// service's other work.
    pub(crate) fn hold_fresh_queries(&self) -> bool {
        self.hold_requests() || (self.is_strict && self.has_skipped.load(Ordering::Acquire))
    }

    pub(crate) fn dependencies(&self) -> impl Iterator<Item = Dependency> {
        let problem = |text: String| Subject::Views.problem(ProblemCode::ViewsIncomplete, text);
        let expired =
            self.expired.get().map(|text| problem(format!("{text}; {REMEDY}")).needed_if(self.is_strict));
        let unreadable =
            self.unreadable.get().map(|at| problem(format!("event {at} is missing: it is unreadable")));
        let dropped = self.stream_dropped.load(Ordering::Relaxed);
        let dropped = dropped.then(|| problem(format!("{STREAM_DROPPED}; {REMEDY}")));
        expired.or(dropped).into_iter().chain(unreadable)
    }
}
