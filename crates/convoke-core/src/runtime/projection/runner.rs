//! One node at a time writes a projection, and the others follow its record.
//!
//! The lease only saves work. Safety comes from the record's version, which every batch checks.
use std::{pin::pin, sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};
use tracing::{debug, warn};
use uuid::Uuid;

use super::{
    Projection, Sink,
    writer::{HEARTBEAT, Writer},
};
use crate::{
    backend::store::Claim,
    runtime::{
        claim::{Turn, Waiter},
        node::{NodeInner, StreamGaps},
        shared::AWAY_PAUSE,
    },
};

/// The interval at which a node reads the record when no query waits for it.
const FOLLOW_EVERY: Duration = Duration::from_millis(500);
/// The interval while the node is waiting to become ready.
const FOLLOW_UNREADY_EVERY: Duration = Duration::from_millis(100);
/// A first failure within this time of the last progress is a reconnect, and not an outage.
const INTERRUPTION_MAX: Duration = Duration::from_secs(2);
/// How long a node leaves the lease to others after an outage. They ask for it twice in this time.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(1);

impl Projection {
    pub(super) async fn run(self: Arc<Self>, node: Arc<NodeInner>) {
        if let Sink::History(_) = self.sink {
            StreamGaps::register_keeper(&node.identity.node, self.name());
        }
        let key = Arc::new(node.limit_key("projection", self.name()));
        let mut writer = Writer::new(&self, &node);
        while !node.is_stopping() && self.failure.get().is_none() {
            let claim = Claim {
                owner: Uuid::nil(),
                message_id: Uuid::now_v7(),
                fingerprint: 0,
                lease: node.config.lease,
            };
            let turn = tokio::select! {
                turn = node.claim_turn(&key, claim, Waiter::Stream) => turn,
                () = self.follow(&node) => return,
            };
            let Ok(Turn::Granted(grant)) = turn else {
                node.pause(AWAY_PAUSE).await;
                continue;
            };
            let lease = node.leases.hold(key.clone(), grant, node.config.handler_timeout);
            let backoff = {
                let writing = pin!(self.write(&node, &mut writer));
                tokio::select! {
                    biased;
                    () = node.stopping() => None,
                    ended = lease.guard(writing) => ended.unwrap_or_else(|| {
                        warn!(projection = self.name(), "lost the lease of a projection; another node may continue it");
                        None
                    }),
                }
            };
            drop(lease);
            node.release_claim(&key, grant.holder, Duration::ZERO).await;
            // A node that backs off returns for each heartbeat, so that `forget` sees it.
            tokio::select! {
                () = node.pause(backoff.map_or(HAND_OVER_PAUSE, |backoff| backoff.min(HEARTBEAT))) => {}
                () = self.unblocked(), if backoff.is_some() => {}
            }
        }
    }

    /// Keeps reading the record that another node writes. Returns only after a permanent failure.
    async fn follow(&self, node: &NodeInner) {
        while self.failure.get().is_none() {
            if let Err(error) = self.load().await {
                match error.newer_format() {
                    Some(newer) => node.newer_records.report(newer),
                    None => {
                        debug!(projection = self.name(), %error, "failed to read a projection's record; retrying")
                    }
                }
                sleep(FOLLOW_UNREADY_EVERY).await;
            }
            let pause =
                if self.is_read && !self.has_caught_up() { FOLLOW_UNREADY_EVERY } else { FOLLOW_EVERY };
            let _ = timeout(pause, self.wanted.notified()).await; // either is a reason to read
            *self.outage.lock() = None; // the lease is elsewhere now
        }
    }

    /// Applies events, and begins again from the stored record after each problem.
    ///
    /// At an obstacle it returns the time until its retry, because another node may have the fix. At an outage it returns `None`,
    /// because this node may be able to renew its lease and yet be cut off from the broker.
    async fn write(&self, node: &NodeInner, writer: &mut Writer<'_>) -> Option<Duration> {
        while self.failure.get().is_none() {
            let error = match writer.session().await {
                Ok(backoff) => {
                    *self.outage.lock() = None;
                    return Some(backoff);
                }
                Err(error) => error.to_string(),
            };
            let projection = self.name();
            writer.failures = writer.failures.saturating_add(1);
            // An operator or a previous writer has changed the record, or a connection was replaced.
            if writer.failures == 1 && writer.progressed.elapsed() < INTERRUPTION_MAX {
                debug!(projection, error, "a projection was interrupted; continuing from its record");
                continue;
            }
            if let Some(failures) = node.outage_lines.projections.count() {
                warn!(projection, failures, error, "failed to continue a projection; retrying");
            }
            *self.outage.lock() = Some(format!("it cannot continue: {error}"));
            break;
        }
        None
    }

    /// Waits until an operator or another node has removed the obstacle.
    async fn unblocked(&self) {
        loop {
            sleep(FOLLOW_EVERY).await;
            if self.load().await.is_ok() && self.known.borrow().obstacle.is_none() {
                return;
            }
        }
    }
}
