//! How the transport stands, put together from its parts.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use convoke_core::backend::{
    RecentProblems,
    format::NewerRecords,
    sync::Mutex,
    transport::{LogLimit, TransportError, TransportErrorKind, TransportHealth},
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};

use crate::{base::error::Error, connection::ServerConnection};

/// The remedy if the server rejects subscriptions because of their number.
pub(crate) const SUBSCRIPTIONS_FIX: &str =
    "raise the server's `max_subscriptions`, or `subs` of the account or user";

/// How long a publication without an answer counts, even if the streams were seen since. A leader that has lost its followers
/// still describes its stream. This is shorter than a node's grace period, so that one failure does not make it unready.
const UNANSWERED_FOR: Duration = Duration::from_secs(2);

/// The state in which the server was last seen.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum ServerStanding {
    /// Not known yet, or not any more.
    #[default]
    Unknown,
    /// The streams are there, and the node id is ours.
    Ready,
    /// Not yet, and why.
    Trouble(String),
    /// The streams were there, and the server does not say whether they still are: it may be choosing their leaders.
    Silent(String),
    /// For good, and why.
    Failed(String),
}

#[derive(Debug, Default)]
pub(crate) struct TransportVitals {
    standing: watch::Sender<ServerStanding>,
    recheck: Notify,
    /// Consumers that do not run, and why.
    idle_consumers: Mutex<BTreeMap<String, String>>,
    /// Everything ran at one time. A consumer that is attached again from then on holds up no request.
    was_up: AtomicBool,
    /// True if the last publication found no answer.
    unanswered: AtomicBool,
    /// When that was, and whether the streams were seen since.
    last_unanswered: Mutex<Option<(Instant, bool)>>,
    /// True until a node has checked the storage format, and after it has found one that it may not use.
    holds_writes: AtomicBool,
    /// True until a group that starts at the end of the stream has fixed that position. It would skip what is published before.
    awaits_start: AtomicBool,
    limit_log: LogLimit,
    pub(crate) newer_records: NewerRecords,
    /// The consumers that wait for their record of progress.
    pub(crate) unloaded: RecentProblems<String, String>,
}

impl TransportVitals {
    pub(crate) fn watch(&self) -> watch::Receiver<ServerStanding> {
        self.standing.subscribe()
    }
    pub(crate) fn set(&self, standing: ServerStanding) {
        self.standing.send_if_modified(|known| {
            // what is wrong for good stays so
            let news = !matches!(known, ServerStanding::Failed(_)) && *known != standing;
            if news {
                *known = standing;
            }
            news
        });
    }
    pub(crate) fn hold_writes(&self, hold: bool) {
        self.standing.send_if_modified(|standing| {
            let hold = hold || matches!(standing, ServerStanding::Failed(_)) && self.holds_writes();
            self.holds_writes.swap(hold, Ordering::Relaxed) != hold
        });
    }
    pub(crate) fn hold_for_start(&self, hold: bool) {
        self.standing.send_if_modified(|_| self.awaits_start.swap(hold, Ordering::Relaxed) != hold);
    }
    pub(crate) fn holds_writes(&self) -> bool {
        self.holds_writes.load(Ordering::Relaxed) || self.awaits_start.load(Ordering::Relaxed)
    }
    /// Waits until the node may write to the streams. The error is temporary, so that an outbox keeps its messages.
    pub(crate) async fn writable(&self, deadline: Instant) -> Result<(), TransportError> {
        let mut standing = self.watch();
        let is_decided =
            |standing: &ServerStanding| !self.holds_writes() || matches!(standing, ServerStanding::Failed(_));
        drop(timeout_at(deadline, standing.wait_for(is_decided)).await); // the state below decides
        let why = match &*standing.borrow() {
            _ if !self.holds_writes() => return Ok(()),
            ServerStanding::Failed(why) | ServerStanding::Trouble(why) => why.clone(),
            _ => "the streams of NATS are not checked yet".to_owned(),
        };
        Err(TransportError::new(TransportErrorKind::Unavailable, why))
    }
    /// Returns `true` if the streams and the node id were there once.
    pub(crate) fn was_ready(&self) -> bool {
        matches!(&*self.standing.borrow(), ServerStanding::Ready | ServerStanding::Silent(_))
    }
    /// Notes that a publication was stored.
    pub(crate) fn answered(&self) {
        if self.unanswered.load(Ordering::Relaxed) {
            self.unanswered.store(false, Ordering::Relaxed); // seldom: all who publish share it
        }
    }
    /// Notes that the streams were seen. An unready node may publish nothing, so it must be able to recover this way.
    pub(crate) fn streams_seen(&self) {
        if let Some((_, seen)) = &mut *self.last_unanswered.lock() {
            *seen = true;
        }
    }
    /// Notes that a publication found no answer.
    pub(crate) fn unanswered(&self) {
        *self.last_unanswered.lock() = Some((Instant::now(), false));
        self.unanswered.store(true, Ordering::Relaxed);
        self.recheck();
    }
    /// Asks the supervisor to look at the streams again.
    pub(crate) fn recheck(&self) {
        self.recheck.notify_one();
    }
    pub(crate) async fn recheck_wanted(&self) {
        self.recheck.notified().await;
    }
    /// Logs that a limit of the server keeps a consumer from running.
    pub(crate) fn limit_reached(&self, error: &Error) {
        if let Some(count) = self.limit_log.count() {
            tracing::warn!(count, %error, "a limit of the NATS server is reached");
        }
    }
    pub(crate) fn consumer_runs(&self, name: &str) {
        self.idle_consumers.lock().remove(name);
    }
    pub(crate) fn consumer_waits(&self, name: &str, why: impl Into<String>) {
        self.idle_consumers.lock().insert(name.to_owned(), why.into());
    }

