//! Reports and ends the subscriptions for which no process has handlers.
use std::{sync::Arc, time::Duration};

use tokio::time::sleep;
use tracing::{debug, warn};

use super::{
    DurableBus,
    record::{HISTORY, TICK},
    remove_rows,
    rows::{GROUP, continues_after},
    subscribers::COPY_VALID_FOR,
};
use crate::{
    BoxError,
    backend::{
        projection::{KEEPER, ProjectionKey, ProjectionRecord},
        queue::{PAGE_MAX, RowQuery},
    },
    in_process::InProcess,
};

/// Longer than a restart usually takes.
const REPORTED_AFTER: Duration = Duration::from_secs(9);
/// As long as NATS keeps events by default. Only the time in which the service is running counts.
const ENDED_AFTER: Duration = Duration::from_hours(7 * 24);
const TIDY_EVERY: Duration = Duration::from_secs(30);

impl InProcess {
    /// Ends the unread subscriptions of a group, or of `history:` and a wire name. Returns their wire names.
    ///
    /// # Errors
    /// Returns an error if the bus has no database, or if that fails.
    #[doc(hidden)]
    pub async fn forget_group(&self, group: &str) -> Result<Vec<String>, BoxError> {
        let table = self.table().ok_or("the database has no table for messages")?;
        table.end_unread(Duration::ZERO, Some(group)).await
    }
}

impl DurableBus {
    pub(in crate::in_process) fn warnings(&self) -> Vec<String> {
        let (unread, service) = (self.known.lock().record.unread_for(REPORTED_AFTER), &self.service);
        let unread = unread.iter().map(|(subscriber, name)| {
            let group = shown(subscriber, name);
            format!(
                "no process reads `{name}` for `{group}`, whose subscription ends after 7 days: start one, or run \
                 `convoke group forget {service} {group} --yes`"
            )
        });
        self.stalls.shown(|_, problem| problem.clone()).into_iter().chain(unread).collect()
    }

    pub(super) async fn tidy_up(self: Arc<Self>) {
        // The first round is early, so that a service which only runs briefly has one.
        sleep(TICK).await;
        loop {
            if let Err(error) = self.end_unread(ENDED_AFTER, None).await {
                debug!(%error, "failed to end unread subscriptions; retrying");
            }
            let _ = self.drop_settled_originals().await; // the next round tries again
            sleep(TIDY_EVERY).await;
        }
    }

    async fn end_unread(&self, time: Duration, only: Option<&str>) -> Result<Vec<String>, BoxError> {
        self.refresh().await?;
        let mut unread = self.known.lock().record.unread_for(time);
        unread.retain(|(subscriber, name)| only.is_none_or(|only| only == shown(subscriber, name)));
        for (subscriber, name) in &unread {
            warn!(
                group = shown(subscriber, name),
                event = name,
                "ending a subscription that no process reads"
            );
            // This is first, so that it is repeated after a crash.
            self.drop_events(subscriber, name).await?;
            self.change(|record| {
                !record.is_read(subscriber, name)
                    && record.subscriptions.get_mut(name).is_some_and(|all| all.remove(subscriber).is_some())
            })
            .await?;
            sleep(COPY_VALID_FOR * 2).await;
            self.drop_events(subscriber, name).await?;
        }
        Ok(unread.into_iter().map(|(_, name)| name).collect())
    }

    /// Deletes a group's waiting events. The history keeps its events, but its projections will lack the later ones.
    async fn drop_events(&self, subscriber: &str, name: &str) -> Result<(), BoxError> {
        if subscriber == HISTORY {
            return self.mark_projections(name).await;
        }
        let query = RowQuery::Due { queue: subscriber, names: &[name], except: &[], until: 0, after: 0 };
        loop {
            let page = self.settings.store.read(&self.scope, query, PAGE_MAX).await?;
            self.refresh().await?;
            if self.known.lock().record.is_read(subscriber, name) {
                return Ok(());
            }
            remove_rows(&*self.settings.store, &self.scope, page.iter().collect()).await?;
            if continues_after(&page, PAGE_MAX).is_none() {
                return Ok(());
            }
        }
    }

    async fn mark_projections(&self, name: &str) -> Result<(), BoxError> {
        let Some(store) = &self.settings.projections else { return Ok(()) };
        for stored in self.stored_projections().await? {
            let mut record = ProjectionRecord::decode(&stored)?;
            if record.incomplete.is_none() && record.events.iter().any(|event| event == name) {
                record.incomplete =
                    Some(format!("it may lack events: its subscription to `{name}` had ended"));
                store
                    .save(
                        &ProjectionKey::new(&self.scope, &stored.name),
                        &record.encode(),
                        Some(stored.version),
                    )
                    .await?;
            }
        }
        Ok(())
    }
}

/// The name of a subscription for operators.
fn shown(subscriber: &str, name: &str) -> String {
    subscriber.strip_prefix(GROUP).map_or_else(|| format!("{KEEPER}{name}"), str::to_owned)
}
