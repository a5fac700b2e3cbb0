//! The wiring of projections and fresh queries.
use futures_util::FutureExt;
use tokio::time::Instant;

use super::App;
use crate::{
    backend::{outbox::AwaitedRows, store::StoreErrorKind, stores::Stores, transport::TransportErrorKind},
    handler::{Options, limits::HandlerLimits},
    message::{Event, MessageKind, start_error::Error},
    runtime::{dispatch::HandlerInfo, node::NodeInner, projection::KeptType},
};

/// The longest name of a projection.
const NAME_BYTES_MAX: usize = 64;

impl App {
    /// Keeps every event of this type in the database, so that a projection can be rebuilt after the stream has dropped it.
    ///
    /// Edition 2027 does this for the events of every projection. There, you need it only for events that no projection handles yet.
    ///
    /// The history starts with the events that the stream still holds, and never expires. It needs stores on Postgres or SQLite.
    #[doc(alias = "history", alias = "event store")]
    #[must_use]
    pub fn keeps<E: Event>(mut self) -> Self {
        if self.kept.iter().all(|kept| kept.name != E::NAME) {
            self.kept.push(KeptType::of::<E>());
        }
        self
    }

    /// Declares that this projection never needs a rebuild, so that edition 2027 does not [keep](Self::keeps) its events.
    ///
    /// [`build`](Self::build) fails if the app has no projection with this name.
    #[must_use]
    pub fn never_rebuilds(mut self, projection: impl Into<String>) -> Self {
        self.never_rebuilt.push(projection.into());
        self
    }

    /// Declares that the app's views are right without the events that the stream has dropped, as a feed of recent activity is.
    ///
    /// Otherwise health reports such events as missing. In edition 2027, the node then also stays unready, and runs no command or
    /// query.
    #[must_use]
    pub fn views_may_forget(mut self) -> Self {
        self.views_may_forget = true;
        self
    }
}

/// In edition 2027, keeps the events of each projection that may need a rebuild.
pub(super) fn keep_projected(App { registry, never_rebuilt, kept, edition, stores, problems, .. }: &mut App) {
    let projected = || registry.handlers.iter().filter_map(|one| one.info.read.projection.zip(one.event));
    for name in never_rebuilt.iter().filter(|name| projected().all(|(known, _)| known != *name)) {
        problems
            .push(format!("`never_rebuilds` names `{name}`, but no handler has `projection = \"{name}\"`"));
    }
    // Other stores fail the build because of the projection itself.
    if !edition.is_2027() || !stores.as_ref().is_some_and(support_projections) {
        return;
    }
    for (projection, event) in projected() {
        if never_rebuilt.iter().all(|name| name != projection)
            && kept.iter().all(|one| one.name != event.name)
        {
            kept.push(event);
        }
    }
}

/// Finds the mistakes in `projection`, `reads`, `fresh` and `keeps`.
pub(super) fn problems(infos: &[&HandlerInfo], kept: &[KeptType], stores: &Stores) -> Vec<String> {
    let mut problems = Vec::new();
    for info in infos {
        let found = of_projection(info).into_iter().chain(of_query(info, infos));
        problems.extend(found.map(|problem| format!("`{}` at {} {problem}", info.title, info.at)));
    }
    let projected =
        infos.iter().filter_map(|info| info.read.projection).map(|name| format!("the projection `{name}`"));
    let mut needy: Vec<_> =
        projected.chain(kept.iter().map(|kept| format!("keeping `{}`", kept.name))).collect();
    needy.sort();
    needy.dedup();
    if !needy.is_empty() && !support_projections(stores) {
        let name = stores.idempotency.name();
        problems.extend(needy.iter().map(|what| {
            format!(
                "{what} needs stores on Postgres or SQLite, but these are `{name}`: pass them to `.stores(..)`, or set \
                 `DATABASE_URL` for `convoke::run`"
            )
        }));
    }
    problems
}

fn support_projections(stores: &Stores) -> bool {
    stores.outbox.as_ref().and_then(|outbox| outbox.projections()).is_some()
}

fn of_projection(HandlerInfo { read, kind, options, limits, .. }: &HandlerInfo) -> Option<String> {
    let name = read.projection?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if *kind != MessageKind::Event {
        Some(format!("sets `projection`, which is for events: a query names it with `reads = \"{name}\"`"))
    } else if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
        Some("has an invalid projection name: use 1 to 64 letters, digits, `-`, `_` and `.`".to_owned())
    } else if *limits != HandlerLimits::NONE
        || *options != (Options { timeout: options.timeout, ..Options::DEFAULT })
    {
        Some(
            "is part of a projection, which takes no other option than `timeout`: remove the others"
                .to_owned(),
        )
    } else {
        None
    }
}

fn of_query(HandlerInfo { read, kind, .. }: &HandlerInfo, infos: &[&HandlerInfo]) -> Option<String> {
    match read.reads {
        None if !read.is_fresh => None,
        _ if *kind != MessageKind::Query => Some("sets `fresh` or `reads`, which are for queries: remove them".to_owned()),
        Some(name) if infos.iter().all(|info| info.read.projection != Some(name)) => {
            Some(format!("reads `{name}`, but no handler of this app has `projection = \"{name}\"`"))
        }
        None if infos.iter().all(|info| !info.options.view) => Some(
            "is `fresh`, but the app has no view to wait for: name its projection with `reads = \"..\"`, or remove `fresh`"
                .to_owned(),
        ),
        _ => None,
    }
}

/// Makes the checks that need the backends. It must precede the node's first publish.
pub(super) async fn prepare(node: &NodeInner) -> Result<(), Error> {
    check_backends(node)?;
    let has_views = node.activity.handlers.iter().any(|handler| handler.info.options.view);
    if let Some(max_age) = node.transport.event_retention().filter(|_| has_views) {
        node.view_gaps.warn_of_expiry(max_age);
    }
    node.projections.prepare(node).await
}

/// Fails if the transport or the outbox lacks a method that the node needs. Such a method fails without waiting.
fn check_backends(node: &NodeInner) -> Result<(), Error> {
    let is_fresh = node.activity.handlers.iter().any(|handler| handler.info.read.is_fresh);
    if !is_fresh && node.projections.iter().next().is_none() {
        return Ok(());
    }
    let lacking = |error: &dyn std::fmt::Display| {
        Err(Error::start(format!(
            "failed to start fresh queries or projections: {error}; update or replace that backend"
        )))
    };
    if let Some(Err(error)) = node.transport.event_range(Instant::now()).now_or_never()
        && error.kind() == TransportErrorKind::Refused
    {
        return lacking(&error);
    }
    if let Some(relay) = node.relay.as_ref().filter(|_| is_fresh)
        && let Some(Err(error)) = relay.drained(&AwaitedRows::all(), Instant::now()).now_or_never()
        && error.kind() == StoreErrorKind::Refused
    {
        return lacking(&error);
    }
    Ok(())
}
