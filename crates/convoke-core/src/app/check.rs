//! Everything that can be wrong with an app's wiring, found before anything runs.
use std::{
    any::TypeId,
    collections::{BTreeMap, HashMap},
    fmt,
    sync::Arc,
};

use super::{App, Built, Discover, batches, mistakes, read_models};
use crate::{
    backend::{forward::ByTransport, transport::NodeIdentity},
    config::is_name,
    handler::{
        OnDead,
        catalog::{Entry, MessageEntry},
        limits::HandlerLimits,
        registry::RegisteredHandler,
        state::Wiring,
    },
    in_process::{InProcess, stores_of_one_node},
    message::{MessageKind, start_error::Error},
    runtime::{dispatch::HandlerInfo, leading::NodeLeadership, singleton_state::NodeSingletons},
    schedule::{self, Occurrences, ScheduledHandler, Tick},
};

/// The longest period of a rate.
const RATE_PERIOD_MAX: std::time::Duration = std::time::Duration::from_hours(24);

/// The wiring errors that prevent an app from being built.
pub struct BuildError {
    app: String,
    problems: Vec<String>,
    missing_state: Vec<TypeId>,
}

impl BuildError {
    /// Returns each problem, with its source locations.
    pub fn problems(&self) -> &[String] {
        &self.problems
    }

    /// Returns `true` if one of the problems is that a handler needs a `T` and the app's state has none.
    pub fn lacks_state<T: 'static>(&self) -> bool {
        self.missing_state.contains(&TypeId::of::<T>())
    }
}

impl fmt::Display for BuildError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the app `{}` cannot be built:", self.app)?;
        self.problems.iter().try_for_each(|problem| write!(f, "\n- {problem}"))
    }
}

/// As `Display`, so that `unwrap` and `main` show the whole text.
impl fmt::Debug for BuildError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for BuildError {}

impl From<BuildError> for Error {
    fn from(error: BuildError) -> Self {
        Self::build(error.to_string())
    }
}

pub(super) fn build(mut app: App) -> Result<Built, BuildError> {
    app.edition.apply_to(&mut app.config);
    let missing_state = wire(&mut app);
    let scheduled = scheduled(&mut app);
    let groups = super::groups::plan(&mut app);
    let is_named = app.node.is_some();
    read_models::keep_projected(&mut app);
    let node = app.node.take().unwrap_or_else(machine_name);
    let mut problems = std::mem::take(&mut app.problems);
    problems.extend(app.config.problems());
    problems.extend(bad_names(&app.name, &node));
    let infos: Vec<&HandlerInfo> = app.registry.handlers.iter().map(|h| &h.info).collect();
    problems.extend(twice_handled(&infos));
    problems.extend([misplaced_options(&infos), batches::problems(&infos, &app.unbatched_wraps)].concat());
    problems.extend(invalid_limits(&infos, app.tenant_header.is_some()));
    problems.extend(without_cluster(&app, &infos));
    problems.extend(bad_singletons(&app));
    problems.extend(shared_names());
    problems.extend(unhandled(&app));
    let mut warnings = mistakes::find(&app, &infos);
    if app.config.edition.is_2027() {
        problems.append(&mut warnings);
    }
    let forgotten = forgotten(&app);
    let stores = app.stores.take().unwrap_or_else(stores_of_one_node);
    let transport =
        app.transport.take().unwrap_or_else(|| Arc::new(InProcess::durable(&stores, &app.config)));
    problems.extend(read_models::problems(&infos, &app.kept, &stores));
    if transport.capability().networked {
        // SQLite will do, because the pairing keeps a second node out.
        let is_paired = || transport.pairing(&app.config.namespace, &app.name).is_some();
        if !(stores.idempotency.is_shared() || stores.inbox.has_one_writer() && is_paired()) {
            problems.extend(process_local(&infos));
        }
        warnings.extend(mistakes::unnamed_node(&infos).filter(|_| !is_named));
    }
    if !problems.is_empty() {
        return Err(BuildError { app: app.name, problems, missing_state });
    }
    let led = infos.iter().any(|info| info.options.leader.is_some()) || !app.singletons.is_empty();
    let leading = app.coordinator.take().map(|coordinator| {
        let forwarder = app.forwarder.take().or_else(|| coordinator.forwarder());
        let forwarder = forwarder.unwrap_or_else(|| Arc::new(ByTransport(transport.clone())));
        let singletons = NodeSingletons::new(app.singletons.iter().map(|(name, _)| name.clone()));
        NodeLeadership::new(coordinator, forwarder, app.config.forward_timeout, singletons, led)
    });
    let identity = NodeIdentity { namespace: app.config.namespace.clone(), service: app.name, node };
    let registered: Vec<RegisteredHandler> = app.registry.handlers;
    let App { config, health_checks, wraps, carried, awaited, singletons, .. } = app;
    let singletons = singletons.into_iter().map(|(_, task)| task).collect();
    Ok(Built {
        identity,
        config,
        transport,
        stores,
        leading,
        singletons,
        health_checks,
        registered,
        scheduled,
        groups,
        wraps,
        carried,
        caller_rules: app.caller_rules,
        tenant_header: app.tenant_header,
        live: app.live,
        awaited,
        kept: app.kept,
        views_may_forget: app.views_may_forget,
        forgotten,
        warnings,
    })
}

