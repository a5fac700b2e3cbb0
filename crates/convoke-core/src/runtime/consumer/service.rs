//! The calls that a transport makes to a consumer.
use std::{
    ops::RangeInclusive,
    sync::{Arc, atomic::Ordering},
    time::SystemTime,
};

use super::{ConsumerHandlers, EnteredMessage, Tracking, checkpoint::NodeCheckpoint, work::ArrivedMessage};
use crate::{
    BoxFuture,
    backend::{
        dead_letter::Replay,
        transport::{
            Consume, GroupProgress, InFlightWindow, Incoming, Position, ResumePoint, Settled, StreamMark,
            StreamNotice,
        },
    },
    runtime::{dispatch::EndpointServer, live::is_live_handler},
};

/// A consumer as a transport sees it.
pub(crate) struct ConsumerService(pub(crate) Arc<ConsumerHandlers>);

/// A group's handlers, for the events that one record of progress covers.
struct RecordedGroup(ConsumerService, Arc<GroupProgress>);

impl Consume for RecordedGroup {
    fn consume(&self, incoming: Incoming) -> BoxFuture<'static, Settled> {
        if let Some((position, stored)) = incoming.position.zip(incoming.stored) {
            self.1.enter(StreamMark::new(position, stored));
        }
        self.0.consume_with(incoming, Some(self.1.clone()))
    }

    fn window(&self) -> Option<InFlightWindow> {
        self.0.window()
    }

    fn stands_by(&self) -> bool {
        self.0.stands_by()
    }

    fn notice(&self, notice: StreamNotice) {
        self.0.notice(notice);
    }
}

impl ConsumerService {
    #[inline]
    fn consume_with(
        &self,
        mut incoming: Incoming,
        progress: Option<Arc<GroupProgress>>,
    ) -> BoxFuture<'static, Settled> {
        if incoming.envelope.has_key_header
            && let Some(server) = self.0.handlers.get(&*incoming.name).and_then(|servers| servers.first())
        {
            server.endpoint.drop_ignored_key(&self.0.node, &mut incoming.envelope);
        }
        let (consumer, arrived) =
            (self.0.clone(), ArrivedMessage { progress, ..ArrivedMessage::new(incoming, None) });
        let entered = consumer.enter(&arrived); // before the first await, so that the order is the stream's
        Box::pin(async move {
            // A broker still delivers the jobs that were asked for before `job_room` became 0.
            if let Ok(EnteredMessage { works, .. }) = &entered
                && works.first().is_some_and(|work| work.endpoint().yields_jobs.load(Ordering::Relaxed))
            {
                return Settled::HandBack;
            }
            match consumer.handle_in_turn(&arrived, entered).await {
                Settled::Done => consumer.save_checkpoint().await,
                Settled::HandBack => Settled::HandBack,
            }
        })
    }
}

