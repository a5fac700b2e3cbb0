//! The commands that wait for their time.
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Bound,
    time::SystemTime,
};

use tokio::task::AbortHandle;
use uuid::Uuid;

use crate::backend::transport::{DelayedCommand, DelayedPage, Outgoing};

/// The timers of delayed commands, by ID and in the order in which they were stored.
#[derive(Default)]
pub(super) struct DelayedJobs {
    timers: HashMap<Uuid, (u64, &'static str, AbortHandle)>,
    by_position: BTreeMap<u64, DelayedCommand>,
    last: u64,
    /// The copies of each job that has an idempotency key, until they are cancelled or settled.
    copies: BTreeSet<(u128, Uuid)>,
    job_of_copy: HashMap<Uuid, u128>,
}

impl DelayedJobs {
    pub(super) fn insert(
        &mut self,
        Outgoing { name, envelope, payload, .. }: Outgoing,
        due: SystemTime,
        timer: AbortHandle,
    ) {
        self.last += 1;
        self.timers.insert(envelope.id(), (self.last, name, timer));
        self.by_position
            .insert(self.last, DelayedCommand::new(self.last, name, envelope, due).with_payload(payload));
    }

    pub(super) fn remove(&mut self, id: &Uuid) -> Option<(&'static str, AbortHandle)> {
        let (position, name, timer) = self.timers.remove(id)?;
        self.by_position.remove(&position);
        Some((name, timer))
    }

    /// Returns `true` if another copy of the job is delayed.
    pub(super) fn add_copy(&mut self, job: u128, id: Uuid) -> bool {
        self.copies.insert((job, id));
        self.job_of_copy.insert(id, job);
        self.other_copies(id).any(|copy| self.contains_key(&copy))
    }

    pub(super) fn forget_copy(&mut self, id: Uuid) {
        if let Some(job) = self.job_of_copy.remove(&id) {
            self.copies.remove(&(job, id));
        }
    }

    pub(super) fn other_copies(&self, id: Uuid) -> impl Iterator<Item = Uuid> {
        let all =
            self.job_of_copy.get(&id).map(|&job| self.copies.range((job, Uuid::nil())..=(job, Uuid::max())));
        all.into_iter().flatten().map(|(_, copy)| *copy).filter(move |copy| *copy != id)
    }

    pub(super) fn find(&self, id: &Uuid) -> Option<&DelayedCommand> {
        self.by_position.get(&self.timers.get(id)?.0)
    }

    pub(super) fn contains_key(&self, id: &Uuid) -> bool {
        self.timers.contains_key(id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.timers.is_empty()
    }

    pub(super) fn page(&self, after: u64, limit: usize) -> DelayedPage {
        let mut later = self.by_position.range((Bound::Excluded(after), Bound::Unbounded));
        let commands: Vec<_> = later.by_ref().take(limit).map(|(_, command)| command.clone()).collect();
        let next = later.next().map(|(position, _)| position - 1);
        DelayedPage::new(commands, next)
    }
}