/// What somebody forgot to do, by the looks of it, when the app handles nothing. A pure client forgot nothing.
fn forgotten(app: &App) -> Option<&'static str> {
    if !app.registry.handlers.is_empty() || !app.singletons.is_empty() || !app.kept.is_empty() {
        return None;
    }
    match &app.discover {
        Discover::Crates(names) if names.is_empty() => None,
        Discover::Nothing if inventory::iter::<Entry>().next().is_none() => None,
        Discover::Nothing => {
            Some("add `.discover()` to the app, or `.discover_in(&[])` if it only sends messages")
        }
        _ => Some("link the crate that has its handlers with `use the_crate as _;`"),
    }
}

/// Builds the services and functions out of the state. Returns the types that the state lacks.
fn wire(app: &mut App) -> Vec<TypeId> {
    let mut wiring = Wiring::new(&app.state);
    let mut wired = app.by_hand.clone();
    for (id, name, at) in &app.functions {
        match inventory::iter::<Entry>().find(|e| (e.type_id)() == *id) {
            Some(entry) => entry.register(&mut wiring, &mut app.registry),
            None => wiring
                .missing
                .push(format!("`{name}` is not a handler ({at}): put `#[handler]` on the function")),
        }
        wired.insert(*id);
    }
    let mut found: Vec<_> = inventory::iter::<Entry>()
        .filter(|entry| match &app.discover {
            Discover::Nothing => false,
            Discover::Everything => true,
            Discover::Crates(names) => names.contains(&entry.crate_name()),
        })
        .collect();
    found.sort_by_key(|entry| (entry.module, entry.at.line(), entry.title));
    for entry in found {
        if wired.insert((entry.type_id)()) {
            entry.register(&mut wiring, &mut app.registry);
        }
    }
    app.problems.extend(wiring.missing);
    wiring.missing_types
}

/// Gives the ticks of each handler a name, and reads the schedules.
fn scheduled(app: &mut App) -> Vec<ScheduledHandler> {
    let mut scheduled = Vec::new();
    for HandlerInfo { name, title, options, at, message, .. } in
        app.registry.handlers.iter_mut().map(|handler| &mut handler.info)
    {
        let schedule = match (options.schedule, *message == TypeId::of::<Tick>()) {
            (Some(schedule), true) => schedule,
            (None, false) => continue,
            (Some(_), false) => {
                app.problems
                    .push(format!("`{title}` at {at} has a schedule, so its message must be a `Tick`"));
                continue;
            }
            (None, true) => {
                app.problems.push(format!("`{title}` at {at} takes a `Tick`, and has no schedule"));
                continue;
            }
        };
        *name = schedule::wire_name(&app.name, title).leak(); // an app is built once
        match Occurrences::of(schedule.times) {
            Ok(occurrences) => {
                scheduled.push(ScheduledHandler { name, title: title.clone(), schedule, occurrences });
            }
            Err(error) => app.problems.push(format!("`{title}` at {at} has an invalid schedule: {error}")),
        }
    }
    scheduled
}

