//! A record that a service keeps in `<NS>_NODES`: its pairing, or its pauses.
use std::time::Duration;

use bytes::Bytes;
use convoke_core::{
    BoxFuture,
    backend::store::{InboxStore, StoreError},
};
use tokio::time::Instant;

use crate::{
    base::subjects::NodeSubjects,
    connection::health::unreachable,
    server::ServerAccess,
    stores::{NodeRecord, NodeRecords},
};

/// The longest time that the record may take to be stored.
const STORED_MAX: Duration = Duration::from_secs(2);

/// Holds one service's record, whatever the scope.
pub(super) struct ServiceRecord {
    server: ServerAccess,
    records: NodeRecords,
    subject: String,
    /// True for a node, which first checks the storage format and creates the bucket.
    is_of_node: bool,
}

impl ServiceRecord {
    pub(super) fn new(
        server: &ServerAccess,
        names: &NodeSubjects,
        subject: String,
        is_of_node: bool,
    ) -> Self {
        let records = NodeRecords::new(&server.link, &server.requests, &names.nodes_bucket());
        Self { server: server.clone(), records, subject, is_of_node }
    }

    /// A deleted record leaves an empty one behind.
    async fn latest(&self) -> Result<NodeRecord, StoreError> {
        if !self.server.link.is_connected() {
            return Err(StoreError::unavailable(unreachable(&self.server.link)));
        }
        if self.is_of_node && !self.server.health.was_ready() {
            return Err(StoreError::unavailable("the streams of NATS are not checked yet"));
        }
        let latest = self.records.latest(&self.subject).await.map_err(|error| {
            let fix = if self.is_of_node {
                ""
            } else {
                "; if this NATS is new, start a node once to create its streams"
            };
            StoreError::unavailable(format!("failed to read the service's record in NATS ({error}){fix}"))
        })?;
        Ok(latest.unwrap_or(NodeRecord { revision: 0, content: Bytes::new() }))
    }

    async fn replace(&self, over: u64, content: Bytes) -> Result<u64, StoreError> {
        let written = self.records.replace(&self.subject, over, content, Instant::now() + STORED_MAX).await;
        written.map_err(StoreError::unavailable)?.ok_or_else(StoreError::conflict)
    }
}

impl InboxStore for ServiceRecord {
    fn load<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<(Bytes, u64)>, StoreError>> {
        Box::pin(async {
            let NodeRecord { revision, content } = self.latest().await?;
            Ok((!content.is_empty()).then_some((content, revision)))
        })
    }

    fn save<'a>(
        &'a self,
        _: &'a str,
        record: Bytes,
        expected: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(async move {
            let NodeRecord { revision, content } = self.latest().await?;
            if (!content.is_empty()).then_some(revision) != expected {
                return Err(StoreError::conflict());
            }
            self.replace(revision, record).await
        })
    }

    fn remove<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async { self.replace(self.latest().await?.revision, Bytes::new()).await.map(drop) })
    }
}
