//! One handler of one node: its types erased, its pipeline built, its limits counted.
mod admission;
mod attempt_end;
mod counters;
mod fingerprints;
mod idempotent;
mod key_header;
mod leader_only;
mod replay_check;
mod run;
mod serve;
mod typed;
mod waiting;

use std::{
    any::{Any, TypeId},
    panic::Location,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use tokio::time::Instant;

use crate::{
    backend::store::StoredOutcome,
    config::Config,
    handler::{
        OnDead, Options,
        behavior::{PipelineLink, Wrap, pipeline},
        intent::HandlerIntent,
        limits::HandlerLimits,
        read_options::ReadOptions,
        registry::RegisteredHandler,
    },
    message::{
        Kind as _, Message, MessageKind,
        codec::{Codec, CodecError, Limits},
        error::DeliveryError,
        payload::{AnswerBody, MessageBody, Payload},
    },
    runtime::{
        batch::BatchLimit,
        circuit::{HandlerCircuit, RetryRule},
        context::{MistakeLines, RunDeadline},
        limits::SharedLimits,
        metrics::{HandlerMetrics, NotAdmitted},
        node::NodeInner,
    },
};

pub(crate) use admission::AdmissionGate;
pub(crate) use attempt_end::AttemptEnd;
use counters::HandlerCounters;
pub(crate) use leader_only::reached_nobody;
pub(crate) use run::{panic_text, run_once};
pub(crate) use serve::EndpointServer;
pub(crate) use typed::{Direct, LocalCall, Sent, TypedEndpoint, direct, outcome};

/// The facts about a handler.
#[derive(Debug)]
pub(crate) struct HandlerInfo {
    pub(crate) name: &'static str,
    pub(crate) kind: MessageKind,
    pub(crate) idempotent: bool,
    /// Such as `Orders::place`.
    pub(crate) title: String,
    pub(crate) options: Options,
    pub(crate) limits: HandlerLimits,
    pub(crate) read: ReadOptions,
    pub(crate) intent: HandlerIntent,
    /// True if one of the handler's arguments is a transaction.
    pub(crate) takes_transaction: bool,
    /// True if the handler takes a slice of events.
    pub(crate) takes_batches: bool,
    pub(crate) mistake_lines: MistakeLines,
    pub(crate) at: &'static Location<'static>,
    pub(crate) message: TypeId,
    pub(crate) message_name: &'static str,
    pub(crate) reply_name: &'static str,
    pub(crate) error_name: &'static str,
}

impl HandlerInfo {
    /// Returns `true` if the handler is only right while all nodes of its service use the same store.
    pub(crate) fn needs_one_store(&self) -> bool {
        self.idempotent
            || self.limits != HandlerLimits::NONE
            || self.options.group.is_some()
            || self.options.schedule.is_some()
            || self.read.projection.is_some()
    }

    pub(crate) fn replay(&self) -> Option<Replayed> {
        if self.options.view {
            Some(Replayed::View)
        } else {
            self.read.projection.map(|_| Replayed::Projection)
        }
    }
}

/// A handler that gets its events again, and so must have no side effects.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Replayed {
    View,
    Projection,
}

impl Replayed {
    /// The fault of a handler that tries to do `action`.
    #[cold]
    pub(crate) fn may_not(self, action: &str) -> String {
        match self {
            Self::View => format!("a view may not {action}: it is replayed at every start"),
            Self::Projection => format!("a projection may not {action}: it is replayed at every rebuild"),
        }
    }
}

