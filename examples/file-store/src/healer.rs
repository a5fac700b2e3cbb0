//! Keeps the disk of this node as the cluster's log says: fetches what is missing, replaces what is damaged, and removes
//! what is no file any more.
use std::{collections::HashSet, future::ready, sync::Arc, time::Duration};

use convoke::{BoxError, backend::sync::Mutex};
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};
use uuid::Uuid;

use crate::{
    catalog::{Catalog, FileRecord, ListedFile},
    peers::{Peers, StorageStatus},
    storage::{CHUNK_BYTES, Storage, chunk_count, on_disk},
    transfers::{FETCHES_MAX, Transfers},
    uploads::Uploads,
};

/// Files that are read from the catalog at once.
const PAGE_FILES: usize = 1_000;
/// The least time between two comparisons of disk and catalog, however many files change.
const PAUSE: Duration = Duration::from_secs(2);
/// The time after which missing files wait, so that others can be removed and checked.
const FETCH_FOR: Duration = Duration::from_secs(10);
/// Bytes that are checked in one interval: a terabyte a day with the default interval.
const SCRUBBED_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Bytes that a file counts for beside its own: opening it takes time as well.
const FILE_COST_BYTES: u64 = 64 * 1024;

/// Heals the files of this node. Clones share one state.
#[derive(Debug, Clone)]
pub struct Healer(Arc<HealerParts>);

#[derive(Debug)]
struct HealerParts {
    catalog: Catalog,
    storage: Storage,
    peers: Peers,
    transfers: Transfers,
    uploads: Uploads,
    status: Mutex<StorageStatus>,
    /// Blobs that were damaged when they were checked, and that no node could replace.
    damaged: Mutex<HashSet<Uuid>>,
}

/// The place at which the next check of the disk begins.
#[derive(Debug, Default)]
struct ScrubPlace {
    /// The id of the last file that was checked to its end.
    after: String,
    /// The chunk of the next file.
    chunk: u64,
}

impl Healer {
    /// Heals with these parts of the node.
    pub fn new(
        catalog: Catalog,
        storage: Storage,
        peers: Peers,
        transfers: Transfers,
        uploads: Uploads,
    ) -> Self {
        let (status, damaged) = (Mutex::default(), Mutex::default());
        Self(Arc::new(HealerParts { catalog, storage, peers, transfers, uploads, status, damaged }))
    }

    /// The files that this node has and lacks.
    pub fn status(&self) -> StorageStatus {
        let damaged = self.0.damaged.lock().len();
        StorageStatus { damaged, ..*self.0.status.lock() }
    }

    /// Compares disk and catalog after each change and in each interval, and checks some files in each interval. Never
    /// ends.
    pub async fn run(self, interval: Duration) {
        tokio::join!(self.reconcile_always(interval), self.scrub_always(interval));
    }

    async fn reconcile_always(&self, interval: Duration) {
        loop {
            // Begun first: what changes during the comparison wakes us again.
            let changes = self.0.catalog.watch().await;
            let goes_on = self.reconcile().await.unwrap_or_else(|error| {
                warn!(error, "failed to compare this node's files with the cluster's catalog");
                false
            });
            sleep(PAUSE).await;
            if let (false, Ok(mut changes)) = (goes_on, changes) {
                let _ = timeout(interval, changes.next()).await; // either way it is time
            }
        }
    }

    async fn scrub_always(&self, interval: Duration) {
        let mut place = ScrubPlace::default();
        loop {
            sleep(interval).await;
            if let Err(error) = self.scrub(&mut place).await {
                warn!(error, "failed to check this node's files");
            }
        }
    }

    /// Removes what is no file, and fetches what is missing. Answers whether more can be fetched at once.
    async fn reconcile(&self) -> Result<bool, BoxError> {
        let storage = self.0.storage.clone();
        let mut orphans = on_disk(move || storage.ids()).await?;
        let (mut status, mut after) = (StorageStatus::default(), Some(String::new()));
        while let Some(place) = after {
            let (files, next) = self.0.catalog.page(&place, PAGE_FILES).await?;
            for ListedFile { record, .. } in files {
                if orphans.remove(&record.blob) {
                    status.files += 1;
                    status.bytes += record.size;
                } else {
                    status.missing += 1;
                }
            }
            after = next;
        }
        *self.0.status.lock() = status;
        self.0.damaged.lock().retain(|blob| self.0.storage.has(*blob));
        if !orphans.is_empty() {
            self.remove_orphans(orphans).await?;
        }
        if status.missing > 0 { self.fetch_missing().await } else { Ok(false) }
    }

