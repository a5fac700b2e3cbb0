//! Reads events and enqueued commands from JetStream consumers.
//!
//! An `EventConsumer` attaches to its consumer at the server (`attach`), and reads it until the connection or the consumer
//! is lost (`session`). The session passes each message to core (`session/dispatch`), and then acknowledges it as the
//! consumer's `Settling` says.

mod ack;
mod attach;
mod caught_up;
mod checkpoint_batch;
mod declaration;
mod delivery;
mod group_progress;
mod heartbeat;
mod history;
mod in_flight;
mod info;
mod job;
mod partition;
mod pull;
mod read_position;
mod reader;
mod resume;
mod selection;
mod session;
mod settling;
mod starts;
mod unkeyed;

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use convoke_core::backend::{
    backoff::Backoff,
    transport::{Consume, ConsumeSpec},
};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::{
    base::{
        config::Config,
        error::Error,
        subjects::{ConsumerPartitions, NodeSubjects, StreamSource},
    },
    connection::health::ServerStanding,
    jobs::JobWindow,
    server::ServerAccess,
};
use caught_up::CaughtUp;
pub(crate) use declaration::declaration;
use declaration::{CEILING, IN_HAND};
use in_flight::UnsettledEvents;
pub(crate) use info::ConsumerInfo;
use read_position::ReadPosition;
pub(crate) use reader::PositionReader;
use selection::TypePositions;
pub(crate) use selection::{GroupRewind, GroupSelection};
pub(crate) use session::SessionEnd;
pub(crate) use settling::Settling;
pub(crate) use starts::{GroupStarts, TypeStart, TypeStarts};

/// Pauses before a consumer that could not be attached is tried again.
const ATTACH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// A consumer of events that attaches again after each loss, until the node leaves.
#[derive(Clone)]
pub(crate) struct EventConsumer {
    pub(crate) server: ServerAccess,
    pub(crate) names: NodeSubjects,
    pub(crate) config: Config,
    pub(crate) spec: ConsumeSpec,
    pub(crate) consume: Arc<dyn Consume>,
    pub(crate) source: StreamSource,
    /// The name of the consumer at the server, the same at every attach.
    pub(crate) name: String,
    pub(crate) partitions: ConsumerPartitions,
    pub(crate) settling: Settling,
    /// Ends it before the node leaves.
    pub(crate) over: Option<CancellationToken>,
}

/// The cursor of a consumer, over all attaches.
#[derive(Debug, Default)]
pub(crate) struct ConsumerCursor {
    /// The stream that was read last, by its creation time.
    epoch: Option<u64>,
    /// The last event that was handed over.
    last_seen: Option<u64>,
    /// The sequence number and timestamp of the newest event that the stream is known to have had.
    newest: Option<(u64, SystemTime)>,
    /// For a view: no event up to this one is still to be delivered. Other consumers keep this at the server.
    read_until: Option<u64>,
    /// The end of the stream when the node first looked.
    first_end: Option<u64>,
    /// When the node started this consumer. The plain handlers of a new node get the events from then on.
    started: Option<resume::NodeStart>,
    flight: Arc<UnsettledEvents>,
    /// Events up to this one are handed over one at a time: one of them may have ended the node.
    suspects_until: u64,
    caught_up: CaughtUp,
    /// Set if the next attach of a group's consumer has to go back.
    restored: Option<group_progress::RestoredStore>,
    /// The limit on enqueued commands in flight, which depends on the node's other queues.
    window: Option<JobWindow>,
}

/// A consumer that exists at the server, and the inbox for its messages.
#[derive(Default)]
struct AttachedConsumer {
    name: String,
    inbox: String,
    /// The stream's creation time.
    epoch: u64,
    /// Only the event stream drops messages that were not read.
    position: Option<ReadPosition>,
    handled: TypePositions,
    starts: TypeStarts,
    /// Events before this one were acknowledged, and come again because the checkpoint lacks them.
    acknowledged: u64,
    /// The most messages that the server allows in one pull.
    batch_max: Option<usize>,
    /// The consumer's own ack wait, which may differ from the node's setting.
    ack_wait: Option<Duration>,
}

impl EventConsumer {
    /// Runs until the node leaves. `attached` receives the result of the first attach.
    pub(crate) async fn run(self, attached: oneshot::Sender<Result<(), Error>>) {
        let mut attached = Some(attached);
        let started = Some(resume::NodeStart::now(&self.server));
        let mut cursor = ConsumerCursor { started, ..ConsumerCursor::default() };
        let mut backoff = ATTACH_BACKOFF;
        self.server.health.consumer_waits(&self.label(), "the node is still starting it");
        while self.streams_ready().await {
            match self.attach(&mut cursor).await {
                Ok(consumer) => {
                    backoff.reset();
                    self.server.health.consumer_runs(&self.label());
                    attached.take().map(|attached| attached.send(Ok(())));
                    let why = match group_progress::run_session(&self, consumer, &mut cursor).await {
                        SessionEnd::Left => return,
                        SessionEnd::Lost(why) => why,
                        SessionEnd::HandedBack | SessionEnd::Lacks(_) => "an event was nacked".into(),
                    };
                    tracing::debug!(consumer = self.name, %why, "the consumer is attached again");
                    self.server.health.consumer_waits(&self.label(), why);
                }
                Err(error) if error.is_permanent() || error.is_limit() && attached.is_some() => {
                    match attached.take() {
                        Some(attached) => drop(attached.send(Err(Error::refused(error.to_string())))),
                        None => tracing::error!("{error}"),
                    }
                    self.server.health.set(ServerStanding::Failed(error.to_string()));
                    return;
                }
                Err(error) => {
                    tracing::debug!(consumer = self.name, %error, "failed to attach the consumer");
                    self.server.health.consumer_waits(&self.label(), error.to_string());
                }
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_pause()) => {}
                () = self.server.work.leaving.cancelled() => return,
            }
        }
    }

    /// Waits until it is to end.
    async fn told_to_end(&self) {
        match &self.over {
            Some(over) => over.cancelled().await,
            None => self.server.work.leaving.cancelled().await,
        }
    }

    /// Returns `true` if its events must come in the order of the stream, with none left out.
    fn in_order(&self) -> bool {
        matches!(self.partitions, ConsumerPartitions::Range(_))
    }

    /// Returns `true` if only this node reads the durable consumer. Its next reader replaces it with a new one.
    fn is_exclusive(&self) -> bool {
        self.in_order() || matches!(self.settling, Settling::Checkpoint(_))
    }

    /// The label that tells the consumer from the node's other consumers.
    fn label(&self) -> String {
        format!("{} of {}", self.name, self.names.stream(self.source))
    }

    /// Waits until the stream is there and the groups' starts are known. `false` when the node leaves or cannot go on.
    pub(crate) async fn streams_ready(&self) -> bool {
        let server = &self.server;
        server.streams_ready().await
            && server.work.leaving.run_until_cancelled(server.starts.known()).await.is_some()
    }
}
