//! Reads the history, and the records of the projections that write it.
use std::{sync::Arc, time::Duration};

use super::{
    BATCH_MAX, FedEvent,
    verdict::{Coverage, bridge},
};
use crate::{
    backend::projection::{HistoryPage, KEEPER, Place, ProjectionKey, ProjectionRecord, counted_gaps},
    in_process::InProcess,
    runtime::{
        node::NodeInner,
        projection::{
            Projection, Sink,
            history::{check_format, event_of},
            writer::Halt,
        },
    },
};

/// Returns kept events for a projection whose position is before the stream's `start`. If there are no more, it moves the
/// position to where the history ends.
pub(super) async fn before_stream(
    projection: &Projection,
    node: &NodeInner,
    record: &mut ProjectionRecord,
    start: Place,
) -> Result<Vec<FedEvent>, Halt> {
    let bridge = match projection.sink {
        // The history cannot be filled from itself.
        Sink::History(_) => bridge(record, None, start)?,
        Sink::Handlers(_) => {
            // The coverage is read first, so that the page has every row that it covers.
            let bridge = bridge(record, coverage(projection).await?, start)?;
            if bridge.is_incomplete {
                record.incomplete = Some(format!(
                    "it may lack events: the stream has dropped its first {start}, and the history does not cover them"
                ));
            }
            let events = page(projection, node, record.position, bridge.until).await?;
            if !events.is_empty() {
                return Ok(events);
            }
            bridge
        }
    };
    (record.position, record.last_read, record.obstacle) = (bridge.until, None, None);
    if bridge.is_seamless {
        record.complete_since.get_or_insert(bridge.until);
    }
    Ok(Vec::new())
}

/// Marks a projection that was just built as incomplete if the history of its events has gaps.
pub(super) async fn note_gaps(projection: &Projection, record: &mut ProjectionRecord) -> Result<(), Halt> {
    let Sink::Handlers(_) = projection.sink else { return Ok(()) };
    let mut gaps = 0;
    for name in &projection.names {
        gaps += keeper(projection, name).await?.map_or(0, |keeper| keeper.open_gaps());
    }
    if gaps > 0 {
        record.skipped += gaps;
        record.incomplete =
            Some(format!("it may lack events: it was built from a history with {}", counted_gaps(gaps)));
    }
    Ok(())
}

/// Reads the record of the projection that keeps an event type.
async fn keeper(projection: &Projection, name: &str) -> Result<Option<ProjectionRecord>, Halt> {
    let key = ProjectionKey::new(&projection.key.scope, format!("{KEEPER}{name}"));
    Ok(projection.store.load(&key).await?.as_ref().map(ProjectionRecord::decode).transpose()?)
}

/// Returns `None` if one of the projection's event types is not kept.
async fn coverage(projection: &Projection) -> Result<Option<Coverage>, Halt> {
    let mut all: Option<Coverage> = None;
    for name in &projection.names {
        let Some(keeper) = keeper(projection, name).await? else { return Ok(None) };
        let Some(since) = keeper.complete_since else { return Ok(None) };
        let all = all.get_or_insert(Coverage { since, until: keeper.position, is_whole: true });
        all.is_whole &= keeper.incomplete_history().is_none();
        (all.since, all.until) = (all.since.max(since), all.until.min(keeper.position));
    }
    Ok(all)
}

/// Returns one batch of the kept events that follow `after`, up to and including `until`.
pub(super) async fn page(
    Projection { store, key, names, is_local, .. }: &Projection,
    node: &NodeInner,
    after: Place,
    until: Place,
) -> Result<Vec<FedEvent>, Halt> {
    let rows = store.history(&key.scope, HistoryPage::new(names, after.into(), BATCH_MAX)).await?;
    // Even a restored stream holds nothing older than its retention.
    let recent =
        node.transport.event_retention().map_or(Duration::MAX, |kept| kept.max(node.config.retention));
    // Without a broker, the outbox may still relay an event again, to the service's first stream.
    let is_durable = node.transport.in_process().is_some_and(InProcess::is_durable);
    let recent = if is_durable { node.config.retention } else { recent };
    let mut fed = Vec::new();
    for row in rows.into_iter().take_while(|row| Place::from(row.position) <= until) {
        let event = event_of(&row).map(Arc::new);
        // A row of a newer release is an outage, because an operator could skip an obstacle.
        if event.is_err()
            && let Err(newer) = check_format(&row)
        {
            node.newer_records.report(&newer);
            return if fed.is_empty() { Err(Halt::Outage(newer.to_string())) } else { Ok(fed) };
        }
        // The history holds each ID once, so only the stream can repeat an event, and only a recent one.
        let may_repeat = (is_durable || !is_local) && !row.stored.elapsed().is_ok_and(|age| age > recent);
        fed.push(FedEvent { place: row.position.into(), is_from_stream: false, may_repeat, event });
    }
    Ok(fed)
}