    pub(crate) fn health(&self, link: &ServerConnection) -> TransportHealth {
        let standing = self.standing.borrow().clone();
        if let ServerStanding::Failed(why) = standing {
            return TransportHealth::Failed(why);
        }
        if !link.is_connected() {
            return TransportHealth::Down(unreachable(link));
        }
        if let Some(denied) = link.denied().iter().find(|denied| denied.subscribe) {
            return TransportHealth::Down(denied.to_string());
        }
        if link.lacks_subscriptions() {
            return TransportHealth::Down(format!(
                "NATS allows this node too few subscriptions: {SUBSCRIPTIONS_FIX}; `convoke doctor` says how many it needs"
            ));
        }
        match standing {
            ServerStanding::Ready | ServerStanding::Silent(_) => self.serving(),
            ServerStanding::Trouble(why) => TransportHealth::Down(why),
            _ => TransportHealth::Down("NATS is connected, its streams are not checked yet".to_owned()),
        }
    }

    /// The health that requests meet. A stream that nobody writes to may be silent, and a consumer attached again.
    fn serving(&self) -> TransportHealth {
        match self.idle_consumer() {
            Some(why) if !self.was_up.load(Ordering::Relaxed) => return TransportHealth::Down(why),
            _ => self.was_up.store(true, Ordering::Relaxed),
        }
        let counts = |(at, seen): (Instant, bool)| !seen || at.elapsed() < UNANSWERED_FOR;
        if self.unanswered.load(Ordering::Relaxed) && self.last_unanswered.lock().is_some_and(counts) {
            let why = "NATS is not acknowledging published messages: it may be electing a leader, or too few servers \
                are up";
            return TransportHealth::Degraded(why.to_owned());
        }
        TransportHealth::Up
    }

    /// The problems that hold up events and no request.
    pub(crate) fn warnings(&self) -> Vec<String> {
        if !self.was_up.load(Ordering::Relaxed) {
            return self.newer_records.problems();
        }
        let silent = match &*self.standing.borrow() {
            ServerStanding::Silent(why) => Some(why.clone()),
            _ => None,
        };
        let unloaded = self.unloaded.shown(|name, why| format!("the consumer {name} is not running: {why}"));
        let idle = self.idle_consumer().or_else(|| unloaded.into_iter().next());
        silent.into_iter().chain(idle).chain(self.newer_records.problems()).collect()
    }

    fn idle_consumer(&self) -> Option<String> {
        let consumers = self.idle_consumers.lock();
        let (name, why) = consumers.first_key_value()?;
        Some(format!("the consumer {name} is not running: {why}"))
    }
}

/// The advice when there is no connection.
pub(crate) fn unreachable(link: &ServerConnection) -> String {
    let state = link.watch().borrow().clone();
    let trying = if state.is_refused() { "" } else { "; still trying to connect" };
    state.explain(link.servers()) + trying
}
