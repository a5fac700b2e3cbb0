//! Small records of nodes and groups that several nodes write, each only over what it has read.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{sync::Semaphore, time::Instant};

use super::bucket::{BucketAccess, BucketEntry, RecordBucket};
use crate::{
    base::error::Error,
    connection::{ServerConnection, request::RequestInbox},
};

/// The longest time that a record may take to be read, and to be stored.
const READ_MAX: Duration = Duration::from_secs(5);
const STORED_MAX: Duration = Duration::from_secs(2);
/// Writes that are not confirmed: one node or group writes one after the other.
const WINDOW: usize = 16;

/// The records of a bucket that the node declares with its streams.
#[derive(Debug, Clone)]
pub(crate) struct NodeRecords {
    bucket: Arc<RecordBucket>,
}

#[derive(Debug)]
pub(crate) struct NodeRecord {
    pub(crate) revision: u64,
    pub(crate) content: Bytes,
}

impl NodeRecords {
    pub(crate) fn new(link: &Arc<ServerConnection>, inbox: &Arc<RequestInbox>, bucket: &str) -> Self {
        let (link, inbox, window) = (Arc::clone(link), Arc::clone(inbox), Semaphore::new(WINDOW));
        Self {
            bucket: Arc::new(RecordBucket::declared_elsewhere(BucketAccess { link, inbox, window }, bucket)),
        }
    }

    /// The latest record of a subject, as the stream's leader has it.
    pub(crate) async fn latest(&self, subject: &str) -> Result<Option<NodeRecord>, Error> {
        let found = self.bucket.last(self.bucket.name(subject), Instant::now() + READ_MAX).await;
        let record = |BucketEntry { revision, data, .. }| NodeRecord { revision, content: data };
        Ok(found.map_err(Error::unavailable)?.map(record))
    }

    /// Writes over the record of this revision, 0 for none. `false`: there is another one by now, perhaps ours, whose
    /// confirmation was lost.
    pub(crate) async fn write(&self, subject: &str, over: u64, content: Bytes) -> Result<bool, Error> {
        let written = self.replace(subject, over, content, Instant::now() + STORED_MAX).await?;
        Ok(written.is_some())
    }

    /// Writes like [`write`](Self::write), by this deadline, and returns the revision of what was written.
    pub(crate) async fn replace(
        &self,
        subject: &str,
        over: u64,
        content: Bytes,
        deadline: Instant,
    ) -> Result<Option<u64>, Error> {
        let put = self.bucket.put(self.bucket.name(subject), content, over, None, deadline).await;
        put.map_err(Error::unavailable)
    }
}
