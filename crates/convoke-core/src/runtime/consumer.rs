//! Handling events and jobs: every local handler of one subscription, key by key in the stream's order, with retries and
//! a checkpoint or claim of each.
mod attempt_end;
mod checkpoint;
mod claimed_run;
mod dead_letter;
mod forwarded;
mod key_order;
mod lanes;
mod leader_only;
mod node_run;
mod parking;
mod replay;
mod retry;
mod siblings;

use std::{
    collections::HashMap,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{SystemTime, UNIX_EPOCH},
};

use tracing::error;

use crate::{
    BoxFuture,
    backend::{
        dead_letter::Replay,
        transport::{
            Consume, InFlightWindow, Incoming, Position, ResumePoint, Settled, StreamMark, StreamNotice,
            Subscription,
        },
    },
    message::{error::DeliveryError, payload::MessageBody},
    runtime::{
        about_message::AboutMessage,
        dispatch::{EndpointServer, HandlerEndpoint},
        fresh::FreshViews,
        metrics::Repeat,
        node::{NodeInner, StreamGaps},
        tenant::tenant_key,
    },
};
pub(crate) use attempt_end::AttemptEnd;
use checkpoint::NodeCheckpoint;
pub(crate) use forwarded::ForwardedAnswer;
use key_order::{KeyOrder, KeyTicket};
use lanes::EventLanes;
use leader_only::SETTLE;

/// The handlers of one consumer.
pub(crate) struct ConsumerHandlers {
    pub(crate) node: Arc<NodeInner>,
    pub(crate) subscription: Subscription,
    /// By wire name.
    pub(crate) handlers: HashMap<&'static str, Vec<EndpointServer>>,
    order: KeyOrder,
    lanes: EventLanes,
    checkpoint: Option<NodeCheckpoint>,
    /// Events up to this sequence number may have been handled before the store was restored.
    repeats_until: AtomicU64,
}

/// A message with one of its handlers.
struct HandlerWork {
    server: EndpointServer,
    body: Arc<dyn MessageBody>,
    arrived: ArrivedMessage,
    /// True if the event has other handlers here.
    shared: bool,
}

/// A message with its handlers, and its turn among the messages of its key.
#[derive(Default)]
struct EnteredMessage {
    works: Vec<HandlerWork>,
    ticket: KeyTicket,
}

/// A message as it came: from its stream, or back from the dead letters.
#[derive(Clone)]
struct ArrivedMessage {
    /// Shared by the handlers, and by the futures that hold it one in another.
    incoming: Arc<Incoming>,
    replay: Option<Arc<Replay>>,
    /// True if later messages of its key wait behind its dead letter.
    holds: bool,
}

/// The end of a handler's work on a message.
enum WorkDone {
    /// The handler handled the message, or had handled it before.
    Handled,
    /// The handler gave the message up and the dead letter is stored, or the message is parked behind one.
    DeadLettered,
    /// The node stops: somebody else, or this node later, handles it.
    Stopping,
}

impl ArrivedMessage {
    fn from_stream(incoming: Incoming) -> Self {
        Self { incoming: Arc::new(incoming), replay: None, holds: false }
    }

    /// The message's position and time, as the checkpoint records them. `None` if it has no position.
    fn mark(&self) -> Option<StreamMark> {
        Some(StreamMark::new(self.incoming.position?, self.incoming.stored.unwrap_or(UNIX_EPOCH)))
    }

    /// Writes a log line about the message on this node. `handler` is empty when none had it.
    fn log(&self, node: &str, handler: &str, line: impl FnOnce()) {
        let Incoming { name, envelope, .. } = &*self.incoming;
        AboutMessage { node, name, handler, id: envelope.id(), envelope: Some(envelope) }.log(line);
    }

