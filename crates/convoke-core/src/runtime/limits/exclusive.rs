use std::{collections::HashMap, pin::pin, sync::Arc, time::Duration};

use tokio::{
    runtime::Handle,
    sync::{self, OwnedMutexGuard},
    time::{Instant, sleep_until},
};

use super::SWEEP_FROM;
use crate::{
    backend::{
        scopes::EXCLUSIVE,
        store::{ClaimHolder, ClaimKey, StoreError},
    },
    base::sync::Mutex,
    message::{error::DeliveryError, outcome::Fault},
    runtime::{
        claim::{Lease, Waiter},
        context::Context,
        node::{NodeInner, WaitCause},
    },
};

/// How long a node may pass a key from one of its runs to the next before it lets other nodes try.
const KEEP_MAX: Duration = Duration::from_secs(2);
/// How long it then leaves the key free. The SQL stores poll a busy key every 250 ms.
const LEAVE_FREE: Duration = Duration::from_millis(300);

/// Lines up a node's runs for each exclusive key, so that only one of them asks the store.
#[derive(Default)]
pub(crate) struct ExclusiveKeys(Mutex<KeyLines>);

#[derive(Default)]
struct KeyLines {
    lines: HashMap<String, Arc<KeyLine>>,
    /// The number of keys that were in use at the last sweep.
    in_use: usize,
}

#[derive(Default)]
struct KeyLine {
    /// Stored messages pass this one at a time, so that a request does not wait behind a backlog.
    turnstile: sync::Mutex<()>,
    turn: Arc<sync::Mutex<Option<Streak>>>,
}

/// Runs of this node that have held a key one after another.
#[derive(Clone, Copy)]
struct Streak {
    since: Instant,
    released: Instant,
}

impl Streak {
    fn continues(&self) -> bool {
        self.released.elapsed() < LEAVE_FREE
    }
}

impl ExclusiveKeys {
    fn line(&self, key: &str) -> Arc<KeyLine> {
        let mut table = self.0.lock();
        if let Some(line) = table.lines.get(key) {
            return line.clone();
        }
        if table.lines.len() >= SWEEP_FROM.max(2 * table.in_use) {
            let has_streak = |line: &KeyLine| {
                line.turn.try_lock().is_ok_and(|turn| turn.is_some_and(|streak| streak.continues()))
            };
            table.lines.retain(|_, line| Arc::strong_count(line) > 1 || has_streak(line));
            table.in_use = table.lines.len();
        }
        table.lines.entry(key.to_owned()).or_default().clone()
    }
}

/// A key that no other run holds on any node. Dropping it releases the key.
pub(crate) struct ExclusiveKey {
    node: Arc<NodeInner>,
    key: Arc<ClaimKey>,
    holder: ClaimHolder,
    lease: Lease,
    first_in_line: Option<(Arc<KeyLine>, OwnedMutexGuard<Option<Streak>>)>,
}

impl ExclusiveKey {
    pub(super) async fn take(
        cx: &Context,
        name: &str,
        message_key: &str,
        waiter: Waiter,
    ) -> Result<Self, DeliveryError> {
        let node = cx.at.node.clone();
        let key = Arc::new(node.limit_key(EXCLUSIVE, &format!("{name} {message_key}")));
        let line = node.exclusive_keys.line(&key.key);
        let stored = match waiter {
            Waiter::Stream => {
                Some(cx.wait_in_line(|| WaitCause::Key(message_key.into()), line.turnstile.lock()).await)
            }
            Waiter::Caller(_) => None,
        };
        let mut turn = line.turn.clone().lock_owned().await;
        drop(stored);
        let mut streak = turn.filter(Streak::continues);
        if let Some(long) = streak.take_if(|streak| streak.since.elapsed() >= KEEP_MAX) {
            sleep_until(long.released + LEAVE_FREE).await;
        }
        let grant = node.claim_limit(&key, node.config.lease, waiter).await?;
        *turn = streak.or(Some(Streak { since: grant.since, released: grant.since }));
        let first_in_line = Some((line, turn));
        let lease = node.leases.hold(key.clone(), grant, cx.endpoint().timeout);
        Ok(Self { node, key, holder: grant.holder, lease, first_in_line })
    }

    pub(crate) fn fence(&self) -> u64 {
        self.holder.fence
    }

    /// Keeps the key while `work` waits for something else, however long that takes.
    pub(crate) async fn outlast<T>(&self, work: impl Future<Output = T>) -> T {
        self.lease.outlast(work).await
    }

    /// Runs `work`, and cancels it if the key is lost.
    pub(crate) async fn guard<T>(&self, work: impl Future<Output = T>) -> Result<T, DeliveryError> {
        self.lease.guard(pin!(work)).await.ok_or_else(|| {
            let error = StoreError::unavailable("the handler was cancelled: it lost its exclusive key");
            DeliveryError::Faulted(Fault::new(error))
        })
    }
}

impl Drop for ExclusiveKey {
    fn drop(&mut self) {
        // Without a runtime, the key is free when its lease ends.
        let Ok(runtime) = Handle::try_current() else { return };
        let (node, key, holder) = (self.node.clone(), self.key.clone(), self.holder);
        let Some((line, mut turn)) = self.first_in_line.take() else { return };
        runtime.spawn(async move {
            node.release_claim(&key, holder, Duration::ZERO).await;
            *turn = turn.map(|streak| Streak { released: Instant::now(), ..streak });
            drop((turn, line));
        });
    }
}
