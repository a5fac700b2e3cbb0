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

use super::{ArrivedMessage, ConsumerHandlers, HandlerWork, WorkDone, claimed_run::run_job};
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
        leading::NodeLeadership,
        node::NodeInner,
        shared::AWAY_PAUSE,
    },
};

/// The wire name under which a job is handed to the leader.
pub(crate) const SETTLE: &str = "convoke.settle.v1";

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
        Some(ArrivedMessage { incoming: Arc::new(incoming), replay, holds })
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
            // Forwarded again and again, a paused job would fill the leader's queue.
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
        Err(error) if error.kind() == TransportErrorKind::TooLarge => {
            return Some(reject(format!("failed to forward it to the leader: {error}")).await);
        }
        Err(error) if reached_nobody(&error) => {
            debug!(%leader, %error, "failed to reach the leader")
        }
        // It may still be running there. If it is forwarded again, it waits for that run under the same claim.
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
    let arrived = job.arrived(incoming).ok_or_else(unknown)?;
    let endpoint = node.endpoints.get(&*arrived.incoming.name).cloned().ok_or(DeliveryError::NoHandler)?;
    let _admitted = endpoint.gate.admit()?;
    let not_leader = || {
        let leader = node.leading.as_ref().and_then(|leading| leading.watch().borrow().leader().cloned());
        DeliveryError::from(NotLeader { leader })
    };
    if !node.leading.as_ref().is_some_and(|leading| leading.watch().borrow().is_leader()) {
        return Err(not_leader());
    }
    let done = match endpoint.read(&arrived.incoming.payload, &node.config.limits) {
        Ok(body) => {
            let server = EndpointServer::new(node.clone(), endpoint.clone());
            run_job(&consumer, &HandlerWork { server, body, arrived, shared: false }).await
        }
        Err(error) => consumer.dead_letters.store_unhandled(&arrived, "", error.to_string()).await,
    };
    let settled = match done {
        WorkDone::Handled => SettledBy::Handled,
        WorkDone::DeadLettered => SettledBy::DeadLettered,
        WorkDone::Stopping => return Err(not_leader()),
    };
    Ok(Response::Replied { payload: written(settled), replayed: false })
}

fn written(settled: SettledBy) -> Payload {
    let codec = Codec::default();
    let bytes = codec.encode(&settled).expect("a word can always be written");
    Payload::Bytes { codec, bytes }
}

fn read(payload: &Payload) -> Result<SettledBy, CodecError> {
    let (codec, bytes) = payload.encoded(Codec::default())?;
    codec.decode(&bytes, &Limits::default())
}

/// A job is a frame around a message, which is checked by itself.
fn job_limits(limits: &Limits) -> Limits {
    limits.payload_bytes_max(frame::bytes_max(limits))
}
