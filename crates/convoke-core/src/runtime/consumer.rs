//! Handles the events or jobs of one subscription, in stream order within each key.
//!
//! A message passes these steps:
//! 1. `ConsumerHandlers::enter` decodes it, and reserves its turn among the messages of its key.
//! 2. `ConsumerHandlers::handle_in_turn` waits for that turn, and starts each handler.
//! 3. `ConsumerHandlers::run` picks how the run is recorded: in the checkpoint (`node_run`), under a claim (`claimed_run`),
//!    or not at all.
//! 4. `RetryLoop` runs the handler unless it is paused. After a failure, a job goes back to its queue, and an event
//!    waits in `backoff` and returns to step 3. If the retries are exhausted, `DeadLetterWriter` stores the message.
//!
//! `ConsumerHandlers::new` turns the kind of subscription into a `Tracking` and a `Policy`. Later steps see only those.
mod backoff;
mod batch_lanes;
mod checkpoint;
mod claimed_run;
mod dead_letter;
mod forwarded;
mod key_order;
mod lanes;
mod leader_only;
mod limited_jobs;
mod node_run;
mod parking;
mod policy;
mod republished;
mod reruns;
mod retry;
mod service;
mod survival;
mod tenant_room;
mod work;

use std::{collections::HashMap, sync::Arc, task::Poll};

use futures_util::{
    future::{Either, join_all, ready},
    poll,
};
use tracing::error;

use crate::{
    backend::transport::{Settled, StreamNotice, Subscription},
    message::error::DeliveryError,
    runtime::{
        dispatch::{EndpointServer, HandlerEndpoint},
        fresh::FreshViews,
        node::{NodeInner, StreamGaps},
        tenant::tenant_key,
    },
};
use checkpoint::NodeCheckpoint;
use dead_letter::DeadLetterWriter;
pub(crate) use forwarded::ForwardedAnswer;
use key_order::{KeyOrder, KeyTicket};
use lanes::EventLanes;
use node_run::NodeRun;
use policy::{GiveUp, KeyRule, Policy};
use retry::{RecordedIn, RetryLoop};
pub(crate) use service::ConsumerService;
use work::{ArrivedMessage, HandlerWork, UnfinishedWork, WorkDone};

/// The handlers of one subscription on this node.
pub(crate) struct ConsumerHandlers {
    node: Arc<NodeInner>,
    /// Names the consumer in reports and records. Decisions use `tracking` and `policy`.
    subscription: Subscription,
    tracking: Tracking,
    policy: Policy,
    /// By wire name.
    handlers: HashMap<&'static str, Vec<EndpointServer>>,
    order: KeyOrder,
    viewed: republished::ViewedEvents,
    lanes: EventLanes,
    batches: batch_lanes::BatchLanes,
    retries: RetryLoop,
    dead_letters: DeadLetterWriter,
}

/// How a subscription remembers that a handler is done with a message.
enum Tracking {
    /// In the node's checkpoint.
    Node(Box<NodeCheckpoint>),
    /// By a claim that the nodes of this group share, and later by the group's record of progress.
    Group(String),
    /// Only in memory, for fresh queries. A view is filled again at every start.
    View,
    /// By a claim on the command's idempotency key.
    Jobs,
}

/// A message with its handlers, and its turn among the messages of its key.
#[derive(Default)]
struct EnteredMessage {
    works: Vec<HandlerWork>,
    ticket: KeyTicket,
}

type Entered = Result<EnteredMessage, DeliveryError>;

impl ConsumerHandlers {
    pub(crate) fn new(
        node: Arc<NodeInner>,
        subscription: Subscription,
        handlers: HashMap<&'static str, Vec<Arc<HandlerEndpoint>>>,
    ) -> Self {
        let here = |endpoint| EndpointServer::new(node.clone(), endpoint);
        let handlers = handlers.into_iter();
        let handlers: HashMap<_, Vec<_>> =
            handlers.map(|(name, all)| (name, all.into_iter().map(here).collect())).collect();
        let (tracking, policy) = match &subscription {
            Subscription::Node => (Tracking::Node(Box::new(NodeCheckpoint::new(&node))), Policy::EVENTS),
            Subscription::Group(group) => (Tracking::Group(group.clone()), Policy::EVENTS),
            Subscription::View => (Tracking::View, Policy::VIEWS),
            Subscription::Jobs => (Tracking::Jobs, Policy::JOBS),
        };
        let table_retention = node.table_retention();
        let counts_job_crashes = policy.is_job && table_retention.is_some();
        let policy = Policy { counts_job_crashes, table_retention, ..policy };
        if !policy.is_job {
            StreamGaps::register(&node.identity.node, &subscription);
        }
        let lanes = EventLanes::new(&node, &subscription, &handlers);
        let retries = RetryLoop { node: node.clone(), policy, repeats_until: 0.into() };
        let dead_letters = DeadLetterWriter {
            node: node.clone(),
            subscription: subscription.clone(),
            policy,
            room: tenant_room::TenantRoom::default(),
        };
        let (order, viewed) = (KeyOrder::default(), republished::ViewedEvents::default());
        let batches = batch_lanes::BatchLanes::default();
        Self {
            node,
            subscription,
            tracking,
            policy,
            handlers,
            order,
            viewed,
            lanes,
            batches,
            retries,
            dead_letters,
        }
    }

