//! Two live nodes never share an id for long: a node that is there answers a ping, and each start leaves a record
//! that makes an older run stop.
//!
//! The record is written only over the one that was read before the ping. So of two nodes that start at once one is
//! first, and the other one's ping is answered. Who does not answer, because its link is broken, finds the record of
//! its successor when it is back.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use convoke_core::{
    backend::{
        format::RecordFormat,
        transport::{TransportError, TransportErrorKind},
    },
    codec::Codec,
};
use futures_util::StreamExt;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    base::{error::Error, subjects::NodeSubjects, task::spawn_owned},
    connection::{ServerConnection, fire::post, request::RequestInbox},
    stores::{NodeRecord, NodeRecords},
    wire,
};

/// Version 1 is only the ID of the run. A later one is JSON with the field `format`.
const FORMAT: RecordFormat = RecordFormat::new("node record", 1);
/// The time for which a node with our id, or the server, may take to answer.
const ANSWER_MAX: Duration = Duration::from_millis(500);
/// So often other nodes may be first before it is tried again later.
const ROUNDS_MAX: usize = 5;

/// Answers pings, and hears of another node's record, while it is kept.
#[derive(Debug)]
pub(crate) struct NodePresence {
    link: Arc<ServerConnection>,
    inbox: Arc<RequestInbox>,
    records: NodeRecords,
    names: NodeSubjects,
    instance: String,
    challenged: Arc<Notify>,
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl NodePresence {
    /// Claims the node id, when nobody alive has it.
    pub(crate) async fn claim(
        link: &Arc<ServerConnection>,
        inbox: &Arc<RequestInbox>,
        names: &NodeSubjects,
        instance: &str,
    ) -> Result<Self, Error> {
        let mut presence = Self {
            link: Arc::clone(link),
            inbox: Arc::clone(inbox),
            records: NodeRecords::new(link, inbox, &names.nodes_bucket()),
            names: names.clone(),
            instance: instance.to_owned(),
            challenged: Arc::default(),
            tasks: Vec::new(),
        };
        presence.take().await?;
        Ok(presence)
    }

    /// Waits until another node wrote a record under our id.
    pub(crate) async fn challenged(&self) {
        self.challenged.notified().await;
    }

    /// Returns `true` if the id is still ours. A record that is gone is written again.
    ///
    /// # Errors
    /// Permanent when another node took over.
    pub(crate) async fn check(&mut self) -> Result<(), Error> {
        match self.record().await? {
            Some(record) if record.content == self.instance.as_bytes() => Ok(()),
            // records are written over the one that was read: another one than ours is newer
            Some(_) => Err(Error::refused(format!(
                "another node took over the id {:?} in the namespace {:?} while this one was unresponsive, so this one \
                 is stopping. To run both, give one of them another id with `CONVOKE_NODE` or `App::node`",
                self.names.node, self.names.namespace
            ))),
            None => self.take().await,
        }
    }

    async fn take(&mut self) -> Result<(), Error> {
        for _ in 0..ROUNDS_MAX {
            let before = match self.record().await? {
                Some(record) if record.content == self.instance.as_bytes() => return Ok(()),
                Some(record) => {
                    let checked = FORMAT.check(self.names.node_record(), Codec::Json, &record.content);
                    checked
                        .map_err(|newer| Error::refused(format!("{newer}, or give this node another id")))?;
                    record.revision
                }
                None => 0,
            };
            self.ping().await?;
            if self.tasks.is_empty() {
                // before our record is there: whoever writes the next one finds us answering, and is heard
                self.tasks = vec![self.answer().await?, self.listen().await?];
                self.inbox.barrier(Instant::now() + ANSWER_MAX).await.map_err(Error::unavailable)?;
            }
            if self.write(before).await? {
                return Ok(());
            }
        }
        Err(Error::unavailable(format!("several nodes are starting with the id {:?}", self.names.node)))
    }

    async fn ping(&self) -> Result<(), Error> {
        let deadline = Instant::now() + ANSWER_MAX;
        let own = Bytes::from(self.instance.clone()); // so that we do not answer ourselves before others do
        match self.inbox.request(self.names.ping(), None, own, None, deadline).await {
            Ok(_) => Err(taken(&self.names)),
            Err(error) if error.kind() == TransportErrorKind::NoHandler => Ok(()),
            Err(error) if error.kind() == TransportErrorKind::TimedOut && !self.tasks.is_empty() => Ok(()),
            Err(error) if error.kind() == TransportErrorKind::TimedOut => {
                tracing::warn!(
                    node = self.names.node,
                    "a node with this id is connected but unresponsive; taking over the id, which stops that node"
                );
                Ok(())
            }
            Err(error) => Err(Error::unavailable(error)),
        }
    }

    async fn record(&self) -> Result<Option<NodeRecord>, Error> {
        self.records.latest(&self.names.node_record()).await
    }

    /// Writes our record over the one of this revision. `false`: there is another one by now, perhaps ours, whose
    /// confirmation was lost.
    async fn write(&self, over: u64) -> Result<bool, Error> {
        self.records.write(&self.names.node_record(), over, Bytes::from(self.instance.clone())).await
    }

    async fn answer(&self) -> Result<AbortOnDropHandle<()>, Error> {
        let mut pings = self.subscribe(self.names.ping()).await?;
        let (link, instance) = (Arc::clone(&self.link), Bytes::from(self.instance.clone()));
        Ok(spawn_owned(async move {
            while let Some(ping) = pings.next().await {
                if let Some(reply) =
                    ping.reply.as_ref().filter(|reply| wire::is_inbox(reply) && ping.payload != instance)
                {
                    drop(post(link.client(), reply, None, instance.clone())); // a lost answer is a lost ping
                }
            }
        }))
    }

    /// Listens for news of the record: whether ours is still the latest only the stream knows, so who hears of another
    /// one looks.
    async fn listen(&self) -> Result<AbortOnDropHandle<()>, Error> {
        let mut records = self.subscribe(self.names.node_news()).await?;
        let (instance, challenged) = (self.instance.clone(), Arc::clone(&self.challenged));
        Ok(spawn_owned(async move {
            while let Some(record) = records.next().await {
                if *record.payload != *instance.as_bytes() {
                    challenged.notify_one();
                }
            }
        }))
    }

    async fn subscribe(&self, subject: String) -> Result<async_nats::Subscriber, Error> {
        match timeout_at(Instant::now() + ANSWER_MAX, self.link.client().subscribe(subject)).await {
            Ok(outcome) => outcome.map_err(Error::unavailable),
            Err(_) => Err(Error::unavailable(TransportError::from(TransportErrorKind::TimedOut))),
        }
    }
}

fn taken(names: &NodeSubjects) -> Error {
    Error::refused(format!(
        "a node with the id {:?} is alive in the namespace {:?}: give this one another id with `CONVOKE_NODE` or \
         `App::node`, or stop the other one",
        names.node, names.namespace
    ))
}
