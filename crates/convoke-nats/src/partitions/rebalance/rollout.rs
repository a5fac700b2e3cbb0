//! A member's part when the group's selection changes: when its own event types are read, and which consumer it shares.

use tokio::{sync::oneshot, time::Instant};

use super::PartitionRebalancer;
use crate::{
    base::{error::Error, subjects::StreamSource},
    consumer::GroupSelection,
    partitions::membership::GONE_AFTER,
};

/// How far the group has followed this member's event types.
#[derive(Default)]
pub(super) struct Rollout {
    /// Told when the member is ready.
    pub(super) attached: Option<oneshot::Sender<Result<(), Error>>>,
    /// True if the group did not read all of this member's types when it joined.
    adds_names: bool,
    /// True if the group lacked one of this member's types or handlers when it joined.
    adds_work: bool,
    /// The ranges' generations when it first had them all. Consumers of lower generations skip those types.
    pub(super) generations: Option<Vec<u64>>,
    /// The selection that the consumer of events without a key is known to follow.
    unkeyed: Option<GroupSelection>,
    /// Since when the record has had a range that waits for a member with some name, and the ranges' generations then.
    needs: Option<(Instant, Vec<u64>)>,
}

impl Rollout {
    pub(super) fn needs_unmet(&self) -> bool {
        self.needs.as_ref().is_some_and(|(since, _)| since.elapsed() >= GONE_AFTER)
    }
}

impl PartitionRebalancer {
    /// Holds readiness back until the group reads this member's types. An event that is published before then could be
    /// overtaken by later events of its key.
    pub(super) fn await_selection(&self) {
        self.shared
            .server
            .health
            .consumer_waits(&self.selection_label(), "the group does not read its event types yet");
    }

    fn selection_label(&self) -> String {
        format!("{}=*", self.shared.name)
    }

    /// Notes a new version of the record.
    pub(super) fn note_selection(&mut self) {
        let Some((_, known)) = &self.known else { return };
        let adds_names = self.names.iter().any(|name| !known.selection.names.contains(name));
        self.rollout.adds_names |= adds_names;
        if adds_names || !self.handlers.is_subset(&known.handlers) {
            (self.rollout.adds_work, self.rollout.generations) = (true, None);
        } else if self.rollout.generations.is_none() {
            self.rollout.generations = Some(known.ranges.iter().map(|range| range.generation).collect());
        }
        let waiting: Vec<_> =
            known.ranges.iter().map(|range| range.needs.as_ref().map_or(0, |_| range.generation)).collect();
        let before = self.rollout.needs.take();
        if waiting.iter().any(|generation| *generation > 0) {
            self.rollout.needs =
                before.filter(|(_, known)| *known == waiting).or(Some((Instant::now(), waiting)));
        }
    }

    /// Follows the record's selection, once the ranges are assigned.
    pub(super) async fn follow_selection(&mut self) -> Result<(), Error> {
        let view = self.view();
        if !self.rollout.adds_work || view.has_format_2 && !self.rollout.adds_names {
            self.tell_ready();
        } else if view.has_format_2 && self.rollout.attached.is_some() {
            tracing::warn!(
                group = self.group,
                "events of the group's new types are delayed until its nodes of the previous Convoke release have stopped"
            );
            self.tell_ready();
        }
        let Some((_, known)) = self.known.as_ref().filter(|_| view.all_follow_positions() && !self.leaving)
        else {
            return Ok(());
        };
        if self.rollout.unkeyed.as_ref() != Some(&known.selection) {
            if self.shared.select_unkeyed(&known.selection).await? {
                self.unkeyed.restart();
            }
            self.rollout.unkeyed = Some(known.selection.clone());
        }
        if self.rollout.attached.is_some() && !self.stands_by && self.ranges_have_switched().await? {
            self.tell_ready();
        }
        Ok(())
    }

    /// Returns `true` if no range is still read by a consumer that lacks this member's types, or by a member that this one
    /// takes over from.
    async fn ranges_have_switched(&self) -> Result<bool, Error> {
        let (Some((_, known)), Some(generations)) = (&self.known, &self.rollout.generations) else {
            return Ok(false);
        };
        let consumers = self.shared.consumer_names(&self.shared.names.stream(StreamSource::Events)).await?;
        let is_outdated = |index: usize| {
            let prefix = format!("{}=", self.label(index));
            let mut found =
                consumers.iter().filter_map(|name| name.strip_prefix(&prefix)?.parse::<u64>().ok());
            known.ranges[index].owner.is_some() && found.any(|generation| generation < generations[index])
        };
        let members = self.view().members;
        let mut owners = known.ranges.iter().filter_map(|range| range.owner.as_ref());
        let takes_over = members.get(&self.members.me) == Some(&true)
            && owners.any(|owner| members.get(owner) == Some(&false));
        Ok(!takes_over && !(0..generations.len()).any(is_outdated))
    }

    fn tell_ready(&mut self) {
        if let Some(attached) = self.rollout.attached.take() {
            self.shared.server.health.consumer_runs(&self.selection_label());
            drop(attached.send(Ok(()))); // the start may have gone on without waiting
        }
    }
}
