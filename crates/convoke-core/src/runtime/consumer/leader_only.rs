//! Runs enqueued commands whose handler is leader-only.
//!
//! The node that receives such a job forwards it to the leader, which claims it, runs it with its retries and dead-letters
//! it if necessary. The receiver acknowledges the job only after the leader's reply. While there is no leader, the job
//! waits at the receiver, because a nack would only pass it from node to node.
use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::{
    ArrivedMessage, ConsumerHandlers, HandlerWork, WorkDone, backoff::until_ended, claimed_run::run_job,
};
use crate::{
    backend::{
        coordinator::leadership::{LeaderInfo, Leadership, NotLeader},
        dead_letter::Replay,
        forward::frame,
        transport::{
            Incoming, Outgoing, PARTITION_UNKEYED, Position, Response, Subscription, TransportErrorKind,
        },
    },
    message::{
        MessageKind,
        codec::{Codec, CodecError, Limits},
        error::DeliveryError,
        payload::Payload,
    },
    runtime::{
        dispatch::{EndpointServer, reached_nobody},
        leading::{ForwardedJobId, NodeLeadership},
        node::NodeInner,
        shared::AWAY_PAUSE,
    },
};

/// The wire name under which a job is handed to the leader.
pub(crate) const SETTLE: &str = "convoke.settle.v1";
/// How long the leader remembers a dead-lettered job for a follower that may have missed the reply.
const DEAD_REMEMBERED: Duration = Duration::from_mins(1);
/// The extra delay before a job that is still in progress on the leader is forwarded again.
const IN_PROGRESS_DELAY: Duration = Duration::from_secs(2);

/// A job as it is handed over, beside its envelope.
#[derive(Serialize, Deserialize)]
struct EnqueuedJob {
    name: String,
    content_type: String,
    content: Bytes,
    /// Epoch and sequence.
    position: Option<(u64, u64)>,
    holds: bool,
    replay: Option<ReplayedJob>,
}

/// The facts about a job that is a dead letter which came back.
#[derive(Serialize, Deserialize)]
struct ReplayedJob {
    handler: String,
    number: u32,
    keep_seconds: u64,
}

/// The way in which the leader settled a job.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum SettledBy {
    Handled,
    DeadLettered,
}

/// Marks a forwarded job as being settled, until it is dropped.
struct SettlingJob<'a> {
    leading: &'a NodeLeadership,
    id: ForwardedJobId,
    /// A dead letter leaves no outcome, so a repeated forward would run the job again.
    remembers_dead: bool,
}

impl Drop for SettlingJob<'_> {
    fn drop(&mut self) {
        let mut jobs = self.leading.jobs.lock();
        jobs.remove(&self.id);
        if self.remembers_dead {
            jobs.retain(|_, dead| dead.is_none_or(|at| at.elapsed() < DEAD_REMEMBERED));
            jobs.insert(self.id, Some(Instant::now()));
        }
    }
}

impl EnqueuedJob {
    fn of(arrived: &ArrivedMessage) -> Result<Self, CodecError> {
        let (codec, content) = arrived.incoming.payload.encoded(Codec::default())?;
        let replay = arrived.replay.as_ref().map(|replay| ReplayedJob {
            handler: replay.handler.clone(),
            number: replay.number,
            keep_seconds: replay.keep.as_secs(),
        });
        Ok(Self {
            name: arrived.incoming.name.to_string(),
            content_type: codec.content_type().to_owned(),
            content,
            position: arrived.incoming.position.map(|at| (at.epoch, at.sequence)),
            holds: arrived.holds,
            replay,
        })
    }

    /// `None` when its content type is unknown here.
    fn arrived(self, incoming: Incoming) -> Option<ArrivedMessage> {
        let codec = Codec::from_content_type(&self.content_type)?;
        let holds = self.holds;
        let replay = self.replay.map(|again| {
            let keep = Duration::from_secs(again.keep_seconds);
            Arc::new(Replay { handler: again.handler, number: again.number, keep, holds, skip: false })
        });
        let incoming = Incoming {
            name: self.name.into(),
            payload: Payload::Bytes { codec, bytes: self.content },
            position: self.position.map(|(epoch, sequence)| Position { epoch, sequence }),
            ..incoming
        };
        Some(ArrivedMessage { incoming: Arc::new(incoming), replay, holds, progress: None })
    }
}

/// Runs the job here if this node leads, and forwards it to the leader otherwise. No caller waits for
/// a job, so `leader = "reject"` makes no difference.
pub(super) async fn run_on_leader(consumer: &ConsumerHandlers, work: &HandlerWork) -> WorkDone {
    let node = &consumer.node;
    let leading = node.leading.as_ref().expect("the build refuses a leader's handler without a cluster");
    let mut watch = leading.watch();
    while !node.is_stopping() {
        let seen = watch.borrow_and_update().clone();
        let done = match seen {
            Leadership::Leader { .. } => {
                match run_job(consumer, work).await {
                    WorkDone::Stopping => None, // the node is stopping, or has lost leadership
                    done => Some(done),
                }
            }
            // The leader may not know of the pause.
            Leadership::Follower { .. } if work.endpoint().circuit.is_paused() => None,
            Leadership::Follower { leader } if leader.node != node.identity.node => {
                forward(consumer, leading, &leader, work).await
            }
            Leadership::Follower { .. } | Leadership::NoLeader => None,
        };
        if let Some(done) = done {
            return done;
        }
        tokio::select! {
            () = node.pause(AWAY_PAUSE) => {}
            Ok(()) = watch.changed() => {}
        }
    }
    WorkDone::Stopping
}

