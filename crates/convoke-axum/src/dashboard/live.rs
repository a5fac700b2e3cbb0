use std::{
    collections::VecDeque,
    convert::Infallible,
    fmt,
    sync::{Arc, Weak},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use axum::{
    Router,
    extract::{FromRef, Query},
    response::{IntoResponse, Response, Sse, sse},
    routing::get,
};
use convoke_core::{
    Mediator,
    backend::sync::Mutex,
    report::{Backlogs, NodeReport},
};
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use tokio::{
    sync::{Notify, oneshot, watch},
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};
use tracing::warn;
use uuid::Uuid;

use super::{
    figures::NodeHistories,
    history::NodeHistory,
    letter_summary::DeadLetterSummary,
    projections::{ProjectionFigures, read_projections},
    update::ServiceUpdate,
    viewer::{Operator, Viewer},
};

/// The most viewers that one node serves. Who came first makes room for the next one: nobody keeps others out by holding places.
const VIEWERS_MAX: usize = 64;
/// The interval at which the nodes are asked, once for all viewers.
const GATHER_EVERY: Duration = Duration::from_secs(1);
/// The shortest interval at which the dead letters are read.
const LETTERS_EVERY: Duration = Duration::from_secs(5);
/// The pause after a look at the letters is so many times as long as the look.
const LETTERS_PAUSE_SHARE: u32 = 20;
/// The longest pause between two looks.
const LETTERS_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The pause after reading the handlers' backlogs is this many times as long as the reading, which grows with them.
const BACKLOGS_PAUSE_SHARE: u32 = 5;
/// A node that has not answered for so long is forgotten. Until then the page says that it does not answer.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);
/// The nodes that are remembered. Who answers under ever new names takes no more memory than these.
const NODES_MAX: usize = 4096;

type UpdateSender = watch::Sender<Option<Arc<ServiceUpdate>>>;
/// `None`: the letters were not read yet. An error: they cannot be.
type ReadLetters = watch::Sender<Option<Result<DeadLetterSummary, ()>>>;
/// `None`: the backlogs were not read yet, or cannot be.
type ReadBacklogs = watch::Sender<Option<Backlogs>>;

/// The updates that the viewers of this node see. One task gathers them for all viewers, and ends when the last viewer is gone.
pub(super) struct LiveFeed {
    can_replay: bool,
    /// Each viewer's stream ends when its sender is dropped. The oldest comes first.
    viewers: Mutex<VecDeque<oneshot::Sender<Infallible>>>,
    /// Alive while something is gathered.
    updates: Mutex<Weak<UpdateSender>>,
    letters_changed: Notify,
}

/// A viewer's filter for handlers.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct HandlerFilter {
    find: String,
}

/// `GET /dashboard/live?find=`: one event each second.
pub(super) fn routes<S>(feed: &Arc<LiveFeed>) -> Router<S>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    let feed = Arc::clone(feed);
    let live = async move |_: Viewer, Operator(mediator): Operator, Query(filter): Query<HandlerFilter>| {
        events(feed.subscribe(&mediator), feed.admit(), filter.find, mediator)
    };
    Router::new().route("/dashboard/live", get(live))
}

/// The updates as events, until the node stops or the viewer has to make room.
fn events(
    updates: watch::Receiver<Option<Arc<ServiceUpdate>>>,
    replaced: oneshot::Receiver<Infallible>,
    find: String,
    mediator: Mediator,
) -> Response {
    let events = stream::unfold((updates, find), async |(mut updates, find)| {
        loop {
            updates.changed().await.ok()?;
            let update = updates.borrow_and_update().clone();
            if let Some(update) = update {
                let event = sse::Event::default().data(update.json(&find));
                return Some((Ok::<_, Infallible>(event), (updates, find)));
            }
        }
    });
    let ended = async move {
        tokio::select! {
            () = mediator.stopping() => {}
            _ = replaced => {}
        }
    };
    Sse::new(events.take_until(Box::pin(ended))).into_response()
}

impl LiveFeed {
    pub(super) fn new(can_replay: bool) -> Self {
        Self {
            can_replay,
            viewers: Mutex::default(),
            updates: Mutex::default(),
            letters_changed: Notify::new(),
        }
    }

    /// A place for one more viewer. The receiver fails when another one needs it.
    fn admit(&self) -> oneshot::Receiver<Infallible> {
        let (place, replaced) = oneshot::channel();
        let mut viewers = self.viewers.lock();
        viewers.retain(|viewer| !viewer.is_closed());
        if viewers.len() == VIEWERS_MAX {
            viewers.pop_front();
        }
        viewers.push_back(place);
        replaced
    }

    /// The first message of the newest chain, while somebody views the updates.
    pub(super) fn latest(&self) -> Option<Uuid> {
        let updates = self.updates.lock().upgrade()?;
        updates.borrow().as_ref()?.latest
    }

    /// Has the dead letters read again at once, because some were replayed or dropped.
    pub(super) fn look_at_letters(&self) {
        self.letters_changed.notify_one();
    }

    fn subscribe(self: &Arc<Self>, mediator: &Mediator) -> watch::Receiver<Option<Arc<ServiceUpdate>>> {
        let mut current = self.updates.lock();
        if let Some(updates) = current.upgrade() {
            let mut updates = updates.subscribe();
            updates.mark_changed(); // the newest one is seen at once
            return updates;
        }
        let updates = Arc::new(UpdateSender::default());
        *current = Arc::downgrade(&updates);
        let seen = updates.subscribe();
        tokio::spawn(Arc::clone(self).gather(mediator.clone(), updates));
        seen
    }

