//! Carries the requests of a tool to a service without a broker, through one record in the service's store.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use uuid::Uuid;

use super::{JobAdminError, JobAdminErrorKind, JobReply, JobRequest};
use crate::{
    backend::{
        format::RecordFormat,
        report::NodeInspector,
        scopes,
        store::{InboxStore, RecordContent, StoreError, VersionedRecord},
    },
    base::clock::{millis, unix_ms},
    runtime::node::NodeInner,
};

const VERSION: u64 = 1;
/// The interval at which a node looks for requests.
const SERVE_EVERY: Duration = Duration::from_secs(1);
/// The interval at which a tool looks for its reply.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// A request that no node has taken within this time is withdrawn.
const TAKEN_WITHIN: Duration = Duration::from_secs(5);
/// An interrupted tool leaves its request behind. No node takes it after this time, which allows for clocks that differ.
const EXPIRES_AFTER: Duration = Duration::from_mins(2);
const NO_NODE: &str = "no running node responded through the database, so nothing was changed";

/// The record through which the CLI reaches the nodes of a service that has no broker.
#[expect(missing_debug_implementations, reason = "only the CLI uses it")]
pub struct JobMailbox {
    store: Arc<dyn InboxStore>,
    scope: String,
}

#[derive(Default, Serialize, Deserialize)]
struct MailboxRecord {
    format: u64,
    exchanges: BTreeMap<String, Exchange>,
}

/// A request and its reply, in JSON. A node removes the request before it performs it, so at most one node does.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Exchange {
    expires_unix_ms: u64,
    request: Option<Bytes>,
    reply: Option<Bytes>,
}

impl RecordContent for MailboxRecord {
    const FORMAT: RecordFormat = RecordFormat::new("record of requests", VERSION);
}

impl JobMailbox {
    /// Returns the mailbox of a service.
    pub fn new(store: Arc<dyn InboxStore>, namespace: &str, service: &str) -> Self {
        Self { store, scope: scopes::requests(namespace, service) }
    }

    /// Sends a request to one node, and returns its reply.
    ///
    /// # Errors
    /// Returns the node's refusal, or `Unavailable` with a text that says whether the request may have been performed.
    pub async fn ask(&self, request: &JobRequest, deadline: Instant) -> Result<JobReply, JobAdminError> {
        let failed = |text: String| JobAdminError::new(JobAdminErrorKind::Unavailable, text);
        let unknown = |cause| failed(format!("the request may or may not have been performed: {cause}"));
        let ended = self.exchange(request, deadline).await.map_err(|error| unknown(error.to_string()))?;
        match ended.unwrap_or_default() {
            Exchange { request: Some(_), .. } => Err(failed(NO_NODE.to_owned())),
            Exchange { reply: None, .. } => Err(unknown("the node did not reply in time".to_owned())),
            Exchange { reply: Some(json), .. } => {
                serde_json::from_slice(&json).map_err(|error| unknown(error.to_string()))?
            }
        }
    }

    /// Adds the request to the record, waits, and takes it out again.
    async fn exchange(&self, request: &JobRequest, by: Instant) -> Result<Option<Exchange>, StoreError> {
        let (id, request) = (Uuid::now_v7().to_string(), serde_json::to_vec(request).ok().map(Bytes::from));
        let asked = Exchange { expires_unix_ms: unix_ms() + millis(EXPIRES_AFTER), request, reply: None };
        let mut record = VersionedRecord::<MailboxRecord>::load(&self.store, self.scope.clone()).await?;
        let post = |record: &mut MailboxRecord| {
            record.format = VERSION;
            record.exchanges.retain(|_, one| one.expires_unix_ms > unix_ms());
            record.exchanges.insert(id.clone(), asked.clone()).is_none()
        };
        record.update(post).await?;
        let taken_by = by.min(Instant::now() + TAKEN_WITHIN);
        let is_open = |one: &Exchange| Instant::now() < if one.request.is_some() { taken_by } else { by };
        while record.value.exchanges.get(&id).is_some_and(|one| one.reply.is_none() && is_open(one)) {
            sleep(LOOK_EVERY).await;
            record.reload().await?;
        }
        let mut ended = None;
        let remove = |record: &mut MailboxRecord| {
            ended = record.exchanges.remove(&id);
            ended.is_some()
        };
        record.update(remove).await?;
        Ok(ended)
    }

    /// Performs requests in one of `tasks`, if the node has no broker and its store outlives it.
    pub(crate) fn serve_without_broker(node: &Arc<NodeInner>, tasks: &mut JoinSet<()>) {
        let mailbox = Self::new(node.stores.inbox.clone(), &node.identity.namespace, &node.identity.service);
        if !node.transport.capability().networked && node.pairing.is_some() {
            tasks.spawn(mailbox.serve(NodeInspector::new(node)));
        }
    }

    async fn serve(self, node: NodeInspector) {
        loop {
            sleep(SERVE_EVERY).await;
            // The tool reports a request that fails, and health reports a store that does.
            let _ = self.serve_waiting(&node).await;
        }
    }

    async fn serve_waiting(&self, node: &NodeInspector) -> Result<(), StoreError> {
        let mut record = VersionedRecord::<MailboxRecord>::load(&self.store, self.scope.clone()).await?;
        let mut taken = Vec::new();
        let take = |record: &mut MailboxRecord| {
            let fresh = record.exchanges.iter_mut().filter(|(_, one)| one.expires_unix_ms > unix_ms());
            taken = fresh.filter_map(|(id, one)| Some((id.clone(), one.request.take()?))).collect();
            !taken.is_empty()
        };
        record.update(take).await?;
        for (id, request) in taken {
            let reply = node.perform_job_request(request).await;
            let answer = |one: &mut Exchange| one.reply.clone_from(&reply);
            record.update(|record| record.exchanges.get_mut(&id).map(answer).is_some()).await?;
        }
        Ok(())
    }
}
