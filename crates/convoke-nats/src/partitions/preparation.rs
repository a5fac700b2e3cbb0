//! Fixes where each group starts to read its new event types, before the node attaches any consumer.
//!
//! A start is written once, to a record of the group, so all nodes and all partitions use the same one.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, UNIX_EPOCH},
};

use convoke_core::{
    backend::{
        backoff::Backoff,
        format::{RecordFormat, UnknownFields},
        transport::{GroupPlan, KnownGroups},
    },
    codec::Codec,
};
use serde::{Deserialize, Serialize};
use tokio::{sync::oneshot, time::sleep};

use super::{ConsumerGroups, admin::unreadable, assignment::PartitionAssignment};
use crate::{
    base::error::Error,
    connection::health::ServerStanding,
    consumer::{TypeStart, TypeStarts},
};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
const FORMAT: RecordFormat = RecordFormat::new("start record", 1);
/// Stands for the node's groups in its health.
const LABEL: &str = "of a group";

#[derive(Default, Serialize, Deserialize)]
struct StartRecord {
    starts: TypeStarts,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl ConsumerGroups {
    /// Runs until the starts are known, the plan is rejected or the node leaves. `done` receives the result.
    pub(crate) async fn prepare(self, plan: GroupPlan, done: oneshot::Sender<Result<(), Error>>) {
        let (server, mut backoff) = (&self.server, BACKOFF);
        while server.streams_ready().await {
            match server.work.leaving.run_until_cancelled(self.fix_starts(&plan)).await {
                Some(Ok(starts)) => {
                    server.starts.set(Some(starts));
                    server.health.hold_for_start(false);
                    server.health.consumer_runs(LABEL);
                    return drop(done.send(Ok(()))); // the start may have gone on without waiting
                }
                Some(Err(error)) if error.is_permanent() => {
                    server.health.set(ServerStanding::Failed(error.to_string()));
                    return drop(done.send(Err(error)));
                }
                Some(Err(error)) => server.health.consumer_waits(LABEL, error.to_string()),
                None => return,
            }
            server.work.leaving.run_until_cancelled(sleep(backoff.next_pause())).await;
        }
    }

    pub(crate) async fn fix_starts(
        &self,
        plan: &GroupPlan,
    ) -> Result<HashMap<&'static str, TypeStarts>, Error> {
        let mut known = KnownGroups::new();
        let mut end = None;
        if self.note_records(plan, &mut known).await? {
            // The end comes first, so that a consumer without a backlog has settled everything before it.
            let stream = self.events().info().await.map_err(unreadable)?;
            self.note_consumers(&mut known, stream.state.last_seq + 1).await?;
            end = Some((stream.state.last_seq + 1, stream.newest().map_or(UNIX_EPOCH, |(_, stored)| stored)));
        }
        // These are read last. Another node writes them before it creates what was noted above.
        let mut records = HashMap::new();
        for (group, ..) in plan.groups() {
            let (revision, record) = self.start_record(group).await?;
            note_names(&mut known, group, record.starts.keys().cloned());
            records.insert(group, (revision, record));
        }
        if let Some((end, newest)) = end {
            let mut counts = HashMap::new();
            for (group, _, types) in plan.groups() {
                let read = &known[&Some(group.to_owned())].next;
                for name in types.into_iter().filter(|name| !read.contains_key(*name)) {
                    counts.insert(name, self.events().count(name).await.map_err(unreadable)?);
                }
            }
            let count = |name: &str| counts.get(name).copied().unwrap_or(0);
            let added = plan.added_types(&known, end, count).map_err(Error::refused)?;
            for (group, (revision, record)) in &mut records {
                let before = record.starts.len();
                let starts = added.iter().filter(|added| added.group == *group);
                record.starts.extend(
                    starts.filter_map(|added| {
                        Some((added.name.to_owned(), TypeStart::new(added.first?, newest)))
                    }),
                );
                let content = serde_json::to_vec(record).map_err(Error::refused)?.into();
                if record.starts.len() > before
                    && !self.records().write(&self.start_subject(group), *revision, content).await?
                {
                    return Err(Error::unavailable("another node is choosing the group's start"));
                }
            }
        }
        Ok(records.into_iter().map(|(group, (_, record))| (group, record.starts)).collect())
    }