/// Makes values of what is encoded.
pub(crate) trait ReadMessage: Send + Sync {
    /// A message that arrived.
    fn read(&self, payload: &Payload, limits: &Limits) -> Result<Arc<dyn MessageBody>, CodecError>;
    /// The fingerprint of a command that was read from `payload`.
    fn fingerprint(
        &self,
        body: &dyn MessageBody,
        payload: &Payload,
        limits: &Limits,
    ) -> Result<u128, CodecError>;
    /// The other fingerprints that stand for the same command.
    fn equivalent_fingerprints(
        &self,
        body: &dyn MessageBody,
        payload: &Payload,
        limits: &Limits,
    ) -> Vec<u128>;
    /// Encodes a reply or refusal so that its own type can decode it. `None` if that fails, or if it is of another type.
    fn encode_answer(&self, answer: &dyn AnswerBody, codec: Codec) -> Option<Bytes>;
    /// An outcome that was stored, which can be written in each codec.
    fn stored(&self, outcome: StoredOutcome) -> Arc<dyn AnswerBody>;
}

pub(crate) struct HandlerEndpoint {
    pub(crate) info: HandlerInfo,
    /// The place of the handler among those of its node.
    pub(crate) place: usize,
    pub(crate) counters: HandlerCounters,
    pub(crate) gate: AdmissionGate,
    pub(crate) circuit: HandlerCircuit,
    pub(crate) retries: RetryRule,
    pub(crate) batch_limit: BatchLimit,
    /// True while the node is unready, and leaves this handler's messages to other nodes.
    pub(crate) yields: AtomicBool,
    /// True while the node is about to stop, and leaves this handler's jobs to other nodes.
    pub(crate) yields_jobs: AtomicBool,
    /// `None` if the handler has no limits across nodes.
    limits: Option<Box<SharedLimits>>,
    /// Stored messages line up here for admission, so that a request waits behind one of them and not behind a backlog.
    turnstile: tokio::sync::Mutex<()>,
    /// `None`: nobody looks.
    pub(crate) metrics: Option<HandlerMetrics>,
    pub(crate) timeout: Duration,
    /// Faulted runs before the message is a dead letter.
    pub(crate) attempts_max: u32,
    /// The pause after the first of them.
    pub(crate) backoff: Duration,
    /// A call that stays in the process needs nothing but its run.
    is_simple: bool,
    has_behaviors: bool,
    /// True if a run may have to be repeated because another writer was faster.
    writes: bool,
    /// True for a query that could take a transaction, until a run shows that it takes none.
    may_take_transaction: AtomicBool,
    /// True if a run of it has staged something that went to the outbox.
    stages: AtomicBool,
    read: Box<dyn ReadMessage>,
    link: Arc<PipelineLink>,
    direct: Box<dyn Any + Send + Sync>,
    handler: Arc<dyn Any + Send + Sync>,
}

impl HandlerEndpoint {
    /// `writes`: whether an application's own writes can join a commit.
    pub(crate) fn new(
        node: &str,
        place: usize,
        registered: RegisteredHandler,
        wraps: &[Wrap],
        config: &Config,
        writes: bool,
    ) -> Self {
        let RegisteredHandler { info, read, run, direct, handler, .. } = registered;
        let may_take_transaction = AtomicBool::new(writes && info.kind == MessageKind::Query);
        let writes = writes && info.kind == MessageKind::Command;
        let concurrency = info.options.concurrency.unwrap_or(config.concurrency).max(1);
        let limits = SharedLimits::of(&info).map(Box::new);
        Self {
            place,
            counters: HandlerCounters::default(),
            metrics: HandlerMetrics::new(node, info.name, &info.title),
            gate: AdmissionGate::new(concurrency, config.queue_max),
            circuit: HandlerCircuit::new(concurrency.min(config.in_flight_max)),
            retries: RetryRule::of(&info.options, config),
            batch_limit: BatchLimit::new(),
            yields: AtomicBool::new(false),
            yields_jobs: AtomicBool::new(false),
            timeout: info.options.timeout.unwrap_or(config.handler_timeout),
            attempts_max: info.options.attempts.unwrap_or(config.attempts_max),
            backoff: info.options.backoff.unwrap_or(config.backoff),
            is_simple: !info.idempotent
                && !info.read.is_fresh
                && !writes
                && info.options.leader.is_none()
                && limits.is_none(),
            limits,
            turnstile: tokio::sync::Mutex::default(),
            has_behaviors: !wraps.is_empty(),
            writes,
            may_take_transaction,
            stages: AtomicBool::new(false),
            link: pipeline(wraps, run),
            info,
            read,
            direct,
            handler,
        }
    }

