//! The public paths, functions, methods, fields and variants that 84001220 adds to f55da368; written from its sources.
//! Each function is called with the types of its signature.

use convoke::BatchContext as _;
use convoke::Caller as _;
use convoke::Denied as _;
use convoke::GroupStart as _;
use convoke::backend::format::STORAGE_FORMAT as _;
use convoke::backend::outbox::AwaitedRows as _;
use convoke::backend::pairing as _;
use convoke::backend::pairing::BrokerPairing as _;
use convoke::backend::pairing::SCOPE_SUFFIX as _;
use convoke::backend::pairing::adopt as _;
use convoke::backend::transport::BrokerPauses as _;
use convoke::backend::transport::Cancellation as _;
use convoke::backend::transport::GroupPlan as _;
use convoke::backend::transport::GroupStart as _;
use convoke::http::Authenticate as _;
use convoke::http::Authenticated as _;
use convoke::http::authenticate as _;
use convoke::report::Erasure as _;
use convoke::report::HandlerPause as _;
use convoke::report::HistoryDetail as _;
use convoke::report::HistoryEntry as _;
use convoke::report::KeyHistory as _;
use convoke::report::PauseAdmin as _;
use convoke::wiring::HandlerIntent as _;

const _: () = {
    fn incidental(this: convoke::App, headers: impl IntoIterator<Item = impl AsRef<str>>) -> convoke::App { <convoke::App>::incidental(this, headers) }
    fn row_security(this: convoke::App) -> convoke::App { <convoke::App>::row_security(this) }
    fn group_formerly(this: convoke::App, group: &'static str, former: &'static str) -> convoke::App { <convoke::App>::group_formerly(this, group, former) }
    fn group_start(this: convoke::App, group: &'static str, start: convoke::GroupStart) -> convoke::App { <convoke::App>::group_start(this, group, start) }
    fn live_unkeyed<E: convoke::Event>(this: convoke::App) -> convoke::App { <convoke::App>::live_unkeyed::<E>(this) }
    fn never_rebuilds(this: convoke::App, projection: impl Into<String>) -> convoke::App { <convoke::App>::never_rebuilds(this, projection) }
    fn views_may_forget(this: convoke::App) -> convoke::App { <convoke::App>::views_may_forget(this) }
    fn edition(this: convoke::App, year: u16) -> convoke::App { <convoke::App>::edition(this, year) }
};
const _: () = {
    fn traits(this: convoke::BatchContext) -> impl Send + Sync { this }
    fn tenant<'s>(this: &'s convoke::BatchContext) -> Result<&'s str, convoke::Fault> { <convoke::BatchContext>::tenant(this) }
    fn ids(this: &convoke::BatchContext) -> impl Iterator<Item = uuid::Uuid> { <convoke::BatchContext>::ids(this) }
    fn callers(this: &convoke::BatchContext) -> impl Iterator<Item = Option<convoke::Caller>> { <convoke::BatchContext>::callers(this) }
    fn headers<'s>(this: &'s convoke::BatchContext, name: &str) -> impl Iterator<Item = Option<&'s str>> { <convoke::BatchContext>::headers(this, name) }
};
const _: () = {
    fn traits(this: convoke::Caller) -> impl std::fmt::Debug + Clone + PartialEq + Eq + Send + Sync { this }
    fn new(id: impl Into<String>) -> convoke::Caller { <convoke::Caller>::new(id) }
    fn with_tenant(this: convoke::Caller, tenant: impl Into<String>) -> convoke::Caller { <convoke::Caller>::with_tenant(this, tenant) }
    fn with_roles(this: convoke::Caller, roles: impl IntoIterator<Item = impl Into<String>>) -> convoke::Caller { <convoke::Caller>::with_roles(this, roles) }
    fn id<'s>(this: &'s convoke::Caller) -> &'s str { <convoke::Caller>::id(this) }
    fn tenant<'s>(this: &'s convoke::Caller) -> Option<&'s str> { <convoke::Caller>::tenant(this) }
    fn roles<'s>(this: &'s convoke::Caller) -> impl Iterator<Item = &'s str> { <convoke::Caller>::roles(this) }
    fn has_role(this: &convoke::Caller, role: &str) -> bool { <convoke::Caller>::has_role(this, role) }
    fn require(this: &convoke::Caller, role: &str) -> Result<(), convoke::Denied> { <convoke::Caller>::require(this, role) }
    fn is_same(this: &convoke::Caller, other: &convoke::Caller) -> bool { <convoke::Caller>::is_same(this, other) }
};
const _: () = {
    fn caller(this: &convoke::Context) -> Option<convoke::Caller> { <convoke::Context>::caller(this) }
};
const _: () = {
    fn variants(this: convoke::DeliveryError) { use convoke::DeliveryError as Enum; match this { Enum::Invalid(_) | Enum::Undecodable(_) | Enum::KeyReused | Enum::InProgress | Enum::NoHandler | Enum::Overloaded | Enum::NotReady | Enum::NotLeader { leader: _ } | Enum::Unavailable(_) | Enum::Disconnected | Enum::TimedOut | Enum::Faulted(_) | Enum::Interrupted(_) | Enum::Denied(_) => {} _ => {} } }
};
const _: () = {
    fn traits(this: convoke::Denied) -> impl std::fmt::Debug + Clone + PartialEq + Eq + Send + Sync { this }
    fn unauthenticated(text: impl Into<String>) -> convoke::Denied { <convoke::Denied>::unauthenticated(text) }
    fn forbidden(text: impl Into<String>) -> convoke::Denied { <convoke::Denied>::forbidden(text) }
};
const _: () = {
    fn traits(this: convoke::GroupStart) -> impl std::fmt::Debug + Clone + Copy + PartialEq + Eq + Send + Sync { this }
    fn variants(this: convoke::GroupStart) { use convoke::GroupStart as Enum; match this { Enum::Oldest | Enum::Now => {} _ => {} } }
};
const _: () = {
    fn with_caller(this: &convoke::Mediator, caller: convoke::Caller) -> convoke::Mediator { <convoke::Mediator>::with_caller(this, caller) }
    fn without_caller(this: &convoke::Mediator) -> convoke::Mediator { <convoke::Mediator>::without_caller(this) }
    fn caller(this: &convoke::Mediator) -> Option<convoke::Caller> { <convoke::Mediator>::caller(this) }
    fn as_operator(this: &convoke::Mediator) -> convoke::Mediator { <convoke::Mediator>::as_operator(this) }
    async fn history(this: &convoke::Mediator, key: impl std::fmt::Display) -> Result<convoke::report::KeyHistory, convoke::report::JobAdminError> { <convoke::Mediator>::history(this, key).await }
    async fn history_page(this: &convoke::Mediator, key: &str, next: Option<&str>) -> Result<convoke::report::KeyHistory, convoke::report::JobAdminError> { <convoke::Mediator>::history_page(this, key, next).await }
    fn edition(this: &convoke::Mediator) -> Option<u16> { <convoke::Mediator>::edition(this) }
    async fn erase(this: &convoke::Mediator, key: &str) -> Result<convoke::report::Erasure, convoke::report::JobAdminError> { <convoke::Mediator>::erase(this, key).await }
    async fn preview_erasure(this: &convoke::Mediator, key: &str) -> Result<convoke::report::Erasure, convoke::report::JobAdminError> { <convoke::Mediator>::preview_erasure(this, key).await }
    fn pauses(this: &convoke::Mediator) -> convoke::report::PauseAdmin { <convoke::Mediator>::pauses(this) }
};
const _: () = {
    fn admin_routes(this: convoke::Program, routes: axum::Router<convoke::Mediator>) -> convoke::Program { <convoke::Program>::admin_routes(this, routes) }
};
const _: () = {
    fn variants<E>(this: convoke::SendError<E>) { use convoke::SendError as Enum; match this { Enum::Rejected(_) | Enum::Invalid(_) | Enum::Undecodable(_) | Enum::KeyReused | Enum::InProgress | Enum::NoHandler | Enum::Overloaded | Enum::NotReady | Enum::NotLeader { leader: _ } | Enum::Unavailable(_) | Enum::Disconnected | Enum::TimedOut | Enum::Faulted(_) | Enum::Interrupted(_) | Enum::Denied(_) => {} _ => {} } }
};
const _: () = {
    fn field_admin_listen(this: convoke::Settings) { let _: &Option<String> = &this.admin_listen; }
    fn apply_to(this: &convoke::Settings, app: convoke::App) -> convoke::App { <convoke::Settings>::apply_to(this, app) }
};
const _: () = {
    const _: u32 = convoke::backend::format::STORAGE_FORMAT;
};
const _: () = {
    fn traits(this: convoke::backend::outbox::AwaitedRows) -> impl std::fmt::Debug + Clone + PartialEq + Eq + Send + Sync { this }
    const _: &[u8] = <convoke::backend::outbox::AwaitedRows>::NAMED;
    fn all() -> convoke::backend::outbox::AwaitedRows { <convoke::backend::outbox::AwaitedRows>::all() }
    fn prefixes<'s>(this: &'s convoke::backend::outbox::AwaitedRows) -> &'s [Vec<u8>] { <convoke::backend::outbox::AwaitedRows>::prefixes(this) }
    fn includes(this: &convoke::backend::outbox::AwaitedRows, row: &convoke::backend::outbox::StagedRow) -> bool { <convoke::backend::outbox::AwaitedRows>::includes(this, row) }
};
const _: () = {
    const _: usize = <convoke::backend::outbox::RowBatch>::BYTES_MAX;
};
const _: () = {
    fn traits(this: convoke::backend::pairing::BrokerPairing) -> impl Send + Sync { this }
    fn new(records: impl convoke::backend::store::InboxStore, profile: convoke::Profile) -> convoke::backend::pairing::BrokerPairing { <convoke::backend::pairing::BrokerPairing>::new(records, profile) }
};
const _: () = {
    const _: &str = convoke::backend::pairing::SCOPE_SUFFIX;
};
const _: () = {
    async fn adopt(namespace: &str, service: &str, stores: &convoke::Stores, transport: &dyn convoke::backend::transport::Transport) -> Result<Option<String>, convoke::Error> { convoke::backend::pairing::adopt(namespace, service, stores, transport).await }
};
const _: () = {
    fn traits(this: convoke::backend::transport::BrokerPauses) -> impl Clone + Send + Sync { this }
    fn new(records: impl convoke::backend::store::InboxStore) -> convoke::backend::transport::BrokerPauses { <convoke::backend::transport::BrokerPauses>::new(records) }
};
const _: () = {
    fn traits(this: convoke::backend::transport::Cancellation) -> impl std::fmt::Debug + Send + Sync { this }
    fn variants(this: convoke::backend::transport::Cancellation) { use convoke::backend::transport::Cancellation as Enum; match this { Enum::Missed | Enum::Removed(_) => {} _ => {} } }
};
const _: () = {
    fn field_payload(this: convoke::backend::transport::DelayedCommand) { let _: &Option<convoke::backend::transport::Payload> = &this.payload; }
    fn with_payload(this: convoke::backend::transport::DelayedCommand, payload: convoke::backend::transport::Payload) -> convoke::backend::transport::DelayedCommand { <convoke::backend::transport::DelayedCommand>::with_payload(this, payload) }
};
const _: () = {
    fn field_cause_name(this: convoke::backend::transport::Envelope) { let _: &Option<Box<str>> = &this.cause_name; }
    fn caller(this: &convoke::backend::transport::Envelope) -> Result<Option<convoke::Caller>, convoke::Invalid> { <convoke::backend::transport::Envelope>::caller(this) }
};
const _: () = {
    fn traits(this: convoke::backend::transport::GroupPlan) -> impl std::fmt::Debug + Clone + Default + Send + Sync { this }
};
const _: () = {
    fn field_tenant_header(this: convoke::description::Description) { let _: &Option<String> = &this.tenant_header; }
};
const _: () = {
    fn field_codes(this: convoke::health::Dependency) { let _: &Vec<&'static str> = &this.codes; }
};
const _: () = {
    fn authenticate<S: Clone + Send + Sync + 'static>(this: convoke::http::ApiRouter<S>, layer: convoke::http::Authenticate) -> convoke::http::ApiRouter<S> { <convoke::http::ApiRouter<S>>::authenticate(this, layer) }
};
const _: () = {
    fn traits(this: convoke::http::Authenticate) -> impl Clone + Send + Sync { this }
};
const _: () = {
    fn public(this: convoke::http::Dashboard) -> convoke::http::Dashboard { <convoke::http::Dashboard>::public(this) }
};
const _: () = {
    fn field_streams_max(this: convoke::http::ServeConfig) { let _: &Option<usize> = &this.streams_max; }
    fn streams_max(this: convoke::http::ServeConfig, max: usize) -> convoke::http::ServeConfig { <convoke::http::ServeConfig>::streams_max(this, max) }
};
const _: () = {
    fn with_admin(this: convoke::http::ServedNode, listener: tokio::net::TcpListener, router: axum::Router, config: convoke::http::ServeConfig) -> Result<convoke::http::ServedNode, convoke::Error> { <convoke::http::ServedNode>::with_admin(this, listener, router, config) }
    fn admin_address(this: &convoke::http::ServedNode) -> Option<std::net::SocketAddr> { <convoke::http::ServedNode>::admin_address(this) }
};
const _: () = {
    fn authenticate<F, E>(verify: impl Fn(axum::http::request::Parts) -> F + Send + Sync + 'static) -> convoke::http::Authenticate where F: Future<Output = Result<convoke::Caller, E>> + Send + 'static, E: Into<convoke::http::ProblemDetails> { convoke::http::authenticate::<F, E>(verify) }
};
const _: () = {
    fn variants<R>(this: convoke::job::JobState<R>) { use convoke::job::JobState as Enum; match this { Enum::Unknown | Enum::Running | Enum::Waiting { event: _, key: _, until: _, waits: _, is_cancelled: _, .. } | Enum::Retrying | Enum::GaveUp { error: _, is_cancelled: _, .. } | Enum::Done(_) | Enum::DoneWithoutReply => {} _ => {} } }
};
const _: () = {
    fn field_group_ranges(this: convoke::nats::Config) { let _: &Option<usize> = &this.group_ranges; }
    fn group_ranges(this: convoke::nats::Config, ranges: usize) -> convoke::nats::Config { <convoke::nats::Config>::group_ranges(this, ranges) }
};
const _: () = {
    async fn stored_services(this: &convoke::nats::NamespaceClient, deadline: tokio::time::Instant) -> Result<std::collections::BTreeSet<String>, convoke::nats::Error> { <convoke::nats::NamespaceClient>::stored_services(this, deadline).await }
};
const _: () = {
    async fn accept(this: &convoke::projection::ProjectionAdmin, name: &str) -> Result<Option<String>, convoke::backend::store::StoreError> { <convoke::projection::ProjectionAdmin>::accept(this, name).await }
};
const _: () = {
    fn field_is_at_gap(this: convoke::projection::ProjectionStatus) { let _: &bool = &this.is_at_gap; }
    fn field_incomplete(this: convoke::projection::ProjectionStatus) { let _: &Option<String> = &this.incomplete; }
};
const _: () = {
    fn traits(this: convoke::report::Erasure) -> impl std::fmt::Debug + Clone + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned + Send + Sync { this }
    fn field_found(this: convoke::report::Erasure) { let _: &std::collections::BTreeMap<String, u64> = &this.found; }
    fn field_problems(this: convoke::report::Erasure) { let _: &std::collections::BTreeSet<String> = &this.problems; }
    fn field_foreign(this: convoke::report::Erasure) { let _: &std::collections::BTreeSet<String> = &this.foreign; }
    const _: &[&str] = <convoke::report::Erasure>::NOT_REACHED;
    fn is_complete(this: &convoke::report::Erasure) -> bool { <convoke::report::Erasure>::is_complete(this) }
};
const _: () = {
    fn traits(this: convoke::report::HandlerPause) -> impl std::fmt::Debug + Clone + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned + Send + Sync { this }
    fn field_handler(this: convoke::report::HandlerPause) { let _: &String = &this.handler; }
    fn field_reason(this: convoke::report::HandlerPause) { let _: &String = &this.reason; }
    fn field_since_unix_ms(this: convoke::report::HandlerPause) { let _: &u64 = &this.since_unix_ms; }
};
const _: () = {
    fn traits(this: convoke::report::HistoryDetail) -> impl std::fmt::Debug + Clone + Default + PartialEq + serde::Serialize + serde::de::DeserializeOwned + Send + Sync { this }
    fn field_service(this: convoke::report::HistoryDetail) { let _: &String = &this.service; }
    fn field_name(this: convoke::report::HistoryDetail) { let _: &String = &this.name; }
    fn field_state(this: convoke::report::HistoryDetail) { let _: &String = &this.state; }
    fn field_at_unix_ms(this: convoke::report::HistoryDetail) { let _: &Option<u64> = &this.at_unix_ms; }
    fn field_error(this: convoke::report::HistoryDetail) { let _: &Option<String> = &this.error; }
};
const _: () = {
    fn traits(this: convoke::report::HistoryEntry) -> impl std::fmt::Debug + Clone + Default + PartialEq + serde::Serialize + serde::de::DeserializeOwned + Send + Sync { this }
    fn field_name(this: convoke::report::HistoryEntry) { let _: &String = &this.name; }
    fn field_id(this: convoke::report::HistoryEntry) { let _: &Option<uuid::Uuid> = &this.id; }
    fn field_job(this: convoke::report::HistoryEntry) { let _: &Option<String> = &this.job; }
    fn field_at_unix_ms(this: convoke::report::HistoryEntry) { let _: &Option<u64> = &this.at_unix_ms; }
    fn field_sequence(this: convoke::report::HistoryEntry) { let _: &Option<u64> = &this.sequence; }
    fn field_cause(this: convoke::report::HistoryEntry) { let _: &Option<String> = &this.cause; }
    fn field_caller(this: convoke::report::HistoryEntry) { let _: &Option<String> = &this.caller; }
    fn field_payload(this: convoke::report::HistoryEntry) { let _: &Option<serde_json::Value> = &this.payload; }
    fn field_details(this: convoke::report::HistoryEntry) { let _: &Vec<convoke::report::HistoryDetail> = &this.details; }
};
const _: () = {
    fn variants(this: convoke::report::JobAdminErrorKind) { use convoke::report::JobAdminErrorKind as Enum; match this { Enum::NoHandler | Enum::UnknownJob | Enum::Finished | Enum::Invalid | Enum::Undecodable | Enum::Forbidden | Enum::Unavailable => {} _ => {} } }
};
const _: () = {
    fn variants(this: convoke::report::JobReply) { use convoke::report::JobReply as Enum; match this { Enum::Page(_) | Enum::Job(_) | Enum::Cancelled | Enum::Stored { command: _ } | Enum::Pauses(_) | Enum::History(_) | Enum::DeadLetters { numbers: _, unread: _, next: _ } | Enum::Erasure(_) => {} _ => {} } }
};
const _: () = {
    fn variants(this: convoke::report::JobRequest) { use convoke::report::JobRequest as Enum; match this { Enum::List { command: _, after: _, limit: _ } | Enum::Show { command: _, key: _ } | Enum::Cancel { command: _, key: _ } | Enum::Enqueue(_) | Enum::RunSchedule { handler: _, id: _ } | Enum::Pause { handler: _, reason: _ } | Enum::Resume { handler: _ } | Enum::ListPauses | Enum::History { key: _, tenant: _, next: _ } | Enum::FindDeadLetters { key: _, tenant: _, after: _ } | Enum::Erase { key: _, tenant: _, preview: _, keeps_events: _ } => {} _ => {} } }
};
const _: () = {
    fn traits(this: convoke::report::KeyHistory) -> impl std::fmt::Debug + Clone + Default + PartialEq + serde::Serialize + serde::de::DeserializeOwned + Send + Sync { this }
    fn field_entries(this: convoke::report::KeyHistory) { let _: &Vec<convoke::report::HistoryEntry> = &this.entries; }
    fn field_searched_since_unix_ms(this: convoke::report::KeyHistory) { let _: &Option<u64> = &this.searched_since_unix_ms; }
    fn field_gaps(this: convoke::report::KeyHistory) { let _: &std::collections::BTreeSet<String> = &this.gaps; }
    fn field_unread(this: convoke::report::KeyHistory) { let _: &std::collections::BTreeSet<String> = &this.unread; }
    fn field_next(this: convoke::report::KeyHistory) { let _: &Option<String> = &this.next; }
    fn extend(this: &mut convoke::report::KeyHistory, page: convoke::report::KeyHistory) { <convoke::report::KeyHistory>::extend(this, page) }
    fn add(this: &mut convoke::report::KeyHistory, entries: impl IntoIterator<Item = convoke::report::HistoryEntry>) { <convoke::report::KeyHistory>::add(this, entries) }
};
const _: () = {
    fn traits(this: convoke::report::PauseAdmin) -> impl std::fmt::Debug + Clone + Send + Sync { this }
    async fn pause(this: &convoke::report::PauseAdmin, handler: &str, reason: &str) -> Result<convoke::report::HandlerPause, convoke::report::JobAdminError> { <convoke::report::PauseAdmin>::pause(this, handler, reason).await }
    async fn resume(this: &convoke::report::PauseAdmin, handler: &str) -> Result<Option<convoke::report::HandlerPause>, convoke::report::JobAdminError> { <convoke::report::PauseAdmin>::resume(this, handler).await }
    async fn list(this: &convoke::report::PauseAdmin) -> Result<Vec<convoke::report::HandlerPause>, convoke::report::JobAdminError> { <convoke::report::PauseAdmin>::list(this).await }
};
const _: () = {
    fn variants<'a>(this: convoke::report::ProblemKind<'a>) { use convoke::report::ProblemKind as Enum; match this { Enum::Handler(_) | Enum::Projection(_) | Enum::StreamGap | Enum::Dependency(_) | Enum::Pause { handler: _, since: _ } | Enum::Outage { handler: _, since: _ } | Enum::ExpiringBacklog(_) => {} _ => {} } }
};
const _: () = {
    fn idempotency_key<'a, E: convoke::Event>(this: convoke::request::Publish<'a, E>, key: impl Into<String>) -> convoke::request::Publish<'a, E> { <convoke::request::Publish<'a, E>>::idempotency_key(this, key) }
};
const _: () = {
    const fn without_transaction(this: convoke::sql::Migration) -> convoke::sql::Migration { <convoke::sql::Migration>::without_transaction(this) }
};
const _: () = {
    fn traits(this: convoke::wiring::HandlerIntent) -> impl std::fmt::Debug + Clone + Copy + PartialEq + Eq + Send + Sync { this }
    const _: convoke::wiring::HandlerIntent = <convoke::wiring::HandlerIntent>::NONE;
    const fn every_node(this: convoke::wiring::HandlerIntent) -> convoke::wiring::HandlerIntent { <convoke::wiring::HandlerIntent>::every_node(this) }
    const fn unordered(this: convoke::wiring::HandlerIntent) -> convoke::wiring::HandlerIntent { <convoke::wiring::HandlerIntent>::unordered(this) }
    const fn reuses_events(this: convoke::wiring::HandlerIntent) -> convoke::wiring::HandlerIntent { <convoke::wiring::HandlerIntent>::reuses_events(this) }
};
const _: () = {
    const fn rate_per_tenant(this: convoke::wiring::HandlerLimits, runs: u32, period: std::time::Duration) -> convoke::wiring::HandlerLimits { <convoke::wiring::HandlerLimits>::rate_per_tenant(this, runs, period) }
};
const _: () = {
    fn set_intent(this: &mut convoke::wiring::Registry, intent: convoke::wiring::HandlerIntent) { <convoke::wiring::Registry>::set_intent(this, intent) }
};
