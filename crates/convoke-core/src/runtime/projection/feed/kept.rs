//! Reading the history.
use std::{pin::pin, sync::Arc, time::Duration};

use tokio::time::{Instant, timeout};

use super::{BATCH_MAX, FedEvent, Feed, LOOK_EVERY, SHORT_ROUND, gap, replaced};
use crate::{
    backend::projection::{HistoryPage, KEEPER, LOCAL_EPOCH, Place, ProjectionKey, ProjectionRecord},
    runtime::projection::{
        Projection,
        history::{check_format, event_of},
        writer::Halt,
    },
};

/// The part of the stream of which the history has every event of some names.
struct Coverage {
    since: Place,
    until: Place,
    /// True if the history lacks nothing before `since` either, or an operator has accepted what it lacks.
    is_whole: bool,
}

impl Feed<'_> {
    /// Returns kept events for a projection whose position lies before the stream's `start`. If there are no more, it
    /// moves the position to where the history ends.
    pub(super) async fn before_stream(
        &mut self,
        record: &mut ProjectionRecord,
        start: Place,
    ) -> Result<Vec<FedEvent>, Halt> {
        // The coverage is read first, so that the page has every row that it covers.
        let coverage = self.coverage().await?;
        let until = match (&coverage, record.complete_since) {
            (Some(kept), None) if kept.since <= start => start.max(kept.until),
            (_, None) => start,
            (Some(kept), Some(_)) if kept.since <= record.position && record.position < kept.until => {
                kept.until
            }
            _ if record.position.epoch != start.epoch => return Err(replaced(start)),
            _ => {
                let first = record.position.sequence + 1;
                let problem = format!(
                    "the stream dropped events {first} to {start} before they were read, and the history lacks them"
                );
                // What the history does have must not be skipped.
                let resumes = coverage.filter(|kept| record.position < kept.since && kept.since < start);
                return Err(gap(problem, resumes.map_or(start, |kept| kept.since)));
            }
        };
        let coverage = coverage.filter(|kept| start <= kept.until);
        let has_all = start.sequence == 0 || coverage.as_ref().is_some_and(|kept| kept.is_whole);
        if record.complete_since.is_none() && !has_all && !self.projection.is_keeper() {
            record.incomplete = Some(format!(
                "it may lack events: the stream has dropped its first {start}, and the history does not cover them"
            ));
        }
        let events = if self.projection.is_keeper() { Vec::new() } else { self.page(record, until).await? };
        self.has_more = true;
        if events.is_empty() {
            (record.position, record.last_read, record.obstacle) = (until, None, None);
            if start.sequence == 0 || coverage.is_some_and(|kept| kept.since <= start) {
                record.complete_since.get_or_insert(until);
            }
        }
        Ok(events)
    }

    /// Marks a projection as incomplete if it was just built, and the history of its events has gaps.
    pub(super) async fn note_gaps(&self, record: &mut ProjectionRecord) -> Result<(), Halt> {
        let mut gaps = 0;
        for name in self.projection.names.iter().filter(|_| !self.projection.is_keeper()) {
            gaps += self.keeper(name).await?.map_or(0, |keeper| keeper.open_gaps());
        }
        if gaps > 0 {
            record.skipped += gaps;
            record.incomplete =
                Some(format!("it may lack events: it was built from a history with {gaps} gaps"));
        }
        Ok(())
    }

    /// Reads the record of the projection that keeps an event type.
    async fn keeper(&self, name: &str) -> Result<Option<ProjectionRecord>, Halt> {
        let key = ProjectionKey::new(&self.projection.key.scope, format!("{KEEPER}{name}"));
        let stored = self.projection.store.load(&key).await?;
        Ok(stored.map(|stored| ProjectionRecord::decode(&stored)).transpose()?)
    }

    /// Returns `None` if one of the names is not kept, or if the projection writes the history itself.
    async fn coverage(&self) -> Result<Option<Coverage>, Halt> {
        let mut all: Option<Coverage> = None;
        for name in self.projection.names.iter().filter(|_| !self.projection.is_keeper()) {
            let Some(keeper @ ProjectionRecord { complete_since: Some(since), position: until, .. }) =
                self.keeper(name).await?
            else {
                return Ok(None);
            };
            let all = all.get_or_insert(Coverage { since, until, is_whole: true });
            all.is_whole &= keeper.incomplete_history().is_none();
            (all.since, all.until) = (all.since.max(since), all.until.min(until));
        }
        Ok(all)
    }

    async fn page(&self, record: &ProjectionRecord, until: Place) -> Result<Vec<FedEvent>, Halt> {
        let Projection { store, key, names, is_local, .. } = self.projection;
        let rows =
            store.history(&key.scope, HistoryPage::new(names, record.position.into(), BATCH_MAX)).await?;
        let rows = rows.into_iter().take_while(|row| Place::from(row.position) <= until);
        // Even a restored stream holds nothing older than its retention.
        let recent = self
            .node
            .transport
            .event_retention()
            .map_or(Duration::MAX, |kept| kept.max(self.node.config.retention));
        let mut fed = Vec::new();
        for row in rows {
            let event = event_of(&row).map(Arc::new);
            // It is no obstacle, which an operator could skip.
            if event.is_err()
                && let Err(newer) = check_format(&row)
            {
                self.node.newer_records.report(&newer);
                return if fed.is_empty() { Err(Halt::Outage(newer.to_string())) } else { Ok(fed) };
            }
            // The history holds each ID once, so only the stream can repeat an event, and only a recent one.
            let may_repeat = !is_local && !row.stored.elapsed().is_ok_and(|age| age > recent);
            fed.push(FedEvent { place: row.position.into(), is_from_stream: false, may_repeat, event });
        }
        Ok(fed)
    }

    /// Returns the next events of a node without a broker, whose bus appends them to the history.
    pub(super) async fn next_appended(
        &mut self,
        record: &mut ProjectionRecord,
    ) -> Result<Vec<FedEvent>, Halt> {
        let Projection { store, key, names, .. } = self.projection;
        let bus = self.node.transport.in_process().expect("a local projection has the in-process bus");
        let ends_round = !record.has_caught_up && record.position.sequence >= self.target;
        if ends_round || (self.has_more && self.looked.elapsed() >= LOOK_EVERY) {
            (record.end, self.looked) = (store.last_appended(&key.scope, names).await?, Instant::now());
        }
        if ends_round {
            record.has_caught_up = self.target > 0 && self.round_began.elapsed() <= SHORT_ROUND;
            (self.target, self.round_began) = (record.end, self.looked);
        }
        let mut appended = pin!(bus.history_written());
        appended.as_mut().enable(); // before the read, so that no event is missed
        let events = self.page(record, Place { epoch: LOCAL_EPOCH, sequence: u64::MAX }).await?;
        self.has_more = events.len() >= BATCH_MAX;
        if events.is_empty() {
            let is_news = !record.has_caught_up
                || record.behind_since.is_some()
                || record.obstacle.is_some()
                || ends_round;
            (record.has_caught_up, record.behind_since, record.obstacle) = (true, None, None);
            if !is_news {
                let _ = timeout(LOOK_EVERY, appended).await; // another process may share the database
            }
        }
        Ok(events)
    }
}
