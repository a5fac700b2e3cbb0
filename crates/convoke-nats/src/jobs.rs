//! Enqueued commands, read through one consumer per command type (ADR 28).
//!
//! A consumer is named after its command, not after a service, and its filter never changes. Only nodes that have the
//! handler pull from it. Most commands are never enqueued, so a consumer is created when it is first needed.

mod copies;
mod notice;
mod queue;
mod rivals;
mod supervisor;
mod takeover;
mod window;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::OnceLock,
};

use convoke_core::backend::sync::Mutex;
use tokio::sync::Semaphore;

use crate::{
    base::subjects::{NodeSubjects, StreamSource},
    connection::ServerConnection,
};
pub(crate) use copies::CopyMarkers;
use notice::JobNotice;
pub(crate) use notice::announce_replay;
pub(crate) use queue::{JOB_SOURCES, JobQueue, StoredJobs, is_command_consumer};
use rivals::RivalServices;
pub(crate) use supervisor::JobSupervisor;
pub(crate) use window::JobWindow;

/// The key in a consumer's metadata that names the service whose node attached last.
pub(crate) const SERVICE_METADATA: &str = "convoke.service";
/// Consumers that a node sets up at the same time.
const ATTACHING_MAX: usize = 16;

/// The state of a node's enqueued commands that its tasks share.
#[derive(Debug)]
pub(crate) struct JobState {
    /// The commands that the node handles, by the name of their consumer.
    handled: OnceLock<HashMap<String, &'static str>>,
    /// The queues that this process has announced.
    announced: Mutex<HashSet<(StreamSource, &'static str)>>,
    unread: Mutex<BTreeMap<JobQueue, AttachFailure>>,
    rivals: Mutex<RivalServices>,
    pub(crate) attaching: Semaphore,
}

/// The reason why a node cannot read a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AttachFailure {
    /// The filter of another consumer covers the queue.
    Covered,
    Other(String),
}

impl JobState {
    pub(crate) fn new() -> Self {
        Self {
            handled: OnceLock::new(),
            announced: Mutex::default(),
            unread: Mutex::default(),
            rivals: Mutex::default(),
            attaching: Semaphore::new(ATTACHING_MAX),
        }
    }

    /// Tells the handlers of a command that it is being enqueued, once per process, so that the first one does not wait
    /// for their next poll.
    pub(crate) fn announce(
        &self,
        link: &ServerConnection,
        names: &NodeSubjects,
        source: StreamSource,
        command: &'static str,
    ) {
        if link.is_connected() && self.announced.lock().insert((source, command)) {
            let delayed = source == StreamSource::Due;
            JobNotice::Enqueued { command: command.to_owned(), delayed }.post(link, names);
        }
    }

    /// Returns the command of a consumer, if this node handles it.
    pub(crate) fn command_of(&self, consumer: &str) -> Option<&'static str> {
        self.handled.get()?.get(consumer).copied()
    }

    /// Returns a pattern, such as `orders.>`, that matches the node's commands and few of other services.
    pub(crate) fn pattern(&self) -> String {
        let commands = || self.handled.get().into_iter().flat_map(HashMap::values);
        let first = commands().next().unwrap_or(&"");
        let mut prefixes = first.rmatch_indices('.').map(|(dot, _)| &first[..=dot]);
        let common = prefixes.find(|prefix| commands().all(|command| command.starts_with(prefix)));
        format!("{}>", common.unwrap_or(""))
    }

    pub(crate) fn attached(&self, queue: &JobQueue) {
        if self.unread.lock().remove(queue).is_some() {
            tracing::info!(command = queue.command, "enqueued commands are being read");
        }
    }

    pub(crate) fn attach_failed(&self, queue: &JobQueue, failure: &AttachFailure) {
        if self.unread.lock().insert(queue.clone(), failure.clone()).as_ref() != Some(failure) {
            let (command, cause) = (&queue.command, failure.cause());
            tracing::warn!(command, cause, "failed to read enqueued commands; retrying");
        }
    }

    /// The queues that another consumer covers.
    fn covered(&self) -> Vec<JobQueue> {
        let unread = self.unread.lock();
        let covered = unread.iter().filter(|(_, failure)| **failure == AttachFailure::Covered);
        covered.map(|(queue, _)| queue.clone()).collect()
    }

    /// The lines for the node's health.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.rivals.lock().warnings();
        let unread = self.unread.lock();
        if let Some((queue, failure)) = unread.first_key_value() {
            let others = match unread.len() - 1 {
                0 => String::new(),
                others => format!(" and {others} other queues"),
            };
            let (command, cause) = (&queue.command, failure.cause());
            warnings.push(format!("this node does not read enqueued `{command}` commands{others}: {cause}"));
        }
        warnings
    }
}

impl AttachFailure {
    fn cause(&self) -> &str {
        match self {
            Self::Covered => {
                "another consumer reads them. If it is a `<service>__jobs` consumer of an earlier release, this node \
                 takes over once the nodes of that release have stopped; otherwise remove it with `nats consumer rm`"
            }
            Self::Other(cause) => cause,
        }
    }
}