    /// Fetches missing files for a while. Answers whether it stopped for the time alone.
    async fn fetch_missing(&self) -> Result<bool, BoxError> {
        let (until, mut after) = (Instant::now() + FETCH_FOR, Some(String::new()));
        let mut fetched = 0;
        while let Some(place) = after {
            let (files, next) = self.0.catalog.page(&place, PAGE_FILES).await?;
            let missing = files.into_iter().map(|file| file.record);
            let missing = missing.filter(|record| !self.0.storage.has(record.blob)).collect::<Vec<_>>();
            let begun = stream::iter(missing).take_while(|_| ready(Instant::now() < until));
            let ended = begun.map(|record| self.clone().fetch(record)).buffer_unordered(FETCHES_MAX);
            fetched += ended.filter(|fetched| ready(*fetched)).count().await;
            if Instant::now() >= until {
                return Ok(fetched > 0);
            }
            after = next;
        }
        Ok(false)
    }

    /// Fetches a file, and answers whether it is here now.
    async fn fetch(self, record: FileRecord) -> bool {
        if let Err(error) = self.0.transfers.fetch_whole(&record).await {
            debug!(blob = %record.blob, %error, "a file is missing on this node");
            return false;
        }
        let mut status = self.0.status.lock();
        status.files += 1;
        status.bytes += record.size;
        status.missing = status.missing.saturating_sub(1);
        true
    }

    /// Removes blobs that are no files and can become none.
    async fn remove_orphans(&self, mut orphans: HashSet<Uuid>) -> Result<(), BoxError> {
        let under_way = match self.0.peers.leader() {
            Some(leader) => self.0.peers.uploads(&leader).await.ok(),
            None => self.0.uploads.under_way().await.ok(),
        };
        let Some(under_way) = under_way else { return Ok(()) }; // nobody leads who could know: later
        // After this a blob that is neither under way nor in the catalog can never become a file.
        self.0.catalog.catch_up().await?;
        for blob in under_way {
            orphans.remove(&blob);
        }
        let mut after = Some(String::new());
        while let Some(place) = after {
            let (files, next) = self.0.catalog.page(&place, PAGE_FILES).await?;
            for file in files {
                orphans.remove(&file.record.blob);
            }
            after = next;
        }
        if !orphans.is_empty() {
            info!(blobs = orphans.len(), "removing orphaned file data");
        }
        let storage = self.0.storage.clone();
        on_disk(move || orphans.into_iter().try_for_each(|blob| storage.remove(blob))).await?;
        Ok(())
    }

    /// Checks the next files, or a part of a long one, and replaces what is damaged.
    async fn scrub(&self, place: &mut ScrubPlace) -> Result<(), BoxError> {
        let mut left = SCRUBBED_BYTES_MAX;
        while left > 0 {
            let (mut files, next) = self.0.catalog.page(&place.after, 1).await?;
            let Some(file) = files.pop() else { break };
            let end = chunk_count(file.record.size);
            let until = end.min(place.chunk + left.div_ceil(CHUNK_BYTES));
            self.scrub_chunks(&file, place.chunk, until).await;
            let checked = until.saturating_sub(place.chunk) * CHUNK_BYTES;
            left = left.saturating_sub(checked.min(file.record.size) + FILE_COST_BYTES);
            if until < end {
                place.chunk = until;
                return Ok(());
            }
            *place = ScrubPlace { after: file.id, chunk: 0 };
            if next.is_none() {
                break;
            }
        }
        if left > 0 {
            *place = ScrubPlace::default(); // behind the last file the first one is next
        }
        Ok(())
    }

    async fn scrub_chunks(&self, file: &ListedFile, from: u64, until: u64) {
        let (id, blob) = (&file.id, file.record.blob);
        match self.0.transfers.repair(&file.record, from..until).await {
            Ok(repaired) => {
                if from == 0 {
                    self.0.damaged.lock().remove(&blob);
                }
                if repaired > 0 {
                    info!(id, chunks = repaired, "damaged parts of a file were replaced");
                }
            }
            Err(error) => {
                self.0.damaged.lock().insert(blob);
                warn!(id, %error, "a file is damaged on this node, and no other node has an intact replica");
            }
        }
    }
}