fn bad_names(service: &str, node: &str) -> Vec<String> {
    [("service name", service), ("node id", node)]
        .into_iter()
        .filter(|(_, name)| !is_name(name))
        .map(|(what, name)| {
            format!("the {what} `{name}` is invalid: use 1 to 64 letters, digits, `-` and `_`")
        })
        .collect()
}

fn twice_handled(infos: &[&HandlerInfo]) -> Vec<String> {
    let mut by_name: BTreeMap<&str, Vec<&HandlerInfo>> = BTreeMap::new();
    for info in infos.iter().filter(|info| info.kind != MessageKind::Event) {
        by_name.entry(info.name).or_default().push(info);
    }
    let twice = by_name.into_iter().filter(|(_, infos)| infos.len() > 1);
    twice
        .map(|(name, infos)| {
            let (count, kind) = (infos.len(), infos[0].kind.word());
            let places = infos.iter().map(|info| format!("\n    {} at {}", info.title, info.at));
            format!(
                "{count} handlers for the {kind} `{name}`, which must have only one:{}",
                places.collect::<String>()
            )
        })
        .collect()
}

/// Finds the options that macros refuse, and that a hand-written registration can still get wrong.
fn misplaced_options(infos: &[&HandlerInfo]) -> Vec<String> {
    let mut problems = Vec::new();
    for info in infos {
        let (title, at, kind) = (&info.title, info.at, info.kind.word());
        let options = &info.options;
        if let (Some(group), true) = (options.group, info.kind != MessageKind::Event) {
            problems.push(format!(
                "`{title}` at {at} handles a {kind} in the group `{group}`: remove `group`, one node handles a {kind} anyway"
            ));
        }
        if options.view && (info.kind != MessageKind::Event || options.group.is_some()) {
            problems.push(format!(
                "`{title}` at {at} is a `view`, so it must handle an event and have no `group`"
            ));
        }
        if options.group.is_some_and(|group| !is_name(group)) {
            problems.push(format!(
                "the group of `{title}` at {at} is invalid: use only letters, digits, `-` and `_`"
            ));
        }
        let retried = info.kind != MessageKind::Query;
        if options.on_dead == OnDead::Park && (!retried || options.view) {
            problems.push(format!(
                "`{title}` at {at} sets `on_dead`, but queries and views have no dead letters: remove it"
            ));
        }
        if !retried && (options.attempts.is_some() || options.backoff.is_some()) {
            problems.push(format!(
                "`{title}` at {at} sets `attempts` or `backoff`, but queries are never retried: remove them"
            ));
        }
        if options.attempts == Some(0) {
            problems.push(format!("`{title}` at {at} has `attempts = 0`: use at least 1"));
        }
        if options.leader.is_some() && info.kind == MessageKind::Event {
            problems.push(format!(
                "`{title}` at {at} sets `leader`, which is for commands and queries: use `group` to have one node \
                 handle an event"
            ));
        }
    }
    let mut titles: HashMap<(&str, &str), &HandlerInfo> = HashMap::new();
    for info in infos.iter().filter(|info| info.kind == MessageKind::Event) {
        if let Some(first) = titles.insert((info.name, &info.title), info) {
            problems.push(format!(
                "two handlers of `{}` are called `{}`; rename one, because progress is stored by handler name:\n    \
                 {}\n    {}",
                info.name, info.title, first.at, info.at
            ));
        }
    }
    problems
}

