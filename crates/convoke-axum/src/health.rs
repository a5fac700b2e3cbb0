use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::{FromRef, State};
use axum::http::header::{CACHE_CONTROL, HeaderValue};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use convoke_core::{
    Leadership, Mediator,
    backend::sync::Mutex,
    health::{ClusterHealth, Dependency, Health, OutboxLag, SingletonHealth},
};
use http::StatusCode;
use serde::Serialize;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::ProblemDetails;
use crate::redact::redacted;

/// The path at which machines ask whether the process answers.
pub(crate) const LIVE_PATH: &str = "/livez";
/// The path at which machines ask whether the node should get work.
pub(crate) const READY_PATH: &str = "/readyz";
/// Seconds after which readiness may be asked again.
const RETRY_AFTER_SECONDS: u64 = 1;
/// The shortest interval at which the log is told of the node's health: a load balancer asks several times a second.
const LINE_EVERY: Duration = Duration::from_secs(10);

/// Problems that a node has for a moment while it or another node starts or stops.
const PASSING_CODES: &[&str] = &[
    "broker_unavailable",
    "broker_warning",
    "pairing_unconfirmed",
    "cluster_degraded",
    "cluster_unavailable",
];
/// Work that makes a healthy node unready for any length of time.
const BUILDING_CODES: &[&str] = &["views_replaying", "projection_building"];
/// How long passing problems must last before they are logged.
const PASSES_WITHIN: Duration = Duration::from_secs(10);

/// The answer of `/health`.
#[derive(Serialize)]
struct HealthReport<'a> {
    status: &'static str,
    node: &'a str,
    service: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    version: &'a str,
    stopping: bool,
    dependencies: Vec<DependencyReport<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outbox: Option<OutboxReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<ClusterReport<'a>>,
}

/// The lag of the service's outbox.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OutboxReport {
    waiting: u64,
    oldest_seconds: f64,
    set_aside: u64,
    /// The earlier name of `set_aside`, which monitors may still read.
    parked: u64,
}

impl OutboxReport {
    fn of(lag: OutboxLag) -> Self {
        let oldest_seconds = lag.oldest.map_or(0.0, |age| age.as_secs_f64());
        Self { waiting: lag.waiting, oldest_seconds, set_aside: lag.set_aside, parked: lag.set_aside }
    }
}

/// This node's place in its cluster.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ClusterReport<'a> {
    role: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    term: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<&'a str>,
    singletons: Vec<SingletonReport<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SingletonReport<'a> {
    name: &'a str,
    state: &'static str,
    seconds: f64,
    failures: u32,
}

impl<'a> ClusterReport<'a> {
    fn of(cluster: &'a ClusterHealth, node: &'a str) -> Self {
        let singletons = cluster.singletons.iter().map(SingletonReport::of).collect();
        let none = Self { role: "no-leader", term: None, leader: None, singletons };
        match &cluster.leadership {
            Leadership::Leader { term } => {
                Self { role: "leader", term: Some(*term), leader: Some(node), ..none }
            }
            Leadership::Follower { leader } => {
                Self { role: "follower", term: Some(leader.term), leader: Some(&leader.node), ..none }
            }
            Leadership::NoLeader => none,
        }
    }
}

impl<'a> SingletonReport<'a> {
    fn of(health: &'a SingletonHealth) -> Self {
        Self {
            name: &health.name,
            state: health.state.word(),
            seconds: health.since.as_secs_f64(),
            failures: health.failures,
        }
    }
}

#[derive(Serialize)]
struct DependencyReport<'a> {
    name: &'a str,
    status: &'static str,
    needed: bool,
}

/// The problems that the log was told last. Strangers ask for health too, so the answers say what is away, and the log
/// says why.
#[derive(Default)]
struct LoggedProblems {
    /// The last text, and when a text was last logged.
    told: Mutex<(String, Option<Instant>)>,
    /// Since when every check has found a problem.
    unwell_since: Mutex<Option<Instant>>,
    was_building: AtomicBool,
}

