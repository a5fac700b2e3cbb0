//! Subscribes for a node's handlers, and keeps the node listed in the service's record.
use std::{sync::Arc, time::Duration};

use futures_util::future::try_join_all;
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tracing::{debug, warn};

use super::{
    DurableBus,
    record::{HISTORY, Process, ServiceRecord, TICK},
    subscribers::COPY_VALID_FOR,
};
use crate::{
    backend::{
        projection::{ProjectionRecord, StoredProjection},
        scopes,
        store::{StoreError, StoreErrorKind, VersionedRecord},
        transport::{GroupPlan, TransportHealth},
    },
    in_process::InProcess,
    runtime::{
        node::{AWAY_MAX, NodeInner},
        projection::HistoryWriter,
    },
};

const READ_EVERY: Duration = Duration::from_secs(1);
/// How long a start waits for its subscriptions. After that, only readiness does.
const START_WAIT: Duration = Duration::from_secs(3);
/// How long a start waits for the app's health checks.
const FIRST_CHECK_WAIT: Duration = Duration::from_millis(500);
/// The time in which a process of 0.1.3 learns of new groups.
const OLD_RELEASE_WAIT: Duration = Duration::from_secs(2);

impl DurableBus {
    /// It precedes the relay and the handlers.
    pub(super) async fn join(
        self: &Arc<Self>,
        node: &Arc<NodeInner>,
        plan: &GroupPlan,
        tasks: &mut JoinSet<()>,
    ) {
        let is_unchecked = !passes_checks(node, FIRST_CHECK_WAIT).await;
        {
            let mut known = self.known.lock();
            known.own.jobs = Some(node.endpoints.keys().map(|name| (*name).to_owned()).collect());
            (known.is_subscribing, known.own.is_unchecked) = (!known.own.handles.is_empty(), is_unchecked);
        }
        if let Some(store) = self.settings.projections.clone() {
            let settings = (node.config.limits, node.tenant_header.clone());
            let writer = HistoryWriter::new(store, self.scope.clone(), [].into_iter(), Vec::new(), settings);
            let _ = self.history_for_others.set(Arc::new(writer)); // a node starts once
        }
        let views = node.activity.handlers.iter().filter(|one| one.info.options.view);
        let viewed: Vec<_> = views.map(|one| one.info.name).collect();
        let (subscribed, in_force) = oneshot::channel();
        tasks.spawn(self.clone().stay_listed(
            node.clone(),
            !viewed.is_empty() || !plan.plain.is_empty(),
            subscribed,
        ));
        tasks.spawn(self.clone().tidy_up());
        let started = async {
            let _ = in_force.await; // the task outlives this call
            let was_unkept = viewed.iter().any(|name| self.known.lock().record.unkept.contains(*name));
            if was_unkept || !viewed.is_empty() && self.has_kept(&viewed).await {
                node.view_gaps.warn_of_empty_start();
            }
        };
        let _ = timeout(START_WAIT, started).await; // the task goes on
    }

