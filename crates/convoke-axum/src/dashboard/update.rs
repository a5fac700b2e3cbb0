use std::sync::OnceLock;

use convoke_core::{Mediator, report::Backlogs};
use serde::Serialize;
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    figures::{HandlerFigures, NodeHistories, ServiceFigures},
    flow::TrafficFlow,
    held::HeldHandler,
    letter_summary::{DeadLetterGroup, DeadLetterSummary},
    projections::ProjectionFigures,
    status::ServiceStatus,
};

/// The most handlers in trouble that are sent.
const TROUBLED_MAX: usize = 20;
/// The groups of dead letters that are sent. The others come when these are settled.
const GROUPS_MAX: usize = 20;
/// The most other handlers that are sent: the busiest ones.
const BUSIEST_MAX: usize = 20;

/// The figures that all viewers get in one second.
pub(super) struct ServiceUpdate {
    shared: SharedPart,
    /// The first message of the newest chain. It is not sent, because a service may use the ID as a row's key.
    pub(super) latest: Option<Uuid>,
    /// Handlers in trouble first, then the busiest.
    handlers: Vec<HandlerFigures>,
    /// The update for who filters nothing, written once for all of them.
    unfiltered: OnceLock<String>,
}

/// The part that no filter changes.
#[derive(Serialize)]
struct SharedPart {
    service: String,
    namespace: String,
    /// True if letters can be replayed with a token.
    can_replay: bool,
    status: ServiceStatus,
    figures: ServiceFigures,
    held: Vec<HeldHandler>,
    letters: Vec<DeadLetterGroup>,
    /// `None` if the store does not respond.
    projections: Option<Vec<ProjectionFigures>>,
    flow: TrafficFlow,
    has_history: bool,
}

#[derive(Serialize)]
struct SentUpdate<'a> {
    #[serde(flatten)]
    shared: &'a SharedPart,
    handlers: Vec<&'a HandlerFigures>,
    /// The number of handlers that match the filter and are not sent.
    more_handlers: usize,
}

impl ServiceUpdate {
    /// `letters`: `None` before they were read, an error when they cannot be.
    pub(super) fn of(
        mediator: &Mediator,
        nodes: &NodeHistories,
        backlog: Option<u64>,
        backlogs: Option<&Backlogs>,
        letters: Option<&Result<DeadLetterSummary, ()>>,
        projections: Option<Vec<ProjectionFigures>>,
        can_replay: bool,
    ) -> Self {
        let now = Instant::now();
        let board = letters.and_then(|letters| letters.as_ref().ok());
        let groups = board.map(|board| board.groups.clone()).unwrap_or_default();
        let (figures, handlers) = ServiceFigures::of(nodes, backlog, backlogs, &groups);
        let namespace = nodes.values().next().map(|node| node.report.namespace.clone());
        let chains = nodes.values().filter_map(|node| node.report.latest_chain);
        let latest = chains.max_by_key(|chain| chain.latest_unix_us).map(|chain| chain.first);
        let shared = SharedPart {
            service: mediator.service().to_owned(),
            namespace: namespace.unwrap_or_default(),
            can_replay,
            status: ServiceStatus::of(nodes, &handlers, letters, can_replay, now),
            figures,
            held: HeldHandler::all(nodes, &handlers, now),
            letters: groups.into_iter().take(GROUPS_MAX).collect(),
            projections,
            flow: TrafficFlow::of(nodes, now),
            has_history: latest.is_some(),
        };
        Self { shared, latest, handlers, unfiltered: OnceLock::new() }
    }

    /// The update as JSON, with the handlers whose name or message has this text in it.
    pub(super) fn json(&self, find: &str) -> String {
        if find.is_empty() {
            return self.unfiltered.get_or_init(|| self.filtered(find)).clone();
        }
        self.filtered(&find.to_lowercase())
    }

    fn filtered(&self, find: &str) -> String {
        let has = |text: &str| text.to_lowercase().contains(find);
        let found =
            self.handlers.iter().filter(|one| find.is_empty() || has(&one.handler) || has(&one.message));
        let (troubled, others): (Vec<_>, Vec<_>) = found.partition(|one| one.is_in_trouble());
        let count = troubled.len() + others.len();
        let mut handlers = in_display_order(troubled, TROUBLED_MAX);
        handlers.extend(in_display_order(others, BUSIEST_MAX));
        let more_handlers = count - handlers.len();
        let sent = SentUpdate { shared: &self.shared, handlers, more_handlers };
        serde_json::to_string(&sent).expect("texts and numbers are JSON")
    }
}

/// Takes the first handlers and puts busy ones above idle ones. Each part is sorted by name, because rows sorted by rate
/// would change places with every update.
fn in_display_order(mut handlers: Vec<&HandlerFigures>, most: usize) -> Vec<&HandlerFigures> {
    handlers.truncate(most);
    handlers.sort_by_key(|&one| (one.rate <= 0.0, &one.handler, &one.message));
    handlers
}