    /// Decodes the message for each of its handlers, and reserves its turn among those of its key. It does not await, because
    /// the order of the calls is the order of the stream.
    fn enter(&self, arrived: &ArrivedMessage) -> Entered {
        let incoming = &arrived.incoming;
        if let Some((views, position)) = self.fresh_views().zip(incoming.position) {
            views.delivered(position);
        }
        let Some(servers) = self.handlers.get(&*incoming.name) else { return Ok(EnteredMessage::default()) };
        let mut works = Vec::with_capacity(servers.len());
        // A command has one handler, which may have been renamed since the dead letter was stored.
        let is_for = |handler: &str| self.policy.is_job || arrived.is_for(handler);
        for server in servers.iter().filter(|server| is_for(&server.endpoint.info.title)) {
            let body = server
                .endpoint
                .read(&incoming.payload, &self.node.config.limits)
                .map_err(|error| DeliveryError::Undecodable(error.to_string()))?;
            let (server, arrived, shared) = (server.clone(), arrived.clone(), servers.len() > 1);
            works.push(HandlerWork::new(server, body, arrived, shared));
        }
        let key = works.first().and_then(|work| self.ordering_key(work));
        Ok(EnteredMessage { works, ticket: self.order.enter(key) })
    }

    /// The key of the messages that are handled one after another with this one.
    fn ordering_key(&self, work: &HandlerWork) -> Option<String> {
        let key = || Some(tenant_key(self.node.tenant_of(&work.arrived.incoming.envelope), work.body.key()?));
        match self.policy.ordering {
            KeyRule::Key => key(),
            KeyRule::KeyAndType => key().map(|key| format!("{} {key}", work.endpoint().info.name)),
            KeyRule::Stream => Some(String::new()),
        }
    }

    /// Runs the handlers of a message in its turn, and notes it in the checkpoint. The caller saves the checkpoint.
    async fn handle_in_turn(&self, arrived: &ArrivedMessage, entered: Entered) -> Settled {
        let marked = self.checkpoint().zip(arrived.mark());
        if let Some((checkpoint, mark)) = marked
            && !checkpoint.open(mark, &self.node).await
        {
            return Settled::HandBack;
        }
        let EnteredMessage { works, mut ticket } = match entered {
            Ok(entered) => entered,
            Err(failed) => return Box::pin(self.skip_unreadable(arrived, failed)).await,
        };
        let _unfinished = UnfinishedWork::count(&works);
        let limits = works.first().filter(|_| self.policy.is_job).and_then(limited_jobs::limits_of);
        if limits.is_none() {
            self.lanes.turn(&mut ticket, &arrived.incoming).await;
        }
        let stopping = match &*works {
            [work] if let Some(limits) = limits => {
                matches!(
                    Box::pin(limited_jobs::handle(self, limits, work, &mut ticket)).await,
                    WorkDone::Stopping
                )
            }
            [work] => matches!(self.handle(work, ticket.key()).await, WorkDone::Stopping),
            works => self.handle_all(works, ticket.key()).await,
        };
        ticket.leave();
        if stopping {
            return Settled::HandBack;
        }
        if let Some((checkpoint, mark)) = marked {
            checkpoint.event_done(mark);
        }
        self.note_handled(arrived);
        Settled::Done
    }

    /// Runs the handler that a dead letter names, in the turn of its key. The checkpoint does not change.
    async fn replay_in_turn(&self, arrived: &ArrivedMessage, entered: Entered) -> Settled {
        match entered {
            Err(failed) => self.settle_unreadable(arrived, failed).await,
            Ok(EnteredMessage { works, mut ticket }) if !works.is_empty() => {
                ticket.turn().await;
                if self.handle_all(&works, ticket.key()).await { Settled::HandBack } else { Settled::Done }
            }
            Ok(_) if arrived.is_dropped() => Settled::Done,
            Ok(_) => self.dead_letters.store_unwanted(arrived).await.settled(),
        }
    }

    /// Runs the handlers of one event concurrently, and returns `true` if one of them stopped before its end.
    ///
    /// If all of them finish without waiting, none needs its own entry in the checkpoint, because the caller records the
    /// whole event next.
    async fn handle_all(&self, works: &[HandlerWork], key: Option<&str>) -> bool {
        let mut runs = Vec::with_capacity(works.len());
        let mut is_done = true;
        for work in works {
            let mut run = Box::pin(self.handle(work, key));
            let first = poll!(&mut run);
            is_done &= matches!(first, Poll::Ready(WorkDone::Handled | WorkDone::DeadLettered));
            runs.push(match first {
                Poll::Ready(done) => Either::Left(ready(done)),
                Poll::Pending => Either::Right(run),
            });
        }
        if is_done {
            return false;
        }
        let recorded = works.iter().zip(runs).map(|(work, run)| async move {
            !matches!(run.await, WorkDone::Stopping)
                && match NodeRun::of(self, work) {
                    Some(run) => run.save_done().await,
                    None => true,
                }
        });
        join_all(recorded).await.contains(&false)
    }