    /// The message by its name and id, for people.
    fn shown(&self) -> String {
        format!("`{}` {}", self.incoming.name, self.incoming.envelope.id())
    }
}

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
        if subscription != Subscription::Jobs {
            StreamGaps::register(&node.identity.node, &subscription);
        }
        let checkpoint = (subscription == Subscription::Node).then(|| NodeCheckpoint::new(&node));
        Self {
            lanes: EventLanes::new(&node, &subscription, &handlers),
            node,
            subscription,
            handlers,
            order: KeyOrder::default(),
            checkpoint,
            repeats_until: AtomicU64::new(0),
        }
    }

    /// Reads the message for each of its handlers and takes its turn among those of its key. No await: calls come in
    /// stream order.
    fn enter(&self, arrived: &ArrivedMessage) -> Result<EnteredMessage, DeliveryError> {
        let incoming = &arrived.incoming;
        if let Some((views, position)) = self.fresh_views().zip(incoming.position) {
            views.delivered(position);
        }
        let Some(servers) = self.handlers.get(&*incoming.name) else { return Ok(EnteredMessage::default()) };
        let mut works = Vec::with_capacity(servers.len());
        // A command has one handler, which may have another name than when it gave up.
        let is_for = |handler: &str| self.subscription == Subscription::Jobs || arrived.is_for(handler);
        for server in servers.iter().filter(|server| is_for(&server.endpoint.info.title)) {
            let body = server
                .endpoint
                .read(&incoming.payload, &self.node.config.limits)
                .map_err(|error| DeliveryError::Undecodable(error.to_string()))?;
            let (server, arrived, shared) = (server.clone(), arrived.clone(), servers.len() > 1);
            works.push(HandlerWork { server, body, arrived, shared });
        }
        let key = works.first().and_then(|work| self.ordering_key(work));
        Ok(EnteredMessage { works, ticket: self.order.enter(key) })
    }

    /// The progress that fresh queries wait for, if this consumer feeds the views.
    fn fresh_views(&self) -> Option<&FreshViews> {
        self.node.fresh_views.as_ref().filter(|_| self.subscription == Subscription::View)
    }

    fn note_handled(&self, arrived: &ArrivedMessage) {
        if let Some((views, position)) = self.fresh_views().zip(arrived.incoming.position) {
            views.handled(position);
        }
    }

    /// The key that messages have in common when they are handled one after another.
    fn ordering_key(&self, work: &HandlerWork) -> Option<String> {
        let key = || Some(tenant_key(self.node.tenant_of(&work.arrived.incoming.envelope), work.body.key()?));
        match self.subscription {
            Subscription::View => Some(String::new()), // a view sees its whole stream in order
            // commands of two types are two matters, and one that fails must not hold up the other
            Subscription::Jobs => key().map(|key| format!("{} {key}", work.endpoint().info.name)),
            Subscription::Node | Subscription::Group(_) => key(),
        }
    }

    /// Runs the handlers of a message in its turn, and notes it in the checkpoint, which is still to be saved.
    async fn handle_in_turn(
        &self,
        arrived: &ArrivedMessage,
        entered: Result<EnteredMessage, DeliveryError>,
    ) -> Settled {
        let marked = self.checkpoint.as_ref().zip(arrived.mark());
        if let Some((checkpoint, mark)) = marked
            && !checkpoint.open(mark, &self.node).await
        {
            return Settled::HandBack;
        }
        let EnteredMessage { works, mut ticket } = match entered {
            Ok(entered) => entered,
            Err(failed) => return Box::pin(self.skip_unreadable(arrived, failed)).await,
        };
        self.lanes.turn(&mut ticket, &arrived.incoming).await;
        let stopping = match &*works {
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

    /// Saves the checkpoint, if this consumer has one. Events are handed back when the node stops before that.
    async fn save_checkpoint(&self) -> Settled {
        match &self.checkpoint {
            Some(checkpoint) if !checkpoint.save(&self.node).await => Settled::HandBack,
            _ => Settled::Done,
        }
    }

    /// Dead-letters an unreadable event from the stream, and lets the checkpoint move past it.
    async fn skip_unreadable(&self, arrived: &ArrivedMessage, failed: DeliveryError) -> Settled {
        let settled = self.settle_unreadable(arrived, failed).await;
        if let (Settled::Done, Some(checkpoint), Some(position)) =
            (settled, &self.checkpoint, arrived.incoming.position)
        {
            checkpoint.notice(StreamNotice::Skipped(position));
        }
        settled
    }

    async fn settle_unreadable(&self, arrived: &ArrivedMessage, failed: DeliveryError) -> Settled {
        let name = &*arrived.incoming.name;
        arrived.log(&self.node.identity.node, "", || error!(error = %failed, "failed to decode a message"));
        if self.subscription != Subscription::Jobs {
            let handlers = self.handlers.get(name).into_iter().flatten();
            let handlers = handlers.map(|server| &server.endpoint.info.title);
            for handler in handlers.filter(|handler| arrived.is_for(handler)) {
                let (event, fate) = (arrived.shown(), self.fate_of_given_up());
                self.node.failing.failed(handler, &event, fate, &failed.to_string());
            }
        }
        if self.subscription == Subscription::View {
            self.note_handled(arrived);
            return Settled::Done; // the other consumers dead-letter it; a replay must not do so at every start
        }
        match self.dead_letter(arrived, "", vec![failed.to_string()], 0).await {
            WorkDone::Handled | WorkDone::DeadLettered => Settled::Done,
            WorkDone::Stopping => Settled::HandBack,
        }
    }

    /// Runs one handler for one message until it is done or the node stops. Boxes the rare paths, so that this future stays
    /// small.
    async fn handle(&self, work: &HandlerWork, key: Option<&str>) -> WorkDone {
        if self.is_done(work) {
            return WorkDone::Handled;
        }
        match key {
            Some(key) if work.endpoint().parks() || work.arrived.holds => {
                Box::pin(self.handle_or_park(key, work)).await
            }
            _ if work.arrived.replay.as_ref().is_some_and(|replay| replay.skip) => WorkDone::Handled,
            _ => self.run_for(work).await,
        }
    }

    /// The checkpoint and the position that record a node's own handler as done. `None` for replays, groups, views and jobs.
    fn checkpoint_of(&self, work: &HandlerWork) -> Option<(&NodeCheckpoint, StreamMark)> {
        let checkpoint = self.checkpoint.as_ref().filter(|_| work.arrived.replay.is_none())?;
        Some((checkpoint, work.arrived.mark()?))
    }

    fn is_done(&self, work: &HandlerWork) -> bool {
        let done = self
            .checkpoint_of(work)
            .is_some_and(|(checkpoint, position)| checkpoint.contains(position, work.title()));
        if done {
            work.count_repeat();
        }
        done
    }

    async fn run_for(&self, work: &HandlerWork) -> WorkDone {
        match &self.subscription {
            Subscription::Node if work.arrived.replay.is_some() => Box::pin(self.handle_replay(work)).await,
            Subscription::Node => match self.checkpoint_of(work) {
                Some(marked) => self.handle_on_node(marked, work).await,
                None => self.run(work).await,
            },
            Subscription::View => self.run(work).await,
            Subscription::Group(group) => Box::pin(self.handle_in_group(group, work)).await,
            Subscription::Jobs => Box::pin(self.handle_job(work)).await,
        }
    }
}

impl HandlerWork {
    fn endpoint(&self) -> &HandlerEndpoint {
        &self.server.endpoint
    }

    /// Counts that the message was passed over, because it was handled before.
    fn count_repeat(&self) {
        if let Some(metrics) = &self.endpoint().metrics {
            metrics.repeated(Repeat::Skipped);
        }
    }

    /// Notes how long the message took from its stream to its handler's end. Dead letters that are replayed, and views that are
    /// filled at a start, say nothing of that.
    fn count_delivered(&self) {
        let fills_view = self.endpoint().info.options.view && self.server.node.is_replaying();
        let comes_again = fills_view || self.arrived.replay.is_some();
        let Some(stored) = self.arrived.incoming.stored.filter(|_| !comes_again) else { return };
        // Two machines' clocks may say that it took less than no time.
        let delay = stored.elapsed().unwrap_or_default();
        self.endpoint().counters.handled(delay);
        if let Some(metrics) = &self.endpoint().metrics {
            metrics.delivered(delay);
        }
    }

    /// Writes a log line about the message and this handler.
    fn log(&self, line: impl FnOnce()) {
        self.arrived.log(&self.server.node.identity.node, self.title(), line);
    }

    /// The handler's.
    fn title(&self) -> &str {
        &self.endpoint().info.title
    }
}

/// A consumer as a transport sees it.
pub(crate) struct ConsumerService(pub(crate) Arc<ConsumerHandlers>);

impl Consume for ConsumerService {
    fn consume(&self, incoming: Incoming) -> BoxFuture<'static, Settled> {
        let (consumer, arrived) = (self.0.clone(), ArrivedMessage::from_stream(incoming));
        let entered = consumer.enter(&arrived); // before the first await, so that the order is the stream's
        Box::pin(async move {
            match consumer.handle_in_turn(&arrived, entered).await {
                Settled::Done => consumer.save_checkpoint().await,
                Settled::HandBack => Settled::HandBack,
            }
        })
    }

    fn consume_before_checkpoint(&self, incoming: Incoming) -> BoxFuture<'static, Settled> {
        let (consumer, arrived) = (self.0.clone(), ArrivedMessage::from_stream(incoming));
        let entered = consumer.enter(&arrived); // before the first await, so that the order is the stream's
        Box::pin(async move { consumer.handle_in_turn(&arrived, entered).await })
    }

    fn save_checkpoint(&self) -> BoxFuture<'static, Settled> {
        let consumer = self.0.clone();
        Box::pin(async move { consumer.save_checkpoint().await })
    }

    fn replay(&self, incoming: Incoming, replay: Replay) -> BoxFuture<'static, Settled> {
        let holds = replay.holds;
        let arrived = ArrivedMessage { incoming: Arc::new(incoming), replay: Some(Arc::new(replay)), holds };
        let consumer = self.0.clone();
        let entered = consumer.enter(&arrived);
        Box::pin(async move { consumer.settle_replay(&arrived, entered).await })
    }

    fn begins_at(&self, oldest: SystemTime) {
        self.0.node.views_begin_at(oldest);
    }

    fn passed_over(&self, epoch: u64, places: RangeInclusive<u64>) {
        if let Some(views) = self.0.fresh_views() {
            views.passed_over(Position { epoch, sequence: *places.end() });
        }
        if let Some(checkpoint) = &self.0.checkpoint {
            checkpoint.pass_over(epoch, places);
        }
    }

    fn caught_up(&self) {
        self.0.node.caught_up(&self.0.subscription);
    }

    fn resume_point(&self) -> BoxFuture<'static, Option<ResumePoint>> {
        let consumer = self.0.clone();
        Box::pin(async move { consumer.checkpoint.as_ref()?.resume_point(&consumer.node).await })
    }

    fn handlers(&self) -> Vec<String> {
        self.0.handlers.values().flatten().map(|server| server.endpoint.info.title.to_string()).collect()
    }

    fn window(&self) -> Option<InFlightWindow> {
        self.0.lanes.window()
    }

    fn needs_resume(&self) -> bool {
        self.0.checkpoint.as_ref().is_some_and(NodeCheckpoint::needs_resume)
    }

    fn notice(&self, notice: StreamNotice) {
        let ConsumerHandlers { node, subscription, checkpoint, repeats_until, .. } = &*self.0;
        if let (StreamNotice::Replaced(next), Some(views)) = (notice, self.0.fresh_views()) {
            views.replaced(next);
        }
        match (notice, checkpoint) {
            (StreamNotice::Gap(gap), _) => node.gaps.report(&node.identity.node, subscription, gap),
            (StreamNotice::Repeats(until), _) => {
                repeats_until.fetch_max(until.sequence, Ordering::Relaxed);
            }
            (notice, Some(checkpoint)) => checkpoint.notice(notice),
            (_, None) => {}
        }
    }
}
