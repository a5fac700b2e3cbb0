//! Replays or drops many dead letters.

use std::{pin::pin, time::Duration};

use convoke_core::{
    backend::transport::TransportErrorKind,
    dead_letter::{DEAD_LETTER_PAGE_MAX, DeadLetterFilter, ReplayOutcome},
};
use tokio::time::{Instant, sleep};

use super::{DeadLetterDesk, LetterSelection, failed, soon};
use crate::{
    CommandFailure,
    bulk::{BulkResult, BulkRun, BulkTrouble},
    cli::BulkFlags,
};

/// Replays dead letters to the handlers that failed.
///
/// # Errors
/// Returns an error if the server does not reply. Completed replays are not undone.
pub async fn replay(
    desk: &DeadLetterDesk,
    which: &LetterSelection,
    flags: &BulkFlags,
) -> Result<BulkResult, CommandFailure> {
    run(desk, LetterAction::Replay { node: None }, which, flags).await
}

/// Replays dead letters as [`replay`] does, but runs per-node handlers on `node` instead of the node that failed.
///
/// # Errors
/// Returns an error if the server does not reply. Completed replays are not undone.
pub async fn replay_on(
    desk: &DeadLetterDesk,
    which: &LetterSelection,
    flags: &BulkFlags,
    node: &str,
) -> Result<BulkResult, CommandFailure> {
    run(desk, LetterAction::Replay { node: Some(node) }, which, flags).await
}

/// Deletes dead letters permanently.
///
/// # Errors
/// Returns an error if the server does not reply. Completed deletions are not undone.
pub async fn discard(
    desk: &DeadLetterDesk,
    which: &LetterSelection,
    flags: &BulkFlags,
) -> Result<BulkResult, CommandFailure> {
    run(desk, LetterAction::Discard, which, flags).await
}

#[derive(Debug, Clone, Copy)]
enum LetterAction<'a> {
    Replay { node: Option<&'a str> },
    Discard,
}

/// Letters that are fetched at once.
const PAGE: usize = 100;
/// How long a node without NATS has to find the replays in its database.
const TAKEN_WITHIN: Duration = Duration::from_secs(5);

/// The last letter when the command started: one that dies again behind it is not replayed again.
#[derive(Debug, Clone, Copy, Default)]
struct LetterExtent {
    count: u64,
    last: u64,
}

async fn run(
    desk: &DeadLetterDesk,
    act: LetterAction<'_>,
    which: &LetterSelection,
    flags: &BulkFlags,
) -> Result<BulkResult, CommandFailure> {
    let mut stopped = pin!(tokio::signal::ctrl_c());
    let what = if matches!(act, LetterAction::Replay { .. }) { "replayed" } else { "dropped" };
    let mut bulk = BulkRun::new(what, flags.dry_run, flags.rate);
    let extent = match which {
        LetterSelection::Numbers(numbers) => {
            LetterExtent { count: u64::try_from(numbers.len()).unwrap_or(u64::MAX), last: 0 }
        }
        LetterSelection::Matching(filter) => tokio::select! {
            extent = extent(desk, filter) => extent?,
            _ = &mut stopped => return Ok(bulk.interrupted()),
        },
    };
    bulk.wants(extent.count);
    if flags.dry_run {
        return Ok(bulk.end());
    }
    let mut pages = LetterPages { which: Some(which), after: 0, last: extent.last };
    let mut last = None;
    while let Some(numbers) = pages.next(desk).await? {
        for number in numbers {
            // between two letters: what was begun is finished
            if !bulk.turn(stopped.as_mut()).await {
                return Ok(bulk.interrupted());
            }
            let did = one(desk, act, number, &mut bulk.done.waiting).await;
            last = did.as_ref().is_ok_and(|did| *did).then_some(number).or(last);
            bulk.count(&number, did)?;
        }
    }
    // In a database, every replay waits at first. A node takes them in order, and removes their dead letters.
    let (end, is_database) = (Instant::now() + TAKEN_WITHIN, !desk.transport.capability().networked);
    while let Some(last) = last.filter(|_| is_database && bulk.done.waiting > 0 && Instant::now() < end) {
        sleep(TAKEN_WITHIN / 100).await;
        if desk.letters.show(last, soon()).await.map_err(failed)?.is_none() {
            bulk.done.waiting = 0;
        }
    }
    Ok(bulk.end())
}

async fn extent(desk: &DeadLetterDesk, filter: &DeadLetterFilter) -> Result<LetterExtent, CommandFailure> {
    let (mut extent, mut after) = (LetterExtent::default(), 0);
    loop {
        let page = desk.letters.list(filter, after, DEAD_LETTER_PAGE_MAX, soon()).await.map_err(failed)?;
        extent.count += u64::try_from(page.letters.len()).unwrap_or(u64::MAX);
        extent.last = page.letters.last().map_or(extent.last, |letter| letter.number);
        match page.next {
            Some(next) => after = next,
            None => return Ok(extent),
        }
    }
}

async fn one(
    desk: &DeadLetterDesk,
    act: LetterAction<'_>,
    number: u64,
    waiting: &mut u64,
) -> Result<bool, BulkTrouble> {
    let did = match act {
        LetterAction::Replay { node } => desk.letters.replay_on(number, node, soon()).await.map(|outcome| {
            *waiting += u64::from(outcome == ReplayOutcome::Waiting);
            outcome != ReplayOutcome::NotFound
        }),
        LetterAction::Discard => desk.letters.discard(number, soon()).await,
    };
    did.map_err(|error| match error.kind() {
        TransportErrorKind::Refused | TransportErrorKind::TooLarge => BulkTrouble::This(error.to_string()),
        _ => BulkTrouble::All(failed(error)),
    })
}

/// The numbers, page by page: a letter that is taken away does not move the others.
struct LetterPages<'a> {
    which: Option<&'a LetterSelection>,
    after: u64,
    last: u64,
}

impl LetterPages<'_> {
    async fn next(&mut self, desk: &DeadLetterDesk) -> Result<Option<Vec<u64>>, CommandFailure> {
        match self.which {
            None => Ok(None),
            Some(LetterSelection::Numbers(numbers)) => {
                self.which = None;
                Ok(Some(numbers.clone()))
            }
            Some(LetterSelection::Matching(filter)) => {
                let page = desk.letters.list(filter, self.after, PAGE, soon()).await.map_err(failed)?;
                match page.next {
                    Some(next) if next < self.last => self.after = next,
                    _ => self.which = None,
                }
                let numbers = page.letters.iter().map(|letter| letter.number);
                Ok(Some(numbers.filter(|number| *number <= self.last).collect()))
            }
        }
    }
}
