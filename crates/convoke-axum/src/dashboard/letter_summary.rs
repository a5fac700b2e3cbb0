//! Counts a service's dead letters by handler and cause.
mod cause;

use std::{
    collections::{BTreeSet, HashMap},
    time::{Duration, UNIX_EPOCH},
};

use convoke_core::__private::error_texts::is_undecodable;
use convoke_core::{
    Mediator,
    backend::transport::{Subscription, TransportError},
    dead_letter::{DeadLetterFilter, StoredDeadLetter},
};
use serde::Serialize;
use tokio::time::Instant;

use super::names::named;
use cause::cause;

/// The most dead letters that are counted. Beyond that, the page shows "more than".
const LETTERS_MAX: usize = 2000;
/// The most dead letters whose payloads are in memory at once.
const PAGE: usize = 100;
/// The longest time that counting may take.
const LOOK_WITHIN: Duration = Duration::from_secs(10);

/// What the dead letters of a group have in common.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct DeadLetterCause {
    pub(super) handler: String,
    pub(super) message: String,
    cause: String,
}

impl DeadLetterCause {
    pub(super) fn of(stored: &StoredDeadLetter) -> Self {
        let letter = &stored.letter;
        let (handler, message) = (letter.handler.clone(), letter.message.name.to_string());
        Self { handler, message, cause: cause(&letter.errors) }
    }
}

/// Dead letters of one handler and one cause. It contains no error text.
#[derive(Debug, Clone, Serialize)]
pub(super) struct DeadLetterGroup {
    pub(super) handler: String,
    pub(super) message: String,
    pub(super) count: u64,
    /// The numbers of the first letter and of the last one.
    first: u64,
    last: u64,
    since_unix_ms: u64,
    /// The nodes on which the handler failed, for display.
    on: String,
    /// True if the handler runs on every node, so that its dead letters can be replayed on another one.
    per_node: bool,
    /// True if the messages could not be decoded.
    undecodable: bool,
    #[serde(skip)]
    nodes: BTreeSet<String>,
}

/// The dead letters of a service, as they were found.
#[derive(Debug, Clone, Default)]
pub(super) struct DeadLetterSummary {
    /// The oldest first.
    pub(super) groups: Vec<DeadLetterGroup>,
    /// The letters of all groups.
    pub(super) count: u64,
    /// True if there are more.
    pub(super) more: bool,
}

impl DeadLetterSummary {
    /// Reads the service's dead letters page by page, up to [`LETTERS_MAX`].
    pub(super) async fn read(mediator: &Mediator) -> Result<Self, TransportError> {
        let Some(letters) = mediator.dead_letters() else { return Ok(Self::default()) };
        let filter = DeadLetterFilter::all().service(mediator.service());
        let (by, mut summary, mut after) = (Instant::now() + LOOK_WITHIN, Self::default(), 0);
        let mut groups: HashMap<DeadLetterCause, DeadLetterGroup> = HashMap::new();
        loop {
            let page = letters.list(&filter, after, PAGE, by).await?;
            summary.count += page.letters.len() as u64;
            for letter in &page.letters {
                let reason = DeadLetterCause::of(letter);
                groups
                    .entry(reason)
                    .or_insert_with_key(|reason| DeadLetterGroup::new(reason, letter))
                    .add(letter);
            }
            let Some(next) = page.next else { break };
            after = next;
            summary.more = summary.count >= LETTERS_MAX as u64;
            if summary.more {
                break;
            }
        }
        summary.groups = groups.into_values().collect();
        summary.groups.sort_by_key(|group| group.first);
        for group in &mut summary.groups {
            group.on = named("nodes", group.nodes.iter().map(String::as_str));
        }
        Ok(summary)
    }
}

impl DeadLetterGroup {
    fn new(reason: &DeadLetterCause, letter: &StoredDeadLetter) -> Self {
        let since = letter.dead_lettered_at.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            handler: reason.handler.clone(),
            message: reason.message.clone(),
            count: 0,
            first: letter.number,
            last: letter.number,
            since_unix_ms: u64::try_from(since.as_millis()).unwrap_or(u64::MAX),
            on: String::new(),
            per_node: false,
            undecodable: reason.handler.is_empty() && is_undecodable(&reason.cause),
            nodes: BTreeSet::new(),
        }
    }

    fn add(&mut self, letter: &StoredDeadLetter) {
        self.count += 1;
        self.last = letter.number;
        self.per_node |= letter.letter.subscription == Subscription::Node;
        if !self.nodes.contains(&letter.letter.node) {
            self.nodes.insert(letter.letter.node.clone());
        }
    }
}