    async fn gather(self: Arc<Self>, mediator: Mediator, updates: Arc<UpdateSender>) {
        let (letters, backlogs) = (ReadLetters::default(), ReadBacklogs::default());
        let projections = watch::Sender::default();
        tokio::select! {
            () = self.read_letters(&mediator, &letters) => {}
            () = read_backlogs(&mediator, &backlogs) => {}
            () = read_projections(&mediator, &projections) => {}
            () = self.tell(&mediator, &letters, &backlogs, &projections, &updates) => {}
            () = mediator.stopping() => {}
        }
    }

    async fn tell(
        &self,
        mediator: &Mediator,
        letters: &ReadLetters,
        backlogs: &ReadBacklogs,
        projections: &watch::Sender<Option<Vec<ProjectionFigures>>>,
        updates: &Arc<UpdateSender>,
    ) {
        let (mut nodes, mut ticks) = (NodeHistories::new(), interval(GATHER_EVERY));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.tick().await;
        hear(&mut nodes, mediator.node_reports().await); // what happens in a second is known after the second look
        while !self.is_unseen(updates) {
            ticks.tick().await;
            let (reports, backlog) = tokio::join!(mediator.node_reports(), mediator.backlog());
            hear(&mut nodes, reports);
            let update = ServiceUpdate::of(
                mediator,
                &nodes,
                backlog,
                backlogs.borrow().as_ref(),
                letters.borrow().as_ref(),
                projections.borrow().clone(),
                self.can_replay,
            );
            updates.send_replace(Some(Arc::new(update)));
            // After a slow round the next tick is due at once, and the viewers' tasks would wait behind this one.
            tokio::task::yield_now().await;
        }
    }

    /// Ends the gathering when nobody sees it. Who comes now begins another one.
    fn is_unseen(&self, updates: &UpdateSender) -> bool {
        let mut current = self.updates.lock();
        let unseen = updates.receiver_count() == 0;
        if unseen {
            *current = Weak::new();
        }
        unseen
    }

    async fn read_letters(&self, mediator: &Mediator, letters: &ReadLetters) {
        loop {
            let began = Instant::now();
            let read = DeadLetterSummary::read(mediator).await;
            let pause = match &read {
                Ok(_) => (began.elapsed() * LETTERS_PAUSE_SHARE).clamp(LETTERS_EVERY, LETTERS_PAUSE_MAX),
                Err(_) => LETTERS_EVERY,
            };
            letters.send_replace(Some(read.map_err(|error| warn!(%error, "failed to read dead letters"))));
            let _ = timeout(pause, self.letters_changed.notified()).await; // whichever comes first
        }
    }
}

async fn read_backlogs(mediator: &Mediator, backlogs: &ReadBacklogs) {
    let mut failed = false;
    loop {
        let began = Instant::now();
        let read = mediator.backlogs().await;
        if let (Err(error), false) = (&read, failed) {
            warn!(%error, "failed to read the handlers' backlogs; retrying");
        }
        failed = read.is_err();
        backlogs.send_replace(read.ok());
        sleep((began.elapsed() * BACKLOGS_PAUSE_SHARE).max(GATHER_EVERY)).await;
    }
}

fn hear(nodes: &mut NodeHistories, reports: Vec<NodeReport>) {
    let (now, unix) = (Instant::now(), SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
    let unix_ms = u64::try_from(unix.as_millis()).unwrap_or(u64::MAX);
    for report in reports {
        let is_full = nodes.len() >= NODES_MAX;
        match nodes.get_mut(&report.node) {
            Some(node) => node.hear(report, now, unix_ms),
            None if is_full => {}
            None => {
                nodes.insert(report.node.clone(), NodeHistory::new(report, now, unix_ms));
            }
        }
    }
    nodes.values_mut().filter(|node| node.is_silent(now)).for_each(NodeHistory::forget_runs);
    // A node that was told to stop and answers no more has stopped.
    nodes.retain(|_, node| {
        now - node.heard() < FORGOTTEN_AFTER && (node.heard() == now || !node.report.stopping)
    });
}

impl fmt::Debug for LiveFeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LiveFeed").field("can_replay", &self.can_replay).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use convoke_core::{
        MessageKind,
        description::Runs,
        report::{DurationCounts, HandlerReport},
    };

    use super::*;
    use crate::dashboard::figures::ServiceFigures;

    /// A node that tells the largest numbers.
    fn report(node: usize) -> NodeReport {
        let handler = HandlerReport {
            handler: "Orders::place".to_owned(),
            kind: MessageKind::Command,
            message: "orders.place.v1".to_owned(),
            runs_on: Runs::OneNode,
            runs: u64::MAX,
            rejected: u64::MAX,
            failed: u64::MAX,
            queued: u64::MAX,
            durations: DurationCounts::default(),
            latencies: DurationCounts::default(),
        };
        NodeReport {
            service: "orders".to_owned(),
            namespace: "convoke".to_owned(),
            node: node.to_string(),
            started_unix_ms: u64::MAX,
            leads: false,
            stopping: false,
            problems: Vec::new(),
            outbox_behind_ms: None,
            handlers: vec![handler],
            latest_chain: None,
        }
    }

    #[test]
    fn whatever_others_tell_takes_bounded_memory_and_can_be_added_up() {
        let mut nodes = NodeHistories::new();
        for round in 0..3 {
            hear(&mut nodes, (0..2000).map(|node| report(round * 2000 + node)).collect());
        }
        assert_eq!(nodes.len(), NODES_MAX);
        let (figures, _) = ServiceFigures::of(&nodes, Some(1), None, &[]);
        assert_eq!(figures.waiting, Some(u64::MAX));
    }
}