    /// Runs one handler for one message, unless it is done already or the message is parked.
    async fn handle(&self, work: &HandlerWork, key: Option<&str>) -> WorkDone {
        if NodeRun::of(self, work).is_some_and(|run| run.is_done()) || claimed_run::is_recorded(work) {
            work.count_repeat();
            return WorkDone::Handled;
        }
        match key {
            Some(key) if work.endpoint().parks() || work.arrived.holds => {
                work.note_end(Box::pin(parking::handle_or_park(self, key, work)).await)
            }
            _ if work.arrived.is_dropped() => WorkDone::Handled,
            _ => self.run(work).await,
        }
    }

    /// Runs one handler to its end, and records that.
    fn run(&self, work: &HandlerWork) -> impl Future<Output = WorkDone> {
        backoff::until_ended(self, work, || self.run_in_slot(work))
    }

    /// Runs one handler until it ends or backs off. Paths with a claim are boxed, so that this future stays small.
    async fn run_in_slot(&self, work: &HandlerWork) -> WorkDone {
        match &self.tracking {
            Tracking::Node(checkpoint) if republished::is_possible(work) => {
                Box::pin(republished::run_on_node(self, checkpoint, work)).await
            }
            Tracking::View if republished::is_possible(work) && self.viewed.skips(work) => WorkDone::Handled,
            Tracking::Node(_) if let Some(run) = NodeRun::of(self, work) => run.run().await,
            Tracking::Node(checkpoint) if work.arrived.replay.is_some() => {
                Box::pin(claimed_run::run_replay(self, checkpoint, work)).await
            }
            // Nothing records a view's events, or an event without a position.
            Tracking::Node(_) | Tracking::View => {
                let ended = self.retries.run(work, RecordedIn::Nothing).await;
                self.dead_letters.conclude(ended, work).await
            }
            Tracking::Group(group) => Box::pin(claimed_run::run_in_group(self, group, work)).await,
            Tracking::Jobs if work.endpoint().info.options.leader.is_some() => {
                Box::pin(leader_only::run_on_leader(self, work)).await
            }
            Tracking::Jobs => Box::pin(claimed_run::run_job(self, work)).await,
        }
    }

    /// Dead-letters an unreadable event from the stream, and lets the checkpoint move past it.
    async fn skip_unreadable(&self, arrived: &ArrivedMessage, failed: DeliveryError) -> Settled {
        let settled = self.settle_unreadable(arrived, failed).await;
        if let (Settled::Done, Some(checkpoint), Some(position)) =
            (settled, self.checkpoint(), arrived.incoming.position)
        {
            checkpoint.notice(StreamNotice::Skipped(position));
        }
        settled
    }

    async fn settle_unreadable(&self, arrived: &ArrivedMessage, failed: DeliveryError) -> Settled {
        self.node.log_about(&arrived.incoming, "", || error!(error = %failed, "failed to decode a message"));
        let servers = self.handlers.get(&*arrived.incoming.name).into_iter().flatten();
        for server in servers.filter(|server| arrived.is_for(&server.endpoint.info.title)) {
            self.policy.report(server, arrived, self.policy.final_fate(), &failed);
            arrived.note_progress(&server.endpoint.info.title, false);
        }
        if self.policy.on_give_up == GiveUp::Skip {
            self.note_handled(arrived);
            return Settled::Done;
        }
        self.dead_letters.store_unhandled(arrived, "", failed.to_string()).await.settled()
    }

    /// Saves the checkpoint, if this consumer has one. Events are nacked if the node stops before that.
    async fn save_checkpoint(&self) -> Settled {
        match self.checkpoint() {
            Some(checkpoint) if !checkpoint.save(&self.node).await => Settled::HandBack,
            _ => Settled::Done,
        }
    }

    fn checkpoint(&self) -> Option<&NodeCheckpoint> {
        if let Tracking::Node(checkpoint) = &self.tracking { Some(checkpoint) } else { None }
    }

    /// The progress that fresh queries wait for, if this consumer feeds the views.
    fn fresh_views(&self) -> Option<&FreshViews> {
        self.node.fresh_views.as_ref().filter(|_| matches!(self.tracking, Tracking::View))
    }

    fn note_handled(&self, arrived: &ArrivedMessage) {
        if let Some((views, position)) = self.fresh_views().zip(arrived.incoming.position) {
            views.handled(position);
        }
    }
}
