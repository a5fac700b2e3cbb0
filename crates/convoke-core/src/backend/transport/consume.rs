//! How a transport passes events and enqueued commands to their handlers.
use std::{ops::RangeInclusive, sync::Arc, time::SystemTime};

use super::{GroupProgress, InFlightWindow, Incoming, ResumePoint, StreamNotice};
use crate::{BoxFuture, backend::dead_letter::Replay};

/// Handles events that a transport received.
pub trait Consume: Send + Sync + 'static {
    /// Runs every local handler for one event, including retries. The order of the calls determines the order
    /// of events.
    fn consume(&self, incoming: Incoming) -> BoxFuture<'static, Settled>;
    /// Handles one event as [`consume`](Self::consume) does, but does not wait for the node's checkpoint. Acknowledge
    /// the event only after a [`save_checkpoint`](Self::save_checkpoint), called after this future ended, returns [`Settled::Done`].
    /// A transport uses the two to wait once for many events. A wrapper forwards both, or neither.
    fn consume_before_checkpoint(&self, incoming: Incoming) -> BoxFuture<'static, Settled> {
        self.consume(incoming)
    }
    /// Saves the node's checkpoint, including all events handled so far. Returns [`Settled::HandBack`] if it
    /// was not saved.
    fn save_checkpoint(&self) -> BoxFuture<'static, Settled> {
        Box::pin(std::future::ready(Settled::Done))
    }
    /// Runs the named handler for a replayed dead letter. The message, including its position, is the same as
    /// when it was dead-lettered.
    fn replay(&self, incoming: Incoming, replay: Replay) -> BoxFuture<'static, Settled> {
        drop(replay);
        self.consume(incoming)
    }
    /// Reports that the stream has discarded its oldest events, so a view lacks events published before this
    /// time.
    fn begins_at(&self, oldest: SystemTime) {
        let _ = oldest;
    }
    /// Reports that these stream positions, between two delivered events, hold nothing for the consumer.
    ///
    /// For a view, the transport also reports each unreadable message that it settles without calling `consume`, at once and
    /// in stream order. Fresh queries would otherwise wait for it.
    fn passed_over(&self, epoch: u64, places: RangeInclusive<u64>) {
        let _ = (epoch, places);
    }
    /// Reports that all events stored before the consumer started have been handled.
    fn caught_up(&self) {}
    /// Returns the position at which the node's checkpoint resumes, or `None` if there is no checkpoint.
    ///
    /// A durable transport calls this at each attach, and resumes from this position or its own, whichever is lower. A
    /// wrapper forwards this method, [`needs_resume`](Self::needs_resume) and [`notice`](Self::notice) together.
    fn resume_point(&self) -> BoxFuture<'static, Option<ResumePoint>> {
        Box::pin(std::future::ready(None))
    }
    /// Returns the names of the consumer's handlers. They differ between the members of a group during a deployment, and the
    /// transport then prefers a member that has all of them.
    fn handlers(&self) -> Vec<String> {
        Vec::new()
    }
    /// Returns the wire names that only live streams read, so that a new group is not taken for their successor. A wrapper
    /// forwards this method.
    fn live_names(&self) -> Vec<&'static str> {
        Vec::new()
    }
    /// Returns the limit on unsettled events, if the consumer raises it while events wait. A wrapper forwards this method.
    ///
    /// A transport that ignores it keeps to [`ConsumeSpec::in_flight_max`], and that many waiting events stop all others.
    fn window(&self) -> Option<InFlightWindow> {
        None
    }
    /// Returns the window of the enqueued commands with this wire name, if the consumer widens it while they wait behind a
    /// busy key or tenant. Add its [`extra`](InFlightWindow::extra) places to your limit. A wrapper forwards this method.
    fn job_window(&self, name: &str) -> Option<InFlightWindow> {
        let _ = name;
        None
    }
    /// Returns how many more enqueued commands with this wire name the consumer can use now, or `None` if only
    /// [`ConsumeSpec::in_flight_max`] limits them. A wrapper forwards this method.
    ///
    /// While it returns `Some(0)`, leave the commands to other nodes, and ask again a few times a second.
    fn job_room(&self, name: &str) -> Option<usize> {
        let _ = name;
        None
    }
    /// Returns `true` while a group's events should go to its other members, because this node has never been healthy.
    #[doc(hidden)]
    fn stands_by(&self) -> bool {
        false
    }
    /// Returns `true` if the checkpoint has moved back. Events are requeued until the transport attaches again.
    fn needs_resume(&self) -> bool {
        false
    }
    /// Returns the record of progress of one of a group's consumers, and the consumer to pass that one's events to. Without
    /// it, the group's claims last for [`event_retention`](super::Transport::event_retention).
    #[doc(hidden)]
    fn with_progress(&self, part: &str) -> Option<(Arc<GroupProgress>, Arc<dyn Consume>)> {
        let _ = part;
        None
    }
    /// Reports a change in the consumer's stream position. [`save_checkpoint`](Self::save_checkpoint) makes it durable.
    fn notice(&self, notice: StreamNotice) {
        let _ = notice;
    }
}

/// How the transport should settle a consumed event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settled {
    /// Acknowledge the event. Every handler has handled or dead-lettered it.
    #[doc(alias = "ack")]
    Done,
    /// The event was not handled. Requeue it immediately for a node that can handle it.
    #[doc(alias = "nack", alias = "requeue")]
    HandBack,
}

/// A consumer to start.
#[derive(Debug, Clone)]
pub struct ConsumeSpec {
    /// Determines which nodes receive each event.
    pub subscription: Subscription,
    /// The wire names to subscribe to.
    pub names: Vec<&'static str>,
    /// The maximum number of unsettled events passed to [`Consume`]. For enqueued commands, the limit applies
    /// to each wire name. [`Consume::window`] and [`Consume::job_window`] can raise it.
    pub in_flight_max: usize,
}

/// Determines which nodes receive each event or enqueued command.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Subscription {
    /// This node receives every event, including those published while it was down.
    Node,
    /// The event goes to one node of a group.
    Group(String),
    /// This node receives every event in the stream, at every start.
    View,
    /// The command goes to one node that has its handler, in any service, and is removed when it is settled.
    Jobs,
}