fn invalid_limits(infos: &[&HandlerInfo], has_tenants: bool) -> Vec<String> {
    let mut problems = Vec::new();
    for HandlerInfo { title, at, kind, options, limits, read, .. } in infos {
        if *kind == MessageKind::Event
            && options.group.or(read.projection).is_none()
            && *limits != HandlerLimits::NONE
        {
            problems.push(format!(
                "`{title}` at {at} sets `rate` or `exclusive`, but every node handles the event: add a `group`"
            ));
        }
        if limits.rate_per_tenant.is_some() && !has_tenants {
            problems.push(format!(
                "`{title}` at {at} sets `rate_per_tenant`, but the app has no tenants: call `App::tenant`, or use `rate`"
            ));
        }
        let mut rates = limits.rate.into_iter().chain(limits.rate_per_tenant);
        if rates.any(|(runs, period)| runs == 0 || period.is_zero() || period > RATE_PERIOD_MAX) {
            problems
                .push(format!("`{title}` at {at} has an invalid rate: use at least 1 run in at most 24 h"));
        }
        if limits.exclusive.is_some_and(|name| !is_name(name)) {
            problems.push(format!(
                "the `exclusive` name of `{title}` at {at} is invalid: use 1 to 64 letters, digits, `-` and `_`"
            ));
        }
    }
    problems
}

/// Finds handlers for the leader in an app without a cluster.
fn without_cluster(app: &App, infos: &[&HandlerInfo]) -> Vec<String> {
    if app.coordinator.is_some() {
        return Vec::new();
    }
    let led = infos.iter().filter(|info| info.options.leader.is_some() && info.kind != MessageKind::Event);
    let handlers = led.map(|info| {
        format!("`{}` at {} runs on the leader, but this app has no cluster", info.title, info.at)
    });
    let singletons = app.singletons.iter();
    let singletons = singletons
        .map(|(name, _)| format!("the singleton `{name}` runs on the leader, but this app has no cluster"));
    handlers.chain(singletons).collect()
}

fn bad_singletons(app: &App) -> Vec<String> {
    let mut problems = Vec::new();
    for (n, (name, _)) in app.singletons.iter().enumerate() {
        if !is_name(name) {
            problems.push(format!(
                "the singleton name `{name}` is invalid: use 1 to 64 letters, digits, `-` and `_`"
            ));
        }
        if app.singletons[..n].iter().any(|(earlier, _)| earlier == name) {
            problems.push(format!("two singletons are called `{name}`"));
        }
    }
    problems
}

fn shared_names() -> Vec<String> {
    let mut names: BTreeMap<&str, Vec<&MessageEntry>> = BTreeMap::new();
    for entry in inventory::iter::<MessageEntry>() {
        names.entry(entry.name).or_default().push(entry);
    }
    let shared = names.into_iter().filter(|(_, entries)| entries.len() > 1);
    shared
        .map(|(name, entries)| {
            let line = |e: &&MessageEntry| format!("\n    {} {} at {}", e.kind.word(), (e.type_name)(), e.at);
            let places: String = entries.iter().map(line).collect();
            format!("{} message types with the wire name `{name}`:{places}", entries.len())
        })
        .collect()
}

fn unhandled(app: &App) -> Vec<String> {
    let handled = |id| app.registry.handlers.iter().any(|h| h.info.message == id);
    let missing = app.expected.iter().filter(|expected| !handled((expected.type_id)()));
    missing
        .map(|expected| {
            let (kind, name, typed) = (expected.kind.word(), expected.name, (expected.type_name)());
            format!(
                "no handler for the {kind} `{name}` (`{typed}`): add its service, or link its crate with `use the_crate as _;`"
            )
        })
        .collect()
}

fn process_local(infos: &[&HandlerInfo]) -> Vec<String> {
    infos
        .iter()
        .filter(|info| info.needs_one_store())
        .map(|info| {
            format!(
                "`{}` at {} must run once across all nodes, but other nodes cannot reach these stores: add \
                 `.stores(..)` on NATS, Redis or Postgres",
                info.title, info.at
            )
        })
        .collect()
}

/// The name of the machine, for a node that nobody named.
fn machine_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let fits = |c: char| if c.is_ascii_alphanumeric() || c == '-' { c } else { '-' };
    let name: String = name.trim().chars().map(fits).take(64).collect();
    if name.is_empty() { "node".to_owned() } else { name }
}
