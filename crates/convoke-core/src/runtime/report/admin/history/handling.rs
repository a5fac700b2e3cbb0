//! What this service's groups and projections did with an event.
use super::{
    PageSearch,
    page::{HistoryDetail, UNFINISHED, UNKNOWN},
};
use crate::{
    BoxError,
    backend::{
        projection::{LOCAL_EPOCH, Place, ProjectionKey, ProjectionRecord},
        scopes::{RANGES, range_label},
        store::{ClaimKey, ClaimStatus, VersionedRecord},
        transport::{Incoming, PARTITIONS, ProgressRecord, StreamMark, partition_of},
    },
};

/// The group that stores events for workflows, which are shown as jobs instead.
const WAITS: &str = "waits";

impl PageSearch<'_> {
    pub(super) async fn handling_of(&self, event: &Incoming) -> Result<Vec<HistoryDetail>, BoxError> {
        let mut details = Vec::new();
        for handler in &self.search.node.activity.handlers {
            let info = &handler.info;
            match (info.read.projection, info.options.group) {
                _ if info.name != &*event.name => {}
                (Some(name), _) => {
                    details.push(self.detail(name, self.in_projection(name, event).await?, None, None))
                }
                (_, Some(group)) if group != WAITS => {
                    details.push(self.detail(
                        &info.title,
                        self.in_group(group, &info.title, event).await?,
                        None,
                        None,
                    ));
                }
                _ => {}
            }
        }
        Ok(details)
    }

    async fn in_group(&self, group: &str, handler: &str, event: &Incoming) -> Result<&'static str, BoxError> {
        let (stores, identity) = (&self.search.node.stores, &self.search.node.identity);
        let claim =
            ClaimKey { scope: identity.group_scope(group, handler), key: event.envelope.id().to_string() };
        match stores.idempotency.look(&claim).await? {
            ClaimStatus::Done(_) => return Ok("handled"),
            ClaimStatus::Held { .. } => return Ok("running"),
            ClaimStatus::Free { .. } => return Ok(UNFINISHED),
            _ => {}
        }
        let Some((position, stored)) =
            event.position.zip(event.stored).filter(|(at, _)| at.epoch != LOCAL_EPOCH)
        else {
            return Ok(UNKNOWN);
        };
        for count in (0..=RANGES.ilog2()).map(|halved| RANGES >> halved) {
            let index = usize::from(partition_of(self.search.key)) * count / usize::from(PARTITIONS);
            let scope = identity.progress_scope(group, &range_label(index, count));
            let record = VersionedRecord::<ProgressRecord>::load(&stores.inbox, scope).await?.value;
            if record.is_in_epoch(position.epoch)
                && record.has_handled(&event.name, handler, StreamMark::new(position, stored))
            {
                // Only the claim told a handled event from one that was dead-lettered long ago.
                return Ok("settled");
            }
        }
        Ok(UNKNOWN)
    }

    async fn in_projection(&self, name: &str, event: &Incoming) -> Result<&'static str, BoxError> {
        let store = self.search.node.stores.outbox.as_ref().and_then(|outbox| outbox.projections());
        let Some((store, place)) = store.zip(event.position.map(Place::from)) else { return Ok(UNKNOWN) };
        let Some(stored) =
            store.load(&ProjectionKey::new(self.search.node.identity.service_scope(), name)).await?
        else {
            return Ok(UNKNOWN);
        };
        let record = ProjectionRecord::decode(&stored)?;
        let place = Place { epoch: record.alias.unwrap_or_default().resolve(place.epoch), ..place };
        Ok(match record.position >= place {
            true if record.skipped == 0 && record.incomplete.is_none() => "applied",
            true => "passed, but the projection lacks some events",
            // Without a broker, a projection counts the kept events, and not those of the bus.
            false if record.position.epoch != place.epoch => UNKNOWN,
            false if record.obstacle.is_some() => "waiting, because the projection has stopped",
            false => "waiting",
        })
    }
}
