//! Whether the keys have the layout that this release reads and writes.

use std::{sync::Arc, time::Duration};

use convoke_core::{
    backend::{
        format::{NewerFormat, RecordFormat},
        store::StoreError,
        sync::Mutex,
    },
    health::Finding,
};
use redis::FromRedisValue;
use tokio::time::{Instant, timeout};
use tracing::debug;

use crate::keys::{LAYOUT_VERSION, StoreKeys};
use crate::pool::{RedisOperation, WatchedConnection};
use crate::reply::unexpected;

/// How long a look at the layout counts. A script cannot look, because in a cluster the key is in another slot.
const VALID_FOR: Duration = Duration::from_secs(1);
/// How long calls wait for a further look. After that they go by the last one, so that the outage of one shard stops no other.
const LOOK_MAX: Duration = Duration::from_millis(100);

/// A layout in which this node must not use the keys.
#[derive(Debug)]
pub(super) struct OtherLayout {
    pub(super) finding: Finding,
    newer: Option<NewerFormat>,
}

impl OtherLayout {
    /// Judges the value of the layout key. Words after the second are additions of a newer release.
    pub(super) fn of(keys: &StoreKeys, found: &str) -> Option<Self> {
        let (key, ours) = (keys.layout(), keys.layout_value());
        if found.split(' ').take(2).eq(ours.split(' ')) {
            return None;
        }
        let first = found.split(' ').next().unwrap_or_default();
        let newer = first.parse().ok().and_then(|version| {
            RecordFormat::new("Redis key layout", LAYOUT_VERSION).check_version(&key, version).err()
        });
        let finding = |text: String| Finding::error("redis", text);
        let finding = match (&newer, first) {
            (Some(newer), _) => finding(newer.to_string()),
            (_, "1") => finding(format!(
                "the keys have storage format 1, from an earlier release ({key} is `{found}`)"
            ))
            .remedy("stop the nodes of that release, and run `convoke migrate`"),
            (_, "migrating") => {
                finding(format!("a migration of the keys has not finished ({key} is `{found}`)"))
                    .remedy("wait for it, or run `convoke migrate` again if it was interrupted")
            }
            _ => finding(format!("{key} is `{found}`"))
                .expected(format!("`{ours}`, from these settings"))
                .remedy("use the same settings on all nodes, or another key_prefix"),
        };
        Some(Self { finding, newer })
    }

    fn error(&self) -> StoreError {
        self.newer.clone().map_or_else(|| StoreError::unavailable(self.finding.to_string()), StoreError::from)
    }
}

/// Stops a running node's calls while the layout is another.
#[derive(Debug)]
pub(crate) struct LayoutWatch {
    link: Arc<WatchedConnection>,
    keys: StoreKeys,
    seen: Mutex<Option<SeenLayout>>,
    /// Held by the call that looks.
    looking: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct SeenLayout {
    at: Instant,
    other: Option<OtherLayout>,
}

impl LayoutWatch {
    pub(crate) fn new(link: Arc<WatchedConnection>, keys: StoreKeys) -> Arc<Self> {
        Arc::new(Self { link, keys, seen: Mutex::default(), looking: tokio::sync::Mutex::default() })
    }

    /// Notes that the check at startup has found this release's layout.
    pub(crate) fn passed(&self) {
        *self.seen.lock() = Some(SeenLayout { at: Instant::now(), other: None });
    }

    /// Fails unless the layout was this release's at the last look, and looks again if that is too long ago.
    pub(crate) async fn confirm(self: &Arc<Self>) -> Result<(), StoreError> {
        match self.verdict(VALID_FOR) {
            Some(verdict) => verdict,
            None => Box::pin(self.look()).await,
        }
    }

    fn verdict(&self, age_max: Duration) -> Option<Result<(), StoreError>> {
        let seen = self.seen.lock();
        let seen = seen.as_ref().filter(|seen| seen.at.elapsed() < age_max)?;
        Some(seen.other.as_ref().map_or(Ok(()), |other| Err(other.error())))
    }

    async fn look(self: &Arc<Self>) -> Result<(), StoreError> {
        if self.seen.lock().is_none() {
            // Redis was unavailable at startup, so there is no last look to go by.
            self.read().await?;
        } else {
            let _turn = self.looking.lock().await;
            if self.verdict(VALID_FOR).is_none() {
                let watch = Arc::clone(self);
                // In a task, so that a slow reply still counts for later calls.
                let read = tokio::spawn(async move {
                    watch
                        .read()
                        .await
                        .unwrap_or_else(|error| debug!(%error, "failed to read the key layout"));
                });
                drop(timeout(LOOK_MAX, read).await);
                self.seen.lock().iter_mut().for_each(|seen| seen.at = Instant::now());
            }
        }
        self.verdict(Duration::MAX).unwrap_or(Ok(()))
    }

    async fn read(&self) -> Result<(), StoreError> {
        let Self { link, keys, .. } = self;
        let found = link.repeated(RedisOperation::Command(redis::cmd("GET").arg(keys.layout()))).await?;
        let found = Option::<String>::from_redis_value(found).map_err(unexpected)?;
        let other = found.and_then(|found| OtherLayout::of(keys, &found));
        *self.seen.lock() = Some(SeenLayout { at: Instant::now(), other });
        Ok(())
    }
}
