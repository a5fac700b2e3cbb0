//! Moves the connection to another server when its server announces that it will shut down (lame duck mode).
//!
//! The client cannot hold two connections, and whatever the server sends between them is lost. So the move first makes
//! the connection quiet: new requests wait, those in flight get a moment to finish, and the node leaves its queue groups.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use convoke_core::backend::backoff::shortened;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use super::{ServerConnection, request::RequestInbox};
use crate::base::task::spawn_owned;

/// The longest delay before a move. It is random, so that the nodes of one server do not leave their groups together.
const STAGGER_MAX: Duration = Duration::from_secs(1);
/// How long new requests wait for those in flight. Slower ones get their replies on the new connection.
const DRAIN_MAX: Duration = Duration::from_millis(500);
/// How often the requests in flight are counted.
const DRAIN_POLL: Duration = Duration::from_millis(2);
/// The time limit for leaving the queue groups, and for joining them again.
const GROUPS_MAX: Duration = Duration::from_millis(500);
/// After this long without a new connection, the move counts as an outage.
const RECONNECT_MAX: Duration = Duration::from_secs(3);

/// The progress of a move, which requests and queue group members follow.
#[derive(Debug, Default)]
pub(crate) struct ServerMove {
    /// Mirrors the phase, for the check that every request makes.
    moving: AtomicBool,
    phase: watch::Sender<MovePhase>,
    /// The number of queue group subscriptions.
    members: watch::Sender<usize>,
    /// The value of `LinkState::breaks` after the latest move's disconnect.
    planned_break: AtomicU64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum MovePhase {
    #[default]
    Settled,
    Draining,
    /// Lasts until there is a new connection.
    Leaving,
    Rejoining,
}

/// Counts as a queue group subscription until it is dropped.
pub(crate) struct GroupMembership<'a>(&'a ServerMove);

impl Drop for GroupMembership<'_> {
    fn drop(&mut self) {
        self.0.members.send_modify(|members| *members -= 1);
    }
}

impl ServerMove {
    /// Returns `true` if new requests should wait until the move has [`settled`](Self::settled).
    pub(crate) fn is_moving(&self) -> bool {
        self.moving.load(Ordering::Relaxed)
    }

    /// Returns `true` if queue group members should unsubscribe.
    pub(crate) fn is_leaving(&self) -> bool {
        self.is_moving() && *self.phase.borrow() == MovePhase::Leaving
    }

    pub(crate) async fn leaving(&self) {
        self.until(|phase| phase == MovePhase::Leaving).await;
    }

    pub(crate) async fn may_rejoin(&self) {
        self.until(|phase| phase != MovePhase::Leaving).await;
    }

    pub(crate) async fn settled(&self) {
        self.until(|phase| phase == MovePhase::Settled).await;
    }

    pub(crate) fn joined(&self) -> GroupMembership<'_> {
        self.members.send_modify(|members| *members += 1);
        GroupMembership(self)
    }

    /// Returns `true` if a move caused the disconnect with this number.
    pub(super) fn caused(&self, breaks: u64) -> bool {
        self.planned_break.load(Ordering::Acquire) == breaks
    }

    async fn until(&self, reached: impl Fn(MovePhase) -> bool) {
        drop(self.phase.subscribe().wait_for(|phase| reached(*phase)).await); // `self` holds the sender
    }

    async fn until_members(&self, reached: impl Fn(usize) -> bool) {
        let mut members = self.members.subscribe();
        drop(timeout(GROUPS_MAX, members.wait_for(|members| reached(*members))).await); // a late one delays nothing
    }

    fn enter(&self, phase: MovePhase) {
        self.moving.store(phase != MovePhase::Settled, Ordering::Relaxed);
        self.phase.send_replace(phase);
    }
}

/// Leaves each server that enters lame duck mode, until the handle is dropped.
pub(crate) fn follow(link: &Arc<ServerConnection>, inbox: &Arc<RequestInbox>) -> AbortOnDropHandle<()> {
    let (link, inbox) = (Arc::clone(link), Arc::clone(inbox));
    spawn_owned(async move {
        let mut state = link.watch();
        while let Ok(breaks) = state.wait_for(|state| state.lame_duck).await.map(|state| state.breaks) {
            if has_alternative(&link).await {
                sleep(shortened(STAGGER_MAX)).await;
                move_away(&link, &inbox, breaks).await;
                link.moves().enter(MovePhase::Settled);
            } else {
                tracing::warn!("the NATS server is shutting down, and no other server is known");
            }
            drop(state.wait_for(|state| state.breaks != breaks).await); // `link` holds the sender
        }
    })
}

/// A cluster behind a load balancer has one address, and still has other servers.
async fn has_alternative(link: &ServerConnection) -> bool {
    let clustered = link.client().try_server_info().is_some_and(|info| info.cluster.is_some());
    let pool = timeout(GROUPS_MAX, link.client().server_pool());
    clustered || matches!(pool.await, Ok(Ok(servers)) if servers.len() > 1)
}

async fn move_away(link: &ServerConnection, inbox: &RequestInbox, breaks: u64) {
    let (moves, mut state) = (link.moves(), link.watch());
    moves.enter(MovePhase::Draining);
    let drained_by = Instant::now() + DRAIN_MAX;
    while inbox.awaits_handlers() && Instant::now() < drained_by {
        sleep(DRAIN_POLL).await;
    }
    if state.borrow().breaks != breaks {
        return; // the server closed the connection first
    }
    tracing::info!("the NATS server is shutting down; moving to another server");
    let members = *moves.members.borrow();
    moves.enter(MovePhase::Leaving);
    moves.until_members(|members| members == 0).await;
    moves.planned_break.store(breaks + 1, Ordering::Release);
    let deadline = Instant::now() + RECONNECT_MAX;
    let reconnected = async {
        drop(link.client().force_reconnect().await); // a closed client needs no server
        drop(state.wait_for(|state| state.breaks != breaks && state.connected).await);
    };
    if timeout_at(deadline, reconnected).await.is_err() {
        return inbox.fail_calls();
    }
    moves.enter(MovePhase::Rejoining);
    moves.until_members(|rejoined| rejoined >= members).await;
    drop(inbox.barrier(Instant::now() + GROUPS_MAX).await); // the server has the subscriptions before the held requests
}