    /// Notes the types in the groups' partition records. Returns `true` if a group may be new to a type, or has run under two names.
    async fn note_records(&self, plan: &GroupPlan, known: &mut KnownGroups) -> Result<bool, Error> {
        let mut is_changed = false;
        for (group, name, types) in plan.groups() {
            let types = types.into_iter().map(str::to_owned);
            let record = self.records().latest(&self.names.assignment_record(group)).await?;
            let read = match record.map(|record| PartitionAssignment::decode(group, &record.content)) {
                Some(Ok(Some(record))) => record.selection.names,
                Some(Err(_)) => types.clone().collect(), // the rebalancer reports a newer release's record
                Some(Ok(None)) | None => Vec::new(),
            };
            is_changed |= types.into_iter().any(|name| !read.contains(&name));
            is_changed |=
                name != group && self.records().latest(&self.names.assignment_record(name)).await?.is_some();
            note_names(known, group, read);
        }
        Ok(is_changed)
    }

    /// Notes what the service's consumers read or have read, and the handlers of their groups.
    async fn note_consumers(&self, known: &mut KnownGroups, end: u64) -> Result<(), Error> {
        let prefix = format!("{}__", self.names.service); // no service has `__` in its name
        let mut found = BTreeMap::<_, BTreeMap<_, u64>>::new();
        for info in
            self.consumers_in_use(|name| name.starts_with(&prefix) && !name.contains("__view__")).await?
        {
            let Some(owner) = info.name.strip_prefix(&prefix).and_then(|name| name.split('=').next()) else {
                continue;
            };
            let group = owner.strip_prefix("group__").map(str::to_owned);
            if group.is_none() && owner.contains("__") {
                continue; // a view or a projection
            }
            let positions = found.entry(group).or_default();
            for (name, next) in info.unsettled_from(&self.names, end) {
                positions.entry(name).and_modify(|lowest| *lowest = next.min(*lowest)).or_insert(next);
            }
        }
        for (group, positions) in found {
            let record = match &group {
                Some(group) => self.records().latest(&self.names.assignment_record(group)).await?,
                None => None,
            };
            let record = record.and_then(|record| PartitionAssignment::decode("", &record.content).ok()?);
            let known = known.entry(group).or_default();
            known.next.extend(positions);
            known.handlers = record.map(|record| record.handlers).unwrap_or_default();
        }
        Ok(())
    }

    /// The first sequence number at which the group handles an event with one of these names.
    pub(super) async fn first_wanted(&self, group: &str, names: &[String]) -> Result<u64, Error> {
        let (_, record) = self.start_record(group).await?;
        self.events().first_wanted(&record.starts, names).await.map_err(unreadable)
    }

    async fn start_record(&self, group: &str) -> Result<(u64, StartRecord), Error> {
        let Some(record) = self.records().latest(&self.start_subject(group)).await? else {
            return Ok((0, StartRecord::default()));
        };
        FORMAT.check(group, Codec::Json, &record.content).map_err(Error::refused)?;
        // A deleted record is empty. The group's consumers still have their positions.
        Ok((record.revision, serde_json::from_slice(&record.content).unwrap_or_default()))
    }

    fn start_subject(&self, group: &str) -> String {
        format!("$KV.{}.starts.{}.{group}", self.names.nodes_bucket(), self.names.service)
    }
}

/// Notes that a group reads these types, at positions that only its consumers know.
fn note_names(known: &mut KnownGroups, group: &str, names: impl IntoIterator<Item = String>) {
    let next = &mut known.entry(Some(group.to_owned())).or_default().next;
    for name in names {
        next.entry(name).or_insert(1);
    }
}
