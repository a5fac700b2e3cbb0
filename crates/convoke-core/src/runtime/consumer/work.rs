//! A message on its way to a handler, and how the handler's work on it ends.
use std::{
    sync::{Arc, OnceLock},
    time::{Duration, UNIX_EPOCH},
};

use super::reruns::Reruns;
use crate::{
    backend::{
        dead_letter::Replay,
        transport::{GroupProgress, Incoming, Settled, StreamMark},
    },
    base::sync::Mutex,
    message::payload::MessageBody,
    runtime::{
        dispatch::{EndpointServer, HandlerEndpoint},
        metrics::Repeat,
    },
};

/// A message with one of its handlers.
pub(super) struct HandlerWork {
    pub(super) server: EndpointServer,
    pub(super) body: Arc<dyn MessageBody>,
    pub(super) arrived: ArrivedMessage,
    /// True if the event has other handlers here.
    pub(super) shared: bool,
    pub(super) reruns: OnceLock<Box<Mutex<Reruns>>>,
}

/// A message from its stream, or a replayed dead letter.
#[derive(Clone)]
pub(super) struct ArrivedMessage {
    /// Shared by the handlers, which also keeps their futures small.
    pub(super) incoming: Arc<Incoming>,
    pub(super) replay: Option<Arc<Replay>>,
    /// True if later messages of its key wait behind its dead letter.
    pub(super) holds: bool,
    /// The record that covers a group's event. Replays have none.
    pub(super) progress: Option<Arc<GroupProgress>>,
}

/// The end of a handler's work on a message.
pub(super) enum WorkDone {
    /// The handler handled the message, or had handled it before.
    Handled,
    /// The dead letter is stored, or the message is parked behind one.
    DeadLettered,
    /// The message must be nacked, usually because the node is stopping.
    Stopping,
    /// The message has given up its slot and its claim, and runs again after this delay.
    BacksOff(Duration),
}

/// Counts a message among the unfinished ones of its handlers, until it is dropped.
pub(super) struct UnfinishedWork<'a>(&'a [HandlerWork]);

impl<'a> UnfinishedWork<'a> {
    pub(super) fn count(works: &'a [HandlerWork]) -> Self {
        works.iter().for_each(|work| work.endpoint().circuit.message_received());
        Self(works)
    }
}

impl Drop for UnfinishedWork<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(|work| work.endpoint().circuit.message_finished());
    }
}

impl WorkDone {
    pub(super) fn settled(self) -> Settled {
        if matches!(self, Self::Stopping | Self::BacksOff(_)) { Settled::HandBack } else { Settled::Done }
    }
}

impl ArrivedMessage {
    pub(super) fn new(incoming: Incoming, replay: Option<Replay>) -> Self {
        let holds = replay.as_ref().is_some_and(|replay| replay.holds);
        Self { incoming: Arc::new(incoming), replay: replay.map(Arc::new), holds, progress: None }
    }

    /// The message's position and time, as the checkpoint records them. `None` if it has no position.
    pub(super) fn mark(&self) -> Option<StreamMark> {
        Some(StreamMark::new(self.incoming.position?, self.incoming.stored.unwrap_or(UNIX_EPOCH)))
    }

    /// Notes in the group's record that a handler has handled the event, or that it was dead-lettered or parked.
    pub(super) fn note_progress(&self, handler: &str, is_handled: bool) {
        if let (Some(progress), Some(position)) = (&self.progress, self.incoming.position) {
            progress.note(&self.incoming.name, handler, position.sequence, is_handled);
        }
    }

    /// Returns `false` if this is a replay for another handler.
    pub(super) fn is_for(&self, handler: &str) -> bool {
        self.replay.as_ref().is_none_or(|replay| replay.handler.is_empty() || replay.handler == handler)
    }

    /// Returns `true` if an operator dropped the dead letter. It is replayed only to release its key.
    pub(super) fn is_dropped(&self) -> bool {
        self.replay.as_ref().is_some_and(|replay| replay.skip)
    }

    /// The number of times that the dead letter was replayed.
    pub(super) fn replays(&self) -> u32 {
        self.replay.as_ref().map_or(0, |replay| replay.number)
    }

    /// For how long the dead letter can be replayed again. Zero if this is no replay.
    pub(super) fn replayable_for(&self) -> Duration {
        self.replay.as_ref().map_or(Duration::ZERO, |replay| replay.keep)
    }

    /// The message's name and ID, for health reports.
    pub(super) fn shown(&self) -> String {
        format!("`{}` {}", self.incoming.name, self.incoming.envelope.id())
    }
}

impl HandlerWork {
    pub(super) fn new(
        server: EndpointServer,
        body: Arc<dyn MessageBody>,
        arrived: ArrivedMessage,
        shared: bool,
    ) -> Self {
        Self { server, body, arrived, shared, reruns: OnceLock::new() }
    }

    /// Waits while the handler is paused. Returns `false` if the node is stopping.
    pub(super) async fn may_start(&self) -> bool {
        let (node, circuit) = (&self.server.node, &self.endpoint().circuit);
        if circuit.is_stopped() {
            Box::pin(circuit.resumed(node, self.title(), self.arrived.incoming.stored)).await;
        }
        !node.is_stopping()
    }

    pub(super) fn tenant(&self) -> Option<&str> {
        self.server.node.tenant_of(&self.arrived.incoming.envelope)
    }

    pub(super) fn endpoint(&self) -> &HandlerEndpoint {
        &self.server.endpoint
    }

    /// Keeps the group's record from covering an event that was dead-lettered or parked.
    pub(super) fn note_end(&self, done: WorkDone) -> WorkDone {
        if matches!(done, WorkDone::DeadLettered) {
            self.arrived.note_progress(self.title(), false);
        }
        done
    }

    /// Counts that the message was skipped, because it was handled before.
    pub(super) fn count_repeat(&self) {
        if let Some(metrics) = &self.endpoint().metrics {
            metrics.repeated(Repeat::Skipped);
        }
    }

    /// Records the time from when the message was stored until it was handled. Replays are left out, and so are the events
    /// that fill a view at startup.
    pub(super) fn count_delivered(&self) {
        let fills_view = self.endpoint().info.options.view && self.server.node.is_replaying();
        let comes_again = fills_view || self.arrived.replay.is_some();
        let Some(stored) = self.arrived.incoming.stored.filter(|_| !comes_again) else { return };
        // With clock skew between machines, the delay can be negative.
        let delay = stored.elapsed().unwrap_or_default();
        self.endpoint().counters.handled(delay);
        if let Some(metrics) = &self.endpoint().metrics {
            metrics.delivered(delay);
        }
    }

    /// Writes a log line about the message and this handler.
    pub(super) fn log(&self, line: impl FnOnce()) {
        self.server.node.log_about(&self.arrived.incoming, self.title(), line);
    }

    /// The handler's name.
    pub(super) fn title(&self) -> &str {
        &self.endpoint().info.title
    }
}