    /// Refuses what this node cannot do now: a message while its read model is being built, and new work when the outbox is full and
    /// this handler is one that fills it.
    #[inline]
    pub(crate) fn admit_run(&self, node: &NodeInner) -> Result<(), DeliveryError> {
        self.circuit.admit_request(&self.info.title)?;
        if self.awaits_read_model(node) {
            return Err(DeliveryError::NotReady);
        }
        match &node.relay {
            Some(relay) if self.stages.load(Ordering::Relaxed) => relay.admit(),
            _ => Ok(()),
        }
    }

    /// Like `admit_run`, for a request. A job that has been delivered still runs, because each redelivery counts against it.
    #[inline]
    pub(crate) fn admit_request(&self, node: &NodeInner) -> Result<(), DeliveryError> {
        if self.yields.load(Ordering::Relaxed) { Err(DeliveryError::NotReady) } else { self.admit_run(node) }
    }

    /// The deadline of a run for this caller.
    pub(crate) fn deadline(&self, caller: Option<Instant>) -> RunDeadline {
        RunDeadline::within(self.timeout, caller)
    }

    /// Counts a request that was turned away, and hands the error on.
    pub(crate) fn count_not_admitted(&self, failed: DeliveryError) -> DeliveryError {
        if let Some((metrics, refusal)) = self.metrics.as_ref().zip(NotAdmitted::of(&failed)) {
            metrics.refused(refusal);
        }
        failed
    }

    /// Returns `true` if it handles commands or queries, and would see only a part of the views or of its projection now.
    #[inline]
    fn awaits_read_model(&self, node: &NodeInner) -> bool {
        let HandlerInfo { kind, read, .. } = &self.info;
        (node.views_hold_requests() && *kind != MessageKind::Event)
            || match read.reads {
                Some(name) => node.projections.holds_queries(name),
                None => read.is_fresh && node.view_gaps.hold_fresh_queries(),
            }
    }

    /// Returns `true` if its commands or queries must go to another node, or wait.
    pub(crate) fn is_unready(&self, node: &NodeInner) -> bool {
        self.awaits_read_model(node) || self.yields.load(Ordering::Relaxed)
    }

    /// Returns `true` if a run may have to be repeated.
    fn may_rerun(&self) -> bool {
        self.writes || self.may_take_transaction.load(Ordering::Relaxed)
    }

    /// Notes that a run staged something that goes to the outbox.
    pub(crate) fn note_staged(&self) {
        self.stages.store(true, Ordering::Relaxed);
        if self.info.kind == MessageKind::Query {
            self.may_take_transaction.store(true, Ordering::Relaxed);
        }
    }

    /// Returns `true` if later messages of a key wait behind its dead letter.
    pub(crate) fn parks(&self) -> bool {
        self.info.options.on_dead == OnDead::Park
    }

    pub(crate) fn read(
        &self,
        payload: &Payload,
        limits: &Limits,
    ) -> Result<Arc<dyn MessageBody>, CodecError> {
        self.read.read(payload, limits)
    }

    /// The handler with its type.
    fn handler<H: 'static>(&self) -> Option<&H> {
        self.handler.downcast_ref()
    }

    /// The typed way in, for a message of this handler.
    pub(crate) fn direct<M: Message>(&self) -> Option<Direct<M>> {
        match self.direct.downcast_ref() {
            Some(_) if !self.is_simple || (M::Kind::KIND == MessageKind::Query && self.may_rerun()) => None,
            Some(_) if self.has_behaviors => Some(typed::through_behaviors::<M>),
            direct => direct.copied(),
        }
    }
}