/// Forwards the job to the leader. Returns `None` if it is not settled yet.
async fn forward(
    consumer: &ConsumerHandlers,
    leading: &NodeLeadership,
    leader: &LeaderInfo,
    work: &HandlerWork,
) -> Option<WorkDone> {
    let (handler, arrived) = (work.title(), &work.arrived);
    let reject = |error| consumer.dead_letters.store_unhandled(arrived, handler, error);
    let payload = match EnqueuedJob::of(arrived).and_then(|job| Codec::default().encode(&job)) {
        Ok(bytes) => Payload::Bytes { codec: Codec::default(), bytes },
        Err(error) => return Some(reject(error.to_string()).await),
    };
    let envelope = arrived.incoming.envelope.clone();
    let (kind, partition) = (MessageKind::Command, PARTITION_UNKEYED);
    let request = Outgoing { name: SETTLE, kind, partition, payload, envelope };
    let within = Instant::now() + consumer.node.config.forward_timeout;
    let asked = tokio::select! {
        biased;
        asked = leading.forward(leader, request, within) => asked,
        () = consumer.node.stopping() => return None,
    };
    match asked {
        Ok(Response::Replied { payload, .. }) => match read(&payload) {
            Ok(SettledBy::Handled) => return Some(WorkDone::Handled),
            Ok(SettledBy::DeadLettered) => return Some(WorkDone::DeadLettered),
            Err(error) => {
                warn!(handler, %leader, %error, "failed to decode the leader's result for an enqueued command")
            }
        },
        Ok(Response::Failed(DeliveryError::InProgress)) => consumer.node.pause(IN_PROGRESS_DELAY).await,
        Err(error) if error.kind() == TransportErrorKind::TooLarge => {
            return Some(reject(format!("failed to forward it to the leader: {error}")).await);
        }
        Err(error) if reached_nobody(&error) => {
            debug!(%leader, %error, "failed to reach the leader")
        }
        // It may still be running there. Forwarding it again does not start a second run.
        other => debug!(handler, %leader, ?other, "the leader has not finished an enqueued command yet"),
    }
    None
}

/// Runs a job that another node forwarded to this one as the leader.
pub(super) async fn settle_forwarded(
    node: &Arc<NodeInner>,
    incoming: Incoming,
) -> Result<Response, DeliveryError> {
    let consumer = ConsumerHandlers::new(node.clone(), Subscription::Jobs, HashMap::new());
    let undecodable = |error: CodecError| DeliveryError::Undecodable(error.to_string());
    let limits = job_limits(&node.config.limits);
    let (codec, bytes) = incoming.payload.encoded(Codec::default()).map_err(undecodable)?;
    let job: EnqueuedJob = codec.decode(&bytes, &limits).map_err(undecodable)?;
    let unknown =
        || DeliveryError::Undecodable("the enqueued command has an unknown content type".to_owned());
    let (position, received) = (job.position, incoming.received);
    let arrived = job.arrived(incoming).ok_or_else(unknown)?;
    let endpoint = node.endpoints.get(&*arrived.incoming.name).cloned().ok_or(DeliveryError::NoHandler)?;
    let leading = node.leading.as_ref().ok_or_else(NotLeader::default)?;
    let not_leader = || DeliveryError::from(NotLeader { leader: leading.watch().borrow().leader().cloned() });
    if !leading.watch().borrow().is_leader() {
        return Err(not_leader());
    }
    let id = (arrived.incoming.envelope.id(), position, arrived.replays());
    let dead_at =
        leading.jobs.lock().insert(id, None).map(|dead| dead.ok_or(DeliveryError::InProgress)).transpose()?;
    let mut settling = SettlingJob { leading, id, remembers_dead: false };
    if dead_at.is_some_and(|at| at.elapsed() < DEAD_REMEMBERED) {
        return Ok(written(SettledBy::DeadLettered));
    }
    // A job can wait for hours, so it takes no place in the queue of requests. This makes a stop wait for its commit.
    let _led = leading.run();
    let done = match endpoint.read(&arrived.incoming.payload, &node.config.limits) {
        Ok(body) => {
            let server = EndpointServer::new(node.clone(), endpoint.clone());
            let work = HandlerWork::new(server, body, arrived, false);
            until_ended(&consumer, &work, || run_job(&consumer, &work)).await
        }
        Err(error) => consumer.dead_letters.store_unhandled(&arrived, "", error.to_string()).await,
    };
    let settled = match done {
        WorkDone::Handled => SettledBy::Handled,
        WorkDone::DeadLettered => SettledBy::DeadLettered,
        WorkDone::Stopping | WorkDone::BacksOff(_) => return Err(not_leader()),
    };
    settling.remembers_dead =
        matches!(settled, SettledBy::DeadLettered) && received.elapsed() > node.config.forward_timeout / 2;
    Ok(written(settled))
}

fn written(settled: SettledBy) -> Response {
    let codec = Codec::default();
    let bytes = codec.encode(&settled).expect("a word can always be written");
    Response::Replied { payload: Payload::Bytes { codec, bytes }, replayed: false }
}

fn read(payload: &Payload) -> Result<SettledBy, CodecError> {
    let (codec, bytes) = payload.encoded(Codec::default())?;
    codec.decode(&bytes, &Limits::default())
}

/// A job is a frame around a message, which is checked by itself.
fn job_limits(limits: &Limits) -> Limits {
    limits.payload_bytes_max(frame::bytes_max(limits))
}
