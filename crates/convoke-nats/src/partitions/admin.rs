//! Shows and rewinds consumer groups, for operators.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime},
};

use super::assignment::PartitionAssignment;
use crate::{
    base::{
        error::Error,
        subjects::{NodeSubjects, StreamSource},
    },
    consumer::{ConsumerInfo, GroupRewind},
    jetstream::{api::ApiError, event_index::EventIndex},
    server::ServerAccess,
    stores::NodeRecords,
};

/// The most attempts to write a group's record while its members change it.
const ATTEMPTS_MAX: usize = 16;

/// The consumer groups of a namespace. Get it from [`NamespaceClient::groups`](crate::NamespaceClient::groups).
#[derive(Debug, Clone)]
pub struct ConsumerGroups {
    pub(crate) names: NodeSubjects,
    pub(crate) server: ServerAccess,
}

/// The progress of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupStatus {
    /// The service that the group belongs to.
    pub service: String,
    /// The name of the group.
    pub group: String,
    /// The nodes that its partitions are assigned to.
    pub nodes: Vec<String>,
    /// The wire names of the events that it reads.
    pub events: Vec<String>,
    /// The number of events that it has not acknowledged. Until its nodes apply a rewind, this counts events of all types.
    pub waiting: u64,
    /// The group has settled every event that was stored before this time. `None` if no event is waiting.
    pub settled_until: Option<SystemTime>,
}

/// The result of [`ConsumerGroups::rewind`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RewoundGroup {
    /// The sequence number from which the group reads again.
    pub sequence: u64,
    /// The time of the oldest event, if the stream may have dropped events that were stored after the requested time.
    pub dropped_before: Option<SystemTime>,
}

impl ConsumerGroups {
    /// Returns the status of every group, sorted by service and group.
    ///
    /// # Errors
    /// If JetStream is unavailable, if the namespace has no event stream, or if a newer release wrote a group's record.
    pub async fn list(&self) -> Result<Vec<GroupStatus>, Error> {
        let mut groups = Vec::new();
        for ((service, group), consumers) in self.consumers().await? {
            let record = self.record(&service, &group).await?.map(|(_, record)| record);
            let owners = record
                .iter()
                .flat_map(|record| record.ranges.iter().filter_map(|range| range.owner.as_deref()));
            let nodes: BTreeSet<_> =
                owners.filter_map(|owner| owner.split('/').next()).map(str::to_owned).collect();
            let pending = |info| record.as_ref()?.selection.pending_rewind(info);
            let rewound_to = consumers.iter().filter_map(pending).min();
            let busy = consumers.iter().filter(|info| info.waiting() > 0);
            let next = busy.map(ConsumerInfo::next_unacknowledged).chain(rewound_to).min();
            let mut waiting = consumers.iter().map(ConsumerInfo::waiting).sum();
            if let Some(from) = rewound_to {
                let end = self.events().info().await.map_err(unreadable)?.state.last_seq + 1;
                waiting = end.saturating_sub(from).max(waiting);
            }
            let oldest = match next {
                Some(next) => self.events().next(next).await.map_err(unreadable)?,
                None => None,
            };
            groups.push(GroupStatus {
                service,
                group,
                nodes: nodes.into_iter().collect(),
                events: record.map(|record| record.selection.names).unwrap_or_default(),
                waiting,
                settled_until: oldest.map(|(_, stored)| stored),
            });
        }
        Ok(groups)
    }