impl LoggedProblems {
    fn hears(&self, health: &Health) {
        let current = health.dependencies.iter().filter(|dependency| !dependency.past);
        let codes: Vec<_> = current.flat_map(|dependency| dependency.codes.iter().copied()).collect();
        let is_building = codes.iter().any(|code| BUILDING_CODES.contains(code));
        if !self.was_building.swap(is_building, Ordering::Relaxed) && is_building {
            info!("the node is building its read models");
        }
        let text =
            if self.are_serious(&codes) && !health.stopping { health.to_string() } else { String::new() };
        if self.is_due(&text) {
            warn!(health = %redacted(&text), "a dependency of this node is unhealthy");
        }
    }

    /// Returns `false` if there is no problem, or if a pause or an ordinary start may explain all of them.
    fn are_serious(&self, codes: &[&str]) -> bool {
        // A lone node becomes the leader only after its replay.
        let awaits_replay = |code| code == "cluster_unavailable" && codes.contains(&"views_replaying");
        let is_expected =
            |code| BUILDING_CODES.contains(&code) || code == "handler_paused" || awaits_replay(code);
        let codes: Vec<_> = codes.iter().filter(|code| !is_expected(**code)).collect();
        let mut since = self.unwell_since.lock();
        *since = (!codes.is_empty()).then(|| since.unwrap_or_else(Instant::now));
        since.is_some_and(|since| since.elapsed() >= PASSES_WITHIN)
            || codes.iter().any(|code| !PASSING_CODES.contains(code))
    }

    /// Returns `true` if this is something else than before. An empty text says that all is well, which needs no line.
    fn is_due(&self, text: &str) -> bool {
        let mut told = self.told.lock();
        let (last, at) = &mut *told;
        if *last == text || !text.is_empty() && at.is_some_and(|at| at.elapsed() < LINE_EVERY) {
            return false;
        }
        text.clone_into(last);
        if !text.is_empty() {
            *at = Some(Instant::now());
        }
        !text.is_empty()
    }
}

/// Serves `/health`, `/livez` and `/readyz`. `version` is your app's version, and is omitted if it is empty.
///
/// - `/health` lists each dependency, the outbox lag and the cluster's leader. It returns 503 if a required
///   dependency is unavailable, and reports `Degraded` if the node is working despite a problem.
/// - `/livez` returns 200 as long as the process responds.
/// - `/readyz` returns 200 if the node should receive work. Otherwise it returns 503 and lists the
///   unavailable dependencies.
///
/// The cause of a problem appears only in the log, because errors may contain internal addresses and names.
///
/// Merge these routes after your authentication and rate limit layers, so that probes bypass them:
///
/// ```
/// # use axum::{Router, routing::get};
/// # use convoke::Mediator;
/// # use convoke_axum::{bearer, health_routes};
/// # let orders: Router<Mediator> = Router::new().route("/orders", get(|| async {}));
/// let router = orders.layer(bearer(["s3cret"])?).merge(health_routes(env!("CARGO_PKG_VERSION")));
/// # Ok::<(), convoke_axum::GuardError>(())
/// ```
#[doc(alias = "readiness", alias = "liveness")]
pub fn health_routes<S>(version: impl Into<String>) -> Router<S>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    let version: Arc<str> = version.into().into();
    let told = Arc::new(LoggedProblems::default());
    let also_told = Arc::clone(&told);
    Router::new()
        .route("/health", get(move |State(mediator): State<Mediator>| health(mediator, version, told)))
        .route(LIVE_PATH, get(async || not_stored("alive")))
        .route(READY_PATH, get(move |State(mediator): State<Mediator>| ready(mediator, also_told)))
}