    async fn has_kept(&self, names: &[&'static str]) -> bool {
        let Some(store) = &self.settings.projections else { return false };
        store.last_appended(&self.scope, names).await.is_ok_and(|last| last > 0)
    }

    async fn stay_listed(
        self: Arc<Self>,
        node: Arc<NodeInner>,
        mut needs_all_events: bool,
        subscribed: oneshot::Sender<()>,
    ) {
        while let Err(error) = self.subscribe().await {
            warn!(%error, "failed to store the node's subscriptions; retrying");
            sleep(READ_EVERY).await;
        }
        let _ = subscribed.send(()); // the start may not have waited
        let first_tick = self.known.lock().record.tick;
        let (mut tick, mut since) = (first_tick, Instant::now());
        loop {
            sleep(READ_EVERY).await;
            let is_unchecked = self.known.lock().own.is_unchecked;
            if is_unchecked && passes_checks(&node, AWAY_MAX).await {
                self.known.lock().own.is_unchecked = false;
            }
            let _ = self.write_deferred().await; // for a node without readers; the next round tries again
            if let Err(error) = self.heartbeat((since.elapsed() >= TICK).then_some(tick)).await {
                debug!(%error, "failed to renew the node's subscriptions; retrying");
            }
            let known = self.known.lock();
            if known.record.tick != tick {
                (tick, since) = (known.record.tick, Instant::now());
            }
            // A killed predecessor is still listed, but has no later heartbeat.
            let has_company =
                known.record.processes.iter().any(|(id, one)| *id != self.id && one.seen > first_tick);
            if has_company && std::mem::take(&mut needs_all_events) {
                warn!(
                    "another process uses this database, and views and per-node handlers miss the events that it relays; \
                     use a group or a projection, or set NATS_URL"
                );
            }
        }
    }

    /// Returns once every process stores events for this node's handlers.
    async fn subscribe(&self) -> Result<(), StoreError> {
        self.subscribe_stored_projections().await?;
        self.heartbeat(None).await?;
        let (is_beside_old, is_subscribing) = {
            let known = self.known.lock();
            (known.record.processes.values().any(Process::ignores_subscriptions), known.is_subscribing)
        };
        if is_beside_old {
            warn!(
                "a process of Convoke 0.1.3 uses this database; until it stops, new projections and stopped groups miss its events"
            );
        }
        if is_subscribing {
            sleep(if is_beside_old { OLD_RELEASE_WAIT } else { COPY_VALID_FOR * 2 }).await;
        }
        self.known.lock().is_subscribing = false;
        Ok(())
    }

    /// Begins a new record with the projections that an earlier release has left.
    async fn subscribe_stored_projections(&self) -> Result<(), StoreError> {
        self.refresh().await?;
        if self.known.lock().record.tick > 0 {
            return Ok(());
        }
        let stored = self.stored_projections().await?;
        self.change(|record| {
            record.tick = record.tick.max(1);
            for name in stored.iter().flat_map(ProjectionRecord::decode).flat_map(|one| one.events) {
                record.subscriptions.entry(name).or_default().insert(HISTORY.to_owned(), record.tick);
            }
            true
        })
        .await
    }

    pub(super) async fn stored_projections(&self) -> Result<Vec<StoredProjection>, StoreError> {
        let Some(store) = &self.settings.projections else { return Ok(Vec::new()) };
        match store.list(&self.scope).await {
            Err(error) if error.kind() == StoreErrorKind::Refused => Ok(Vec::new()), // their tables are optional
            stored => stored,
        }
    }

    /// Advances the record past `ended_tick`, unless another process has.
    async fn heartbeat(&self, ended_tick: Option<u64>) -> Result<(), StoreError> {
        self.change(|record| {
            let (known, marks) = (self.known.lock(), record.unkept.len());
            record.unkept.extend(known.unkept.iter().cloned());
            let has_changed = if known.has_left {
                record.processes.remove(&self.id).is_some()
            } else {
                record.tick += u64::from(ended_tick == Some(record.tick));
                record.heartbeat(&self.id, &known.own)
            };
            has_changed || record.unkept.len() > marks
        })
        .await
    }

    /// Unlists this process. Its subscriptions stay.
    pub(in crate::in_process) async fn unlist(&self) {
        self.known.lock().has_left = true;
        let _ = self.heartbeat(None).await; // the others notice its silence
    }

    pub(in crate::in_process) fn health(&self) -> TransportHealth {
        if self.known.lock().is_subscribing {
            return TransportHealth::Down(
                "the node's subscriptions are not stored in the database yet".to_owned(),
            );
        }
        TransportHealth::Up
    }
}

async fn passes_checks(node: &NodeInner, within: Duration) -> bool {
    let checks = try_join_all(node.health_checks.iter().map(|own| (own.check)()));
    matches!(timeout(within, checks).await, Ok(Ok(_)))
}

/// Returns why a projection of these types lacks events if it is built now. Fails until its subscription is in force.
pub(crate) async fn unkept_events(
    node: &NodeInner,
    names: &[&'static str],
) -> Result<Option<String>, StoreError> {
    let table = node.transport.in_process().and_then(InProcess::table);
    if let Some(TransportHealth::Down(problem)) = table.map(|table| table.health()) {
        return Err(StoreError::unavailable(problem));
    }
    let key = scopes::processes(&super::scope_of(&node.identity));
    let record = VersionedRecord::<ServiceRecord>::load(&node.stores.inbox, key).await?.value;
    for &name in names {
        // 0.1.3 leaves no marks, but its groups show which types are in use.
        let is_in_old_group = (record.processes.values().filter(|one| one.ignores_subscriptions()))
            .any(|old| old.groups.values().any(|names| names.contains(name)));
        let is_unkept_by_old = match table.filter(|_| is_in_old_group) {
            Some(table) => !table.has_kept(&[name]).await,
            None => false,
        };
        if is_unkept_by_old || record.unkept.contains(name) {
            return Ok(Some(format!("it may lack events: `{name}` was published while nothing kept it")));
        }
    }
    Ok(None)
}