impl Consume for ConsumerService {
    fn consume(&self, incoming: Incoming) -> BoxFuture<'static, Settled> {
        self.consume_with(incoming, None)
    }

    fn consume_before_checkpoint(&self, incoming: Incoming) -> BoxFuture<'static, Settled> {
        let (consumer, arrived) = (self.0.clone(), ArrivedMessage::new(incoming, None));
        let entered = consumer.enter(&arrived); // before the first await, so that the order is the stream's
        Box::pin(async move { consumer.handle_in_turn(&arrived, entered).await })
    }

    fn save_checkpoint(&self) -> BoxFuture<'static, Settled> {
        let consumer = self.0.clone();
        Box::pin(async move { consumer.save_checkpoint().await })
    }

    fn replay(&self, incoming: Incoming, replay: Replay) -> BoxFuture<'static, Settled> {
        let (consumer, arrived) = (self.0.clone(), ArrivedMessage::new(incoming, Some(replay)));
        let entered = consumer.enter(&arrived);
        Box::pin(async move { consumer.replay_in_turn(&arrived, entered).await })
    }

    fn begins_at(&self, oldest: SystemTime) {
        self.0.node.view_gaps.begin_at(oldest);
    }

    fn passed_over(&self, epoch: u64, places: RangeInclusive<u64>) {
        if let Some(views) = self.0.fresh_views() {
            views.passed_over(Position { epoch, sequence: *places.end() });
        }
        if let Some(checkpoint) = self.0.checkpoint() {
            checkpoint.pass_over(epoch, places);
        }
    }

    fn caught_up(&self) {
        if let Tracking::View = self.0.tracking {
            self.0.node.views_caught_up();
        }
    }

    fn resume_point(&self) -> BoxFuture<'static, Option<ResumePoint>> {
        let consumer = self.0.clone();
        Box::pin(async move { consumer.checkpoint()?.resume_point(&consumer.node).await })
    }

    fn handlers(&self) -> Vec<String> {
        self.0.handlers.values().flatten().map(|server| server.endpoint.info.title.to_string()).collect()
    }

    fn live_names(&self) -> Vec<&'static str> {
        let is_live = |server: &EndpointServer| is_live_handler(&server.endpoint.info);
        self.0.handlers.iter().filter(|(_, all)| all.iter().all(is_live)).map(|(name, _)| *name).collect()
    }

    fn window(&self) -> Option<InFlightWindow> {
        self.0.lanes.window()
    }

    fn job_window(&self, name: &str) -> Option<InFlightWindow> {
        self.0.lanes.job_window(name)
    }

    fn job_room(&self, name: &str) -> Option<usize> {
        let endpoint = &self.0.handlers.get(name)?.first()?.endpoint;
        let declines = endpoint.is_unready(&self.0.node) || endpoint.yields_jobs.load(Ordering::Relaxed);
        (declines || endpoint.circuit.is_stopped()).then_some(0)
    }

    fn needs_resume(&self) -> bool {
        self.0.checkpoint().is_some_and(NodeCheckpoint::needs_resume)
    }

    fn stands_by(&self) -> bool {
        let mut handlers = self.0.handlers.values().flatten();
        matches!(self.0.tracking, Tracking::Group(_))
            && handlers.any(|server| server.endpoint.yields.load(Ordering::Relaxed))
    }

    fn with_progress(&self, part: &str) -> Option<(Arc<GroupProgress>, Arc<dyn Consume>)> {
        let ConsumerHandlers { node, tracking: Tracking::Group(group), handlers, .. } = &*self.0 else {
            return None;
        };
        let (stores, identity, pairing) = (&node.stores, &node.identity, node.pairing.clone());
        if !stores.inbox.outlives_node() {
            return None;
        }
        let handlers = handlers.values().flatten().map(|server| &server.endpoint.info);
        let progress = Arc::new(GroupProgress::new(
            stores.inbox.clone(),
            identity.progress_scope(group, part),
            node.config.retention,
            handlers.map(|info| (info.name, info.title.to_string())).collect(),
            Box::new(move || pairing.as_ref().is_none_or(|pairing| pairing.is_paired())),
            node.pairing.as_ref().map(|pairing| pairing.is_loss_logged.clone()).unwrap_or_default(),
        ));
        Some((progress.clone(), Arc::new(RecordedGroup(Self(self.0.clone()), progress))))
    }

    fn notice(&self, notice: StreamNotice) {
        let ConsumerHandlers { node, subscription, retries, .. } = &*self.0;
        if let (StreamNotice::Replaced(next), Some(views)) = (notice, self.0.fresh_views()) {
            views.replaced(next);
        }
        if let Tracking::View = self.0.tracking {
            node.view_gaps.notice(notice);
        }
        match (notice, self.0.checkpoint()) {
            (StreamNotice::Gap(gap), _) => node.gaps.report(&node.identity.node, subscription, gap),
            (StreamNotice::Repeats(until), _) => {
                retries.repeats_until.fetch_max(until.sequence, Ordering::Relaxed);
            }
            (notice, Some(checkpoint)) => checkpoint.notice(notice),
            (_, None) => {}
        }
    }
}