async fn health(mediator: Mediator, version: Arc<str>, told: Arc<LoggedProblems>) -> Response {
    let health = mediator.health().await;
    told.hears(&health);
    let ready = health.is_ready();
    let well = health.dependencies.iter().all(|dependency| dependency.problem.is_none());
    let report = HealthReport {
        status: match (ready, well) {
            (true, true) => "Healthy",
            (true, false) => "Degraded",
            (false, _) => "Unhealthy",
        },
        node: &health.node,
        service: &health.service,
        version: &version,
        stopping: health.stopping,
        dependencies: health.dependencies.iter().map(DependencyReport::of).collect(),
        outbox: health.outbox.map(OutboxReport::of),
        cluster: health.cluster.as_ref().map(|cluster| ClusterReport::of(cluster, &health.node)),
    };
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    not_stored((status, Json(report)))
}

impl<'a> DependencyReport<'a> {
    fn of(dependency: &'a Dependency) -> Self {
        let status = match (&dependency.problem, dependency.needed) {
            (None, _) => "Healthy",
            (Some(_), false) => "Degraded",
            (Some(_), true) => "Unhealthy",
        };
        Self { name: &dependency.name, status, needed: dependency.needed }
    }
}

async fn ready(mediator: Mediator, told: Arc<LoggedProblems>) -> Response {
    let health = mediator.health().await;
    told.hears(&health);
    if health.is_ready() {
        return not_stored("ready");
    }
    let away = health.dependencies.iter().filter(|one| one.needed && one.problem.is_some());
    let away: Vec<_> = away.map(|one| &*one.name).collect();
    let reason =
        if health.stopping { "stopping".to_owned() } else { format!("unavailable: {}", away.join(", ")) };
    let problem = ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, reason);
    not_stored(problem.retry_after(RETRY_AFTER_SECONDS))
}

/// An answer about this moment, that no cache may keep.
fn not_stored(answer: impl IntoResponse) -> Response {
    ([(CACHE_CONTROL, HeaderValue::from_static("no-store"))], answer).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quarantined_messages_are_reported_under_both_names() {
        let mut lag = OutboxLag::default();
        lag.set_aside = 3;
        let report = serde_json::to_value(OutboxReport::of(lag)).expect("it is plain data");
        assert_eq!([&report["setAside"], &report["parked"]], [3, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_problems_of_a_start_are_logged_only_if_they_last() {
        let (told, starting) = (LoggedProblems::default(), ["broker_unavailable", "projection_building"]);
        assert!(!told.are_serious(&starting));
        assert!(
            told.are_serious(&["broker_unavailable", "check_failed"]),
            "no start explains a failed check"
        );
        tokio::time::advance(PASSES_WITHIN).await;
        assert!(told.are_serious(&starting));
        assert!(!told.are_serious(&[]));
        assert!(!told.are_serious(&["cluster_unavailable"]), "a later handover gets the full time");
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_replay_or_a_pause_is_no_reason_for_a_warning() {
        let told = LoggedProblems::default();
        for _ in 0..3 {
            assert!(!told.are_serious(&["views_replaying", "projection_building", "cluster_unavailable"]));
            tokio::time::advance(PASSES_WITHIN).await;
        }
        assert!(
            !told.are_serious(&["cluster_unavailable", "handler_paused"]),
            "the election gets the full time"
        );
        assert!(told.are_serious(&["views_replaying", "handler_retrying"]));
    }

    #[tokio::test(start_paused = true)]
    async fn the_log_is_told_once_of_each_problem_and_not_with_every_question() {
        let told = LoggedProblems::default();
        let mut lines = Vec::new();
        for text in ["", "redis: away", "redis: away", "redis: no rights", "", "redis: no rights"] {
            for _ in 0..100 {
                lines.extend(told.is_due(text).then_some(text));
                tokio::time::advance(Duration::from_millis(50)).await;
            }
        }
        assert_eq!(lines, ["redis: away", "redis: no rights", "redis: no rights"]);
    }
}