    /// Makes a group read again from the first event that was stored at or after `time`. Its nodes may be running or stopped.
    ///
    /// Use it after you restore the store from a backup. Events whose idempotency records the store still has are skipped, so
    /// an earlier `time` than necessary is safe. Events that were dead-lettered have no record, and run again. The group
    /// never goes back before a start that `GroupStart::Now` has fixed.
    ///
    /// # Errors
    /// If `time` is in the future, if there is no such group, if nodes of storage format 2 read it last, if a newer
    /// release wrote its record, or if JetStream is unavailable.
    pub async fn rewind(&self, service: &str, group: &str, time: SystemTime) -> Result<RewoundGroup, Error> {
        if time > SystemTime::now() {
            return Err(Error::config(format!("failed to rewind group {group}: the time is in the future")));
        }
        let unknown = || {
            Error::config(format!(
                "failed to rewind group {group}: service {service} has no such group; see `convoke group status`"
            ))
        };
        let consumers =
            self.consumers().await?.remove(&(service.to_owned(), group.to_owned())).ok_or_else(unknown)?;
        if consumers.iter().any(|info| info.name.contains('=') && info.read_until().is_none()) {
            return Err(Error::refused(format!(
                "failed to rewind group {group}: nodes of storage format 2 read it, and they cannot rewind; upgrade them first"
            )));
        }
        let stream = self.events().info().await.map_err(unreadable)?;
        let before = time.checked_sub(Duration::from_nanos(1)).unwrap_or(time);
        let kept = stream.first_kept()..stream.state.last_seq + 1;
        let sequence = self.events().first_after(before, kept).await.map_err(unreadable)?;
        let owner = Self { names: NodeSubjects::of_service(&self.names.namespace, service)?, ..self.clone() };
        let subject = owner.names.assignment_record(group);
        for _ in 0..ATTEMPTS_MAX {
            let (revision, mut record) = self.record(service, group).await?.ok_or_else(unknown)?;
            let start = owner.first_wanted(group, &record.selection.names).await?;
            // A rewind that some consumer has not applied yet must not be lost.
            let pending = consumers.iter().filter_map(|info| record.selection.pending_rewind(info));
            let id = uuid::Uuid::now_v7().as_u64_pair().0;
            record.selection.rewind = Some(GroupRewind { id, sequence: pending.fold(sequence, u64::min) });
            record.restart_ranges();
            let content = serde_json::to_vec(&record).map_err(Error::refused)?;
            if self.records().write(&subject, revision, content.into()).await? {
                return Ok(RewoundGroup {
                    sequence: sequence.max(start),
                    dropped_before: stream.begins_at().filter(|oldest| *oldest > time && start == 1),
                });
            }
        }
        Err(Error::unavailable(format!(
            "failed to rewind group {group}: its nodes are rebalancing; try again"
        )))
    }

    /// The consumers of the event stream that are in use, by service and group.
    async fn consumers(&self) -> Result<BTreeMap<(String, String), Vec<ConsumerInfo>>, Error> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for info in self.consumers_in_use(|name| name.contains("__group__")).await? {
            if let Some((service, group)) =
                info.name.split('=').next().and_then(|name| name.split_once("__group__"))
            {
                groups.entry((service.to_owned(), group.to_owned())).or_default().push(info);
            }
        }
        Ok(groups)
    }

    /// The consumers of the event stream that are in use and have a wanted name.
    pub(super) async fn consumers_in_use(
        &self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<ConsumerInfo>, Error> {
        let stream = self.names.stream(StreamSource::Events);
        let all = self.server.requests.consumers::<ConsumerInfo>(&stream, is_wanted).await;
        Ok(all.map_err(unreadable)?.into_iter().filter(|info| !info.is_retired()).collect())
    }

    async fn record(&self, service: &str, group: &str) -> Result<Option<(u64, PartitionAssignment)>, Error> {
        let subject = NodeSubjects::of_service(&self.names.namespace, service)?.assignment_record(group);
        let Some(record) = self.records().latest(&subject).await? else { return Ok(None) };
        let assignment = PartitionAssignment::decode(group, &record.content).map_err(Error::refused)?;
        Ok(assignment.map(|assignment| (record.revision, assignment)))
    }

    pub(super) fn records(&self) -> NodeRecords {
        NodeRecords::new(&self.server.link, &self.server.requests, &self.names.nodes_bucket())
    }

    pub(super) fn events(&self) -> EventIndex<'_> {
        EventIndex { requests: &self.server.requests, names: &self.names }
    }
}

pub(super) fn unreadable(error: ApiError) -> Error {
    Error::unavailable(format!(
        "failed to read the event stream: {error}; check the namespace and run `convoke doctor`"
    ))
}
