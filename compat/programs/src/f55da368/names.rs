//! The public paths, functions, methods, fields and variants that f55da368 has and `../names.rs` lacks; written from its rustdoc JSON.
//! Each function is called with the types of its signature. What a program could match without `..` or `_` is matched so here.
#![allow(deprecated)]

use convoke::DatabaseSettings as _;
use convoke::backend::address as _;
use convoke::backend::address::listen as _;
use convoke::backend::address::split as _;
use convoke::backend::format as _;
use convoke::backend::format::NewerFormat as _;
use convoke::backend::format::NewerRecords as _;
use convoke::backend::format::RecordFormat as _;
use convoke::backend::format::UnknownFields as _;
use convoke::backend::outbox::RowsBySlot as _;
use convoke::backend::outbox::SplitCommit as _;
use convoke::backend::projection as _;
use convoke::backend::projection::HistoryPage as _;
use convoke::backend::projection::KeptEvent as _;
use convoke::backend::projection::LOCAL_EPOCH as _;
use convoke::backend::projection::ProjectionAdmin as _;
use convoke::backend::projection::ProjectionBatch as _;
use convoke::backend::projection::ProjectionKey as _;
use convoke::backend::projection::ProjectionStatus as _;
use convoke::backend::projection::ProjectionStore as _;
use convoke::backend::projection::StoredProjection as _;
use convoke::backend::size as _;
use convoke::backend::size::parse as _;
use convoke::backend::store::ClaimStatus as _;
use convoke::backend::text as _;
use convoke::backend::text::boolean as _;
use convoke::backend::text::decode as _;
use convoke::backend::text::escaped as _;
use convoke::backend::text::wide_encoding as _;
use convoke::backend::text::without_bom as _;
use convoke::backend::trace::limit_tracestate as _;
use convoke::backend::trace::parse_trace_context as _;
use convoke::backend::transport::CatchUpRounds as _;
use convoke::backend::transport::DelayedCommand as _;
use convoke::backend::transport::DelayedPage as _;
use convoke::backend::transport::EventRange as _;
use convoke::backend::transport::EventReader as _;
use convoke::backend::transport::InFlightPlace as _;
use convoke::backend::transport::InFlightWindow as _;
use convoke::backend::transport::ReadEvent as _;
use convoke::backend::transport::ResumePoint as _;
use convoke::backend::transport::StreamGap as _;
use convoke::backend::transport::StreamMark as _;
use convoke::backend::transport::StreamNotice as _;
use convoke::config_file::Reader as _;
use convoke::config_file::SecretText as _;
use convoke::config_file::Variables as _;
use convoke::config_file::check_namespace as _;
use convoke::config_file::read_text as _;
use convoke::dead_letter::ReplayOutcome as _;
use convoke::http::JobRoute as _;
use convoke::http::JsonBody as _;
use convoke::http::MessageHeader as _;
use convoke::http::QueryParams as _;
use convoke::http::RequestMediator as _;
use convoke::http::WithMessageHeader as _;
use convoke::http::content_encoding as _;
use convoke::http::event_stream as _;
use convoke::http::job as _;
use convoke::http::message_header as _;
use convoke::http::message_header_with as _;
use convoke::job as _;
use convoke::job::Job as _;
use convoke::job::JobError as _;
use convoke::job::JobErrorKind as _;
use convoke::job::JobState as _;
use convoke::job::JobStep as _;
use convoke::job::JobWait as _;
use convoke::job::UntypedJob as _;
use convoke::nats::ConsumerGroups as _;
use convoke::nats::GoneNode as _;
use convoke::nats::GroupStatus as _;
use convoke::nats::RewoundGroup as _;
use convoke::projection as _;
use convoke::projection::ProjectionAdmin as _;
use convoke::projection::ProjectionStatus as _;
use convoke::report::Backlog as _;
use convoke::report::Backlogs as _;
use convoke::report::JobAdmin as _;
use convoke::report::JobAdminError as _;
use convoke::report::JobAdminErrorKind as _;
use convoke::report::JobPhase as _;
use convoke::report::JobReply as _;
use convoke::report::JobReport as _;
use convoke::report::JobRequest as _;
use convoke::report::NewJob as _;
use convoke::report::ProblemKind as _;
use convoke::report::WorkflowPage as _;
use convoke::request::StepTransaction as _;
use convoke::request::WaitAny as _;
use convoke::sql::AnyTx as _;
use convoke::sql::Config as _;
use convoke::sql::Database as _;
use convoke::sql::Migration as _;
use convoke::sql::check_single_host as _;
use convoke::wiring::HandlerLimits as _;
use convoke::wiring::ReadOptions as _;
use convoke_conformance::Disk as _;
use convoke_conformance::NatsCluster as _;
use convoke_conformance::RedisSentinels as _;
use convoke_conformance::TcpProxy as _;
use convoke_conformance::history as _;
use convoke_conformance::history::Fence as _;
use convoke_conformance::history::FencedWrite as _;
use convoke_conformance::history::Held as _;
use convoke_conformance::history::Limits as _;
use convoke_conformance::history::Lock as _;
use convoke_conformance::history::LockAnswer as _;
use convoke_conformance::history::LockCall as _;
use convoke_conformance::history::LoggedRun as _;
use convoke_conformance::history::Model as _;
use convoke_conformance::history::Operation as _;
use convoke_conformance::history::Overlap as _;
use convoke_conformance::history::Pending as _;
use convoke_conformance::history::Recorder as _;
use convoke_conformance::history::Register as _;
use convoke_conformance::history::RegisterAnswer as _;
use convoke_conformance::history::RegisterCall as _;
use convoke_conformance::history::Run as _;
use convoke_conformance::history::RunHistory as _;
use convoke_conformance::history::RunLog as _;
use convoke_conformance::history::Running as _;
use convoke_conformance::history::Terms as _;
use convoke_conformance::history::Verdict as _;
use convoke_conformance::history::Violation as _;
use convoke_conformance::history::check as _;
use convoke_conformance::is_soak as _;
use convoke_conformance::outbox as _;
use convoke_conformance::projections as _;
use convoke_conformance::proptest_cases as _;
use convoke_conformance::stores as _;
use convoke_conformance::stores::Fixture as _;
use convoke_conformance::transport as _;
use convoke_conformance::transport::Fixture as _;
use convoke_conformance::transport::Gate as _;
use convoke_conformance::transport::Listener as _;
use convoke_conformance::transport::Responder as _;
use convoke_testing::servers::PgBouncer as _;
use convoke_testing::servers::PgBouncerBuilder as _;

const _: () = {
    fn live<E: convoke::Event>(this: convoke::App) -> convoke::App { <convoke::App>::live::<E>(this) }
    fn keeps<E: convoke::Event>(this: convoke::App) -> convoke::App { <convoke::App>::keeps::<E>(this) }
    fn tenant(this: convoke::App, header: impl AsRef<str>) -> convoke::App { <convoke::App>::tenant(this, header) }
    fn transport(this: convoke::App, transport: impl convoke::backend::transport::Transport) -> convoke::App { <convoke::App>::transport(this, transport) }
    fn stores(this: convoke::App, stores: impl Into<convoke::Stores>) -> convoke::App { <convoke::App>::stores(this, stores) }
    fn cluster(this: convoke::App, cluster: impl convoke::cluster::Coordinator) -> convoke::App { <convoke::App>::cluster(this, cluster) }
    fn forwarder(this: convoke::App, forwarder: impl convoke::backend::coordinator::Forwarder) -> convoke::App { <convoke::App>::forwarder(this, forwarder) }
    fn singleton(this: convoke::App, name: impl Into<String>, singleton: impl convoke::Singleton) -> convoke::App { <convoke::App>::singleton(this, name, singleton) }
    fn health_check<C, F, E>(this: convoke::App, name: impl Into<String>, check: C) -> convoke::App where C: Fn() -> F + Send + Sync + 'static, F: Future<Output = Result<(), E>> + Send + 'static, E: Into<convoke::BoxError> { <convoke::App>::health_check::<C, F, E>(this, name, check) }
    fn state<T: convoke::Provide>(this: convoke::App, value: T) -> convoke::App { <convoke::App>::state::<T>(this, value) }
    fn service<S: convoke::wiring::Handlers>(this: convoke::App, service: S) -> convoke::App { <convoke::App>::service::<S>(this, service) }
    fn awaits<E: convoke::Event>(this: convoke::App) -> convoke::App { <convoke::App>::awaits::<E>(this) }
    fn function<F: 'static>(this: convoke::App, function: F) -> convoke::App { <convoke::App>::function::<F>(this, function) }
    fn carry(this: convoke::App, headers: impl IntoIterator<Item = impl AsRef<str>>) -> convoke::App { <convoke::App>::carry(this, headers) }
    fn behavior<B: convoke::behavior::Behavior>(this: convoke::App, behavior: B) -> convoke::App { <convoke::App>::behavior::<B>(this, behavior) }
    fn layer<L>(this: convoke::App, layer: L) -> convoke::App where L: tower::Layer<convoke::behavior::NextService> + Send + Sync + 'static, L::Service: tower::Service<convoke::behavior::Delivery, Response = convoke::behavior::Answer> + Clone + Send + Sync + 'static, <L::Service as tower::Service<convoke::behavior::Delivery>>::Error: Into<convoke::BoxError>, <L::Service as tower::Service<convoke::behavior::Delivery>>::Future: Send { <convoke::App>::layer::<L>(this, layer) }
};
const _: () = {
    fn fields(this: convoke::Config) { let convoke::Config { namespace: _, request_timeout: _, handler_timeout: _, concurrency: _, queue_max: _, in_flight_max: _, waiting_bytes_max: _, lease: _, retention: _, attempts_max: _, backoff: _, backoff_max: _, patience: _, attempt_timeout: _, leader_wait: _, forward_timeout: _, leave_timeout: _, outbox_max: _, outbox_sweep: _, limits: _, .. } = &this; let _: &usize = &this.waiting_bytes_max; let _: &std::time::Duration = &this.patience; }
};
const _: () = {
    fn key_fence(this: &convoke::Context) -> Option<u64> { <convoke::Context>::key_fence(this) }
    fn publish<'s, E: convoke::Event>(this: &'s convoke::Context, event: E) -> convoke::request::StagedMessage<'s> { <convoke::Context>::publish::<E>(this, event) }
    fn enqueue<'s, C: convoke::Command>(this: &'s convoke::Context, command: C) -> convoke::request::StagedMessage<'s> { <convoke::Context>::enqueue::<C>(this, command) }
    fn enqueue_after<'s, C: convoke::Command>(this: &'s convoke::Context, delay: std::time::Duration, command: C) -> convoke::request::StagedMessage<'s> { <convoke::Context>::enqueue_after::<C>(this, delay, command) }
    fn commit_with<W: std::any::Any + Send + Sync>(this: &convoke::Context, writes: W) -> Result<(), convoke::backend::store::StoreError> { <convoke::Context>::commit_with::<W>(this, writes) }
    fn lent_transaction<'s>(this: &'s convoke::Context) -> Option<&'s std::sync::Arc<dyn std::any::Any + Send + Sync>> { <convoke::Context>::lent_transaction(this) }
    fn tenant<'s>(this: &'s convoke::Context) -> Result<&'s str, convoke::Fault> { <convoke::Context>::tenant(this) }
    fn call<'s, C: convoke::wiring::Idempotent>(this: &'s convoke::Context, command: C) -> convoke::request::Step<'s, C> { <convoke::Context>::call::<C>(this, command) }
    async fn once<T, E, F>(this: &convoke::Context, name: &str, step: impl FnOnce(uuid::Uuid) -> F) -> Result<T, convoke::Fault> where T: serde::Serialize + serde::de::DeserializeOwned, E: Into<convoke::BoxError>, F: Future<Output = Result<T, E>> { <convoke::Context>::once::<T, E, F>(this, name, step).await }
    async fn transaction<X, T, E, F>(this: &convoke::Context, name: &str, step: impl FnOnce(X) -> F) -> Result<T, convoke::Fault> where X: convoke::request::StepTransaction, T: serde::Serialize + serde::de::DeserializeOwned, E: Into<convoke::BoxError>, F: Future<Output = Result<T, E>> { <convoke::Context>::transaction::<X, T, E, F>(this, name, step).await }
    async fn publish_now<E: convoke::Event>(this: &convoke::Context, event: E) -> Result<(), convoke::Fault> { <convoke::Context>::publish_now::<E>(this, event).await }
    async fn wait<E: convoke::Event>(this: &convoke::Context, key: impl std::fmt::Display, within: std::time::Duration) -> Result<Option<E>, convoke::Fault> { <convoke::Context>::wait::<E>(this, key, within).await }
    fn wait_any<'s, T>(this: &'s convoke::Context, key: impl std::fmt::Display, within: std::time::Duration) -> convoke::request::WaitAny<'s, T> { <convoke::Context>::wait_any::<T>(this, key, within) }
};
const _: () = {
    fn fields(this: convoke::DatabaseSettings) { let convoke::DatabaseSettings { url: _, pool_size: _, connections_max: _, share_commits: _, .. } = &this; let _: &Option<String> = &this.url; let _: &std::num::NonZeroU32 = &this.pool_size; let _: &Option<u32> = &this.connections_max; let _: &bool = &this.share_commits; }
};
const _: () = {
    fn later<E>(delay: std::time::Duration) -> convoke::Failure<E> { <convoke::Failure<E>>::later(delay) }
};
const _: () = {
    fn is_cancelled(this: &convoke::Fault) -> bool { <convoke::Fault>::is_cancelled(this) }
};
const _: () = {
    fn live<E: convoke::Event>(this: &convoke::Mediator, key: &str) -> Result<impl futures_util::Stream<Item = E> + Send + Unpin, convoke::SendError<convoke::Never>> { <convoke::Mediator>::live::<E>(this, key) }
    fn with_header(this: &convoke::Mediator, name: impl Into<String>, value: impl Into<String>) -> convoke::Mediator { <convoke::Mediator>::with_header(this, name, value) }
    fn send<'s, C: convoke::Command>(this: &'s convoke::Mediator, command: C) -> convoke::request::Call<'s, C> { <convoke::Mediator>::send::<C>(this, command) }
    fn query<'s, Q: convoke::Query>(this: &'s convoke::Mediator, query: Q) -> convoke::request::Call<'s, Q> { <convoke::Mediator>::query::<Q>(this, query) }
    fn publish<'s, E: convoke::Event>(this: &'s convoke::Mediator, event: E) -> convoke::request::Publish<'s, E> { <convoke::Mediator>::publish::<E>(this, event) }
    fn enqueue<'s, C: convoke::Command>(this: &'s convoke::Mediator, command: C) -> convoke::request::Enqueue<'s, C> { <convoke::Mediator>::enqueue::<C>(this, command) }
    async fn send_all<C: convoke::Command>(this: &convoke::Mediator, commands: impl IntoIterator<Item = C>) -> Vec<Result<<C as convoke::Message>::Reply, convoke::SendError<<C as convoke::Message>::Error>>> { <convoke::Mediator>::send_all::<C>(this, commands).await }
    fn send_stream<'a, C: convoke::Command>(this: &'a convoke::Mediator, commands: impl futures_util::Stream<Item = C> + Send + 'a, at_once: usize) -> impl futures_util::Stream<Item = Result<<C as convoke::Message>::Reply, convoke::SendError<<C as convoke::Message>::Error>>> + Send + 'a { <convoke::Mediator>::send_stream::<C>(this, commands, at_once) }
    fn projections(this: &convoke::Mediator) -> Option<convoke::projection::ProjectionAdmin> { <convoke::Mediator>::projections(this) }
    async fn projections_settled(this: &convoke::Mediator, deadline: tokio::time::Instant) -> Result<(), String> { <convoke::Mediator>::projections_settled(this, deadline).await }
    fn jobs(this: &convoke::Mediator) -> convoke::report::JobAdmin { <convoke::Mediator>::jobs(this) }
    async fn backlogs(this: &convoke::Mediator) -> Result<convoke::report::Backlogs, convoke::backend::transport::TransportError> { <convoke::Mediator>::backlogs(this).await }
    fn job<C: convoke::Command>(this: &convoke::Mediator, key: impl std::fmt::Display) -> convoke::job::Job<C> { <convoke::Mediator>::job::<C>(this, key) }
    fn job_by_name(this: &convoke::Mediator, command: &str, key: impl std::fmt::Display) -> convoke::job::UntypedJob { <convoke::Mediator>::job_by_name(this, command, key) }
};
const _: () = {
    async fn run_until(this: convoke::Node, shutdown: impl Future<Output = ()>) -> Result<convoke::backend::transport::LeaveReport, convoke::Error> { <convoke::Node>::run_until(this, shutdown).await }
};
const _: () = {
    fn cluster(this: convoke::Program, config: convoke::cluster::Config) -> convoke::Program { <convoke::Program>::cluster(this, config) }
    fn database(this: convoke::Program, url: impl Into<String>) -> convoke::Program { <convoke::Program>::database(this, url) }
    fn migrations(this: convoke::Program, migrations: &[convoke::sql::Migration]) -> convoke::Program { <convoke::Program>::migrations(this, migrations) }
    fn listener(this: convoke::Program, listener: tokio::net::TcpListener) -> convoke::Program { <convoke::Program>::listener(this, listener) }
    fn settings(this: convoke::Program, settings: convoke::Settings) -> convoke::Program { <convoke::Program>::settings(this, settings) }
    async fn start(this: convoke::Program) -> Result<convoke::http::ServedNode, convoke::Error> { <convoke::Program>::start(this).await }
};
const _: () = {
    fn fields(this: convoke::Settings) { let convoke::Settings { namespace: _, profile: _, accept: _, node: _, listen: _, dashboard_token: _, config: _, http: _, nats: _, stores: _, redis: _, database: _, .. } = &this; let _: &Vec<String> = &this.accept; let _: &convoke::DatabaseSettings = &this.database; }
    fn read(variables: &convoke::config_file::Variables, program: &[(&str, &str)]) -> Result<convoke::Settings, String> { <convoke::Settings>::read(variables, program) }
    fn load(variable: impl Fn(&str) -> Option<std::ffi::OsString>, program: &[(&str, &str)]) -> Result<convoke::Settings, String> { <convoke::Settings>::load(variable, program) }
    fn from_reader(reader: convoke::config_file::Reader<convoke::Settings>, variables: &convoke::config_file::Variables, listen: &str) -> Result<convoke::Settings, String> { <convoke::Settings>::from_reader(reader, variables, listen) }
    fn sql(this: &convoke::Settings) -> convoke::sql::Config { <convoke::Settings>::sql(this) }
};
const _: () = {
    fn fields<T>(this: convoke::State<T>) { let convoke::State(_) = &this; }
};
const _: () = {
    fn of<S: convoke::backend::store::IdempotencyStore + convoke::backend::store::InboxStore>(store: S) -> convoke::Stores { <convoke::Stores>::of::<S>(store) }
    fn with_outbox<S: convoke::backend::store::IdempotencyStore + convoke::backend::store::InboxStore + convoke::backend::outbox::OutboxStore>(store: S) -> convoke::Stores { <convoke::Stores>::with_outbox::<S>(store) }
};
const _: () = {
    async fn call<T, F, A>(accept_once: A, close_one: impl Fn() -> bool) -> T where A: FnMut() -> F, F: Future<Output = std::io::Result<T>> { convoke::backend::accept::accept::<T, F, A>(accept_once, close_one).await }
};
const _: () = {
    fn call(text: &str, default: &str) -> Result<String, String> { convoke::backend::address::listen(text, default) }
};
const _: () = {
    fn call(list: &str) -> Vec<&str> { convoke::backend::address::split(list) }
};
const _: () = {
    fn call(duration: std::time::Duration) -> std::time::Duration { convoke::backend::backoff::shortened(duration) }
};
const _: () = {
    fn call(answered: convoke::backend::transport::Response) -> bytes::Bytes { convoke::backend::coordinator::frame::answer(answered) }
};
const _: () = {
    const fn call(limits: &convoke::codec::Limits) -> usize { convoke::backend::coordinator::frame::bytes_max(limits) }
};
const _: () = {
    fn call(bytes: &[u8], limits: &convoke::codec::Limits) -> Result<convoke::backend::transport::Response, convoke::backend::transport::TransportError> { convoke::backend::coordinator::frame::read_answer(bytes, limits) }
};
const _: () = {
    fn call(bytes: &[u8], limits: &convoke::codec::Limits) -> Result<convoke::backend::transport::Incoming, convoke::DeliveryError> { convoke::backend::coordinator::frame::read_request(bytes, limits) }
};
const _: () = {
    fn call(message: &convoke::backend::transport::Outgoing) -> Result<bytes::Bytes, convoke::backend::transport::TransportError> { convoke::backend::coordinator::frame::request(message) }
};
const _: () = {
    fn call<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<std::time::Duration, D::Error> { convoke::backend::duration::deserialize::<D>(deserializer) }
};
const _: () = {
    fn call(text: &str) -> Option<std::time::Duration> { convoke::backend::duration::parse(text) }
};
const _: () = {
    fn find<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a convoke::backend::format::NewerFormat> { <convoke::backend::format::NewerFormat>::find(error) }
};
const _: () = {
    fn report(this: &convoke::backend::format::NewerRecords, error: &convoke::backend::format::NewerFormat) { <convoke::backend::format::NewerRecords>::report(this, error) }
    fn problems(this: &convoke::backend::format::NewerRecords) -> Vec<String> { <convoke::backend::format::NewerRecords>::problems(this) }
};
const _: () = {
    const fn new(kind: &'static str, version: u64) -> convoke::backend::format::RecordFormat { <convoke::backend::format::RecordFormat>::new(kind, version) }
    fn check(this: convoke::backend::format::RecordFormat, name: impl std::fmt::Display, codec: convoke::codec::Codec, record: &[u8]) -> Result<(), convoke::backend::format::NewerFormat> { <convoke::backend::format::RecordFormat>::check(this, name, codec, record) }
    fn check_version(this: convoke::backend::format::RecordFormat, name: impl std::fmt::Display, found: u64) -> Result<(), convoke::backend::format::NewerFormat> { <convoke::backend::format::RecordFormat>::check_version(this, name, found) }
    fn newer(this: convoke::backend::format::RecordFormat, name: impl std::fmt::Display, found: Option<u64>) -> convoke::backend::format::NewerFormat { <convoke::backend::format::RecordFormat>::newer(this, name, found) }
};
const _: () = {
    fn rows_by_slot<'t>(this: &convoke::backend::outbox::OutboxCommit<'t>, unkeyed: u16, slot_of: impl Fn(&str) -> u16) -> convoke::backend::outbox::RowsBySlot { <convoke::backend::outbox::OutboxCommit<'t>>::rows_by_slot(this, unkeyed, slot_of) }
    fn rows_in_slot<'t>(this: &convoke::backend::outbox::OutboxCommit<'t>, slot: u16) -> convoke::backend::outbox::RowsBySlot { <convoke::backend::outbox::OutboxCommit<'t>>::rows_in_slot(this, slot) }
    fn extra_time<'t>(this: &convoke::backend::outbox::OutboxCommit<'t>) -> std::time::Duration { <convoke::backend::outbox::OutboxCommit<'t>>::extra_time(this) }
};
const _: () = {
    fn from_one_slot(committed: convoke::backend::outbox::Committed, rows: &[convoke::backend::outbox::StagedRow]) -> convoke::backend::outbox::SplitCommit { <convoke::backend::outbox::SplitCommit>::from_one_slot(committed, rows) }
    fn into_one_slot(this: convoke::backend::outbox::SplitCommit) -> convoke::backend::outbox::Committed { <convoke::backend::outbox::SplitCommit>::into_one_slot(this) }
};
const _: () = {
    fn new<W: std::any::Any + Send + Sync>(writes: W) -> convoke::backend::outbox::Writes { <convoke::backend::outbox::Writes>::new::<W>(writes) }
    fn get<'s, W: std::any::Any>(this: &'s convoke::backend::outbox::Writes) -> Option<&'s W> { <convoke::backend::outbox::Writes>::get::<W>(this) }
};
const _: () = {
    fn call(place: &str) -> convoke::backend::store::StoreError { convoke::backend::outbox::unknown_place(place) }
};
const _: () = {
    fn fields<'a>(this: convoke::backend::projection::HistoryPage<'a>) { let convoke::backend::projection::HistoryPage { names: _, after: _, limit: _, .. } = &this; let _: &&'a [&'static str] = &this.names; let _: &convoke::backend::transport::Position = &this.after; let _: &usize = &this.limit; }
    fn new<'a>(names: &'a [&'static str], after: convoke::backend::transport::Position, limit: usize) -> convoke::backend::projection::HistoryPage<'a> { <convoke::backend::projection::HistoryPage<'a>>::new(names, after, limit) }
};
const _: () = {
    fn fields(this: convoke::backend::projection::KeptEvent) { let convoke::backend::projection::KeptEvent { position: _, id: _, name: _, key: _, stored: _, bytes: _, .. } = &this; let _: &convoke::backend::transport::Position = &this.position; let _: &uuid::Uuid = &this.id; let _: &String = &this.name; let _: &Option<String> = &this.key; let _: &std::time::SystemTime = &this.stored; let _: &bytes::Bytes = &this.bytes; }
    fn new(position: convoke::backend::transport::Position, id: uuid::Uuid, name: String, stored: std::time::SystemTime, bytes: bytes::Bytes) -> convoke::backend::projection::KeptEvent { <convoke::backend::projection::KeptEvent>::new(position, id, name, stored, bytes) }
};
const _: () = {
    fn fields(this: convoke::backend::projection::ProjectionKey) { let convoke::backend::projection::ProjectionKey { scope: _, name: _, .. } = &this; let _: &String = &this.scope; let _: &String = &this.name; }
    fn new(scope: impl Into<String>, name: impl Into<String>) -> convoke::backend::projection::ProjectionKey { <convoke::backend::projection::ProjectionKey>::new(scope, name) }
};
const _: () = {
    fn fields(this: convoke::backend::projection::StoredProjection) { let convoke::backend::projection::StoredProjection { name: _, record: _, version: _, .. } = &this; let _: &String = &this.name; let _: &String = &this.record; let _: &u64 = &this.version; }
    fn new(name: String, record: String, version: u64) -> convoke::backend::projection::StoredProjection { <convoke::backend::projection::StoredProjection>::new(name, record, version) }
};
const _: () = {
    fn call(text: &str) -> Option<u64> { convoke::backend::size::parse(text) }
};
const _: () = {
    fn variants(this: convoke::backend::store::ClaimStatus) { use convoke::backend::store::ClaimStatus as Enum; match this { Enum::Absent | Enum::Held { message_id: _, fence: _ } | Enum::Free { message_id: _, fence: _ } | Enum::Done(_) | Enum::Unsupported => {} _ => {} } }
    fn unfinished(message_id: uuid::Uuid, fence: u64, is_held: bool) -> convoke::backend::store::ClaimStatus { <convoke::backend::store::ClaimStatus>::unfinished(message_id, fence, is_held) }
};
const _: () = {
    fn newer_format<'s>(this: &'s convoke::backend::store::StoreError) -> Option<&'s convoke::backend::format::NewerFormat> { <convoke::backend::store::StoreError>::newer_format(this) }
};
const _: () = {
    fn variants(this: convoke::backend::store::StoreErrorKind) { use convoke::backend::store::StoreErrorKind as Enum; match this { Enum::Unavailable | Enum::Conflict | Enum::Refused | Enum::NewerFormat => {} _ => {} } }
};
const _: () = {
    const fn new<T>(value: T) -> convoke::backend::sync::Mutex<T> { <convoke::backend::sync::Mutex<T>>::new(value) }
    fn lock<'s, T>(this: &'s convoke::backend::sync::Mutex<T>) -> std::sync::MutexGuard<'s, T> { <convoke::backend::sync::Mutex<T>>::lock(this) }
    fn get_mut<'s, T>(this: &'s mut convoke::backend::sync::Mutex<T>) -> &'s mut T { <convoke::backend::sync::Mutex<T>>::get_mut(this) }
};
const _: () = {
    fn call() { convoke::backend::telemetry::enable_metrics() }
};
const _: () = {
    fn call() { convoke::backend::telemetry::enable_traces() }
};
const _: () = {
    fn call() -> bool { convoke::backend::telemetry::metrics_enabled() }
};
const _: () = {
    fn call() -> bool { convoke::backend::telemetry::traces_enabled() }
};
const _: () = {
    fn call(text: &str) -> Option<bool> { convoke::backend::text::boolean(text) }
};
const _: () = {
    fn call(bytes: &[u8]) -> Result<std::borrow::Cow<'_, str>, String> { convoke::backend::text::decode(bytes) }
};
const _: () = {
    fn call(text: &str) -> String { convoke::backend::text::escaped(text) }
};
const _: () = {
    fn call(bytes: &[u8]) -> Option<&'static str> { convoke::backend::text::wide_encoding(bytes) }
};
const _: () = {
    fn call(bytes: &[u8]) -> &[u8] { convoke::backend::text::without_bom(bytes) }
};
const _: () = {
    fn fail(this: &convoke::backend::trace::MessageSpan, error: impl FnOnce() -> String) { <convoke::backend::trace::MessageSpan>::fail(this, error) }
};
const _: () = {
    fn call(text: &str) -> Option<&str> { convoke::backend::trace::limit_tracestate(text) }
};
const _: () = {
    fn call(share: f64) { convoke::backend::trace::sampling::sample(share) }
};
const _: () = {
    fn is_last(this: &mut convoke::backend::transport::CatchUpRounds, took: std::time::Duration) -> bool { <convoke::backend::transport::CatchUpRounds>::is_last(this, took) }
};
const _: () = {
    fn fields(this: convoke::backend::transport::DelayedCommand) { let convoke::backend::transport::DelayedCommand { position: _, name: _, envelope: _, due: _, .. } = &this; let _: &u64 = &this.position; let _: &String = &this.name; let _: &convoke::backend::transport::Envelope = &this.envelope; let _: &std::time::SystemTime = &this.due; }
    fn new(position: u64, name: impl Into<String>, envelope: convoke::backend::transport::Envelope, due: std::time::SystemTime) -> convoke::backend::transport::DelayedCommand { <convoke::backend::transport::DelayedCommand>::new(position, name, envelope, due) }
};
const _: () = {
    fn fields(this: convoke::backend::transport::DelayedPage) { let convoke::backend::transport::DelayedPage { commands: _, next: _, .. } = &this; let _: &Vec<convoke::backend::transport::DelayedCommand> = &this.commands; let _: &Option<u64> = &this.next; }
    fn new(commands: Vec<convoke::backend::transport::DelayedCommand>, next: Option<u64>) -> convoke::backend::transport::DelayedPage { <convoke::backend::transport::DelayedPage>::new(commands, next) }
};
const _: () = {
    fn fields(this: convoke::backend::transport::Envelope) { let convoke::backend::transport::Envelope { correlation: _, causation: _, expiry: _, idempotency_key: _, source: _, traceparent: _, tracestate: _, unsampled: _, headers: _, .. } = &this; let _: &Option<Box<str>> = &this.tracestate; }
    fn check_format(text: &str) -> Result<(), convoke::backend::format::NewerFormat> { <convoke::backend::transport::Envelope>::check_format(text) }
};
const _: () = {
    fn fields(this: convoke::backend::transport::EventRange) { let convoke::backend::transport::EventRange { epoch: _, first: _, last: _, .. } = &this; let _: &u64 = &this.epoch; let _: &u64 = &this.first; let _: &u64 = &this.last; }
    fn new(epoch: u64, first: u64, last: u64) -> convoke::backend::transport::EventRange { <convoke::backend::transport::EventRange>::new(epoch, first, last) }
};
const _: () = {
    fn new(in_flight_max: usize) -> convoke::backend::transport::InFlightWindow { <convoke::backend::transport::InFlightWindow>::new(in_flight_max) }
    async fn enter(this: &convoke::backend::transport::InFlightWindow) -> convoke::backend::transport::InFlightPlace { <convoke::backend::transport::InFlightWindow>::enter(this).await }
    fn try_enter(this: &convoke::backend::transport::InFlightWindow) -> Option<convoke::backend::transport::InFlightPlace> { <convoke::backend::transport::InFlightWindow>::try_enter(this) }
    fn extra(this: &convoke::backend::transport::InFlightWindow) -> usize { <convoke::backend::transport::InFlightWindow>::extra(this) }
    async fn wider_than(this: &convoke::backend::transport::InFlightWindow, extra: usize) { <convoke::backend::transport::InFlightWindow>::wider_than(this, extra).await }
};
const _: () = {
    fn variants(this: convoke::backend::transport::ReadEvent) { use convoke::backend::transport::ReadEvent as Enum; match this { Enum::Event(_) | Enum::Unreadable { sequence: _, problem: _ } => {} _ => {} } }
};
const _: () = {
    fn fields(this: convoke::backend::transport::ResumePoint) { let convoke::backend::transport::ResumePoint { next: _, newest: _, .. } = &this; let _: &convoke::backend::transport::Position = &this.next; let _: &Option<convoke::backend::transport::StreamMark> = &this.newest; }
    fn new(next: convoke::backend::transport::Position, newest: Option<convoke::backend::transport::StreamMark>) -> convoke::backend::transport::ResumePoint { <convoke::backend::transport::ResumePoint>::new(next, newest) }
};
const _: () = {
    fn variants(this: convoke::backend::transport::StreamGap) { use convoke::backend::transport::StreamGap as Enum; match this { Enum::Expired { first: _, last: _ } | Enum::Rewound { from: _ } | Enum::CheckpointBehind { from: _ } => {} _ => {} } }
};
const _: () = {
    fn fields(this: convoke::backend::transport::StreamMark) { let convoke::backend::transport::StreamMark { position: _, stored: _, .. } = &this; let _: &convoke::backend::transport::Position = &this.position; let _: &std::time::SystemTime = &this.stored; }
    fn new(position: convoke::backend::transport::Position, stored: std::time::SystemTime) -> convoke::backend::transport::StreamMark { <convoke::backend::transport::StreamMark>::new(position, stored) }
};
const _: () = {
    fn variants(this: convoke::backend::transport::StreamNotice) { use convoke::backend::transport::StreamNotice as Enum; match this { Enum::Resumed(_) | Enum::Replaced(_) | Enum::Skipped(_) | Enum::Repeats(_) | Enum::Gap(_) => {} _ => {} } }
};
const _: () = {
    fn variants(this: convoke::backend::transport::TransportErrorKind) { use convoke::backend::transport::TransportErrorKind as Enum; match this { Enum::NoHandler | Enum::Unavailable | Enum::Disconnected | Enum::TimedOut | Enum::TooLarge | Enum::Refused | Enum::NoRoom => {} _ => {} } }
};
const _: () = {
    fn call(key: &str) -> u8 { convoke::backend::transport::partition_of(key) }
};
const _: () = {
    fn value<'s, T: 'static>(this: &'s convoke::behavior::Answer) -> Option<&'s T> { <convoke::behavior::Answer>::value::<T>(this) }
};
const _: () = {
    fn message<'s, M: convoke::Message>(this: &'s convoke::behavior::Delivery) -> Option<&'s M> { <convoke::behavior::Delivery>::message::<M>(this) }
};
const _: () = {
    async fn run_if_leader<M: convoke::cluster::StateMachine, T>(this: &convoke::cluster::Cluster<M>, body: impl std::ops::AsyncFnOnce(convoke::Fence) -> T) -> Result<T, convoke::NotLeader> { <convoke::cluster::Cluster<M>>::run_if_leader::<T>(this, body).await }
    async fn serve_upgraded<M: convoke::cluster::StateMachine>(this: &convoke::cluster::Cluster<M>, wire: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static, peer: std::net::SocketAddr) { <convoke::cluster::Cluster<M>>::serve_upgraded(this, wire, peer).await }
    fn read<M: convoke::cluster::StateMachine, T>(this: &convoke::cluster::Cluster<M>, read: impl FnOnce(&M) -> T) -> T { <convoke::cluster::Cluster<M>>::read::<T>(this, read) }
};
const _: () = {
    fn fields(this: convoke::cluster::Config) { let convoke::cluster::Config { cluster: _, node: _, node_id: _, listen: _, advertise: _, http: _, founders: _, join: _, auto_join: _, secret: _, tls: _, upgraded: _, timing: _, path: _, recover_from: _, recover_in_place: _, durability: _, consistency: _, lease: _, forward: _, forward_timeout: _, command_bytes_max: _, proposals_max: _, snapshot_every: _, log_bytes_max: _, leave_timeout: _, .. } = &this; let _: &bool = &this.recover_in_place; }
    fn from_sources(file: Option<&std::path::Path>, variables: impl IntoIterator<Item = (String, String)>) -> Result<convoke::cluster::Config, convoke::cluster::Error> { <convoke::cluster::Config>::from_sources(file, variables) }
    fn join_token(this: convoke::cluster::Config, token: impl AsRef<[u8]>) -> convoke::cluster::Config { <convoke::cluster::Config>::join_token(this, token) }
    fn recover_in_place(this: convoke::cluster::Config, recover: bool) -> convoke::cluster::Config { <convoke::cluster::Config>::recover_in_place(this, recover) }
};
const _: () = {
    fn holding(held: impl std::any::Any + Send + Sync) -> convoke::cluster::Tenure { <convoke::cluster::Tenure>::holding(held) }
};
const _: () = {
    fn compare_and_swap(this: &convoke::cluster::kv::Kv, key: impl AsRef<[u8]>, expected: impl Into<convoke::cluster::kv::Expected>, value: impl Into<bytes::Bytes>) -> convoke::cluster::kv::CompareAndSwap { <convoke::cluster::kv::Kv>::compare_and_swap(this, key, expected, value) }
};
const _: () = {
    async fn fenced_write<S: convoke::cluster::locks::FencedStore>(this: &convoke::cluster::locks::Guard, store: &S, write: S::Write) -> Result<S::Written, S::Error> { <convoke::cluster::locks::Guard>::fenced_write::<S>(this, store, write).await }
};
const _: () = {
    fn encode<T>(this: convoke::codec::Codec, value: &T) -> Result<bytes::Bytes, convoke::codec::CodecError> where T: serde::Serialize + ?Sized { <convoke::codec::Codec>::encode::<T>(this, value) }
    fn decode<'de, T>(this: convoke::codec::Codec, payload: &'de [u8], limits: &convoke::codec::Limits) -> Result<T, convoke::codec::CodecError> where T: serde::Deserialize<'de> { <convoke::codec::Codec>::decode::<T>(this, payload, limits) }
};
const _: () = {
    fn call(name: &str, msgpack: &[u8]) -> u128 { convoke::codec::fingerprint(name, msgpack) }
};
const _: () = {
    fn new<T: serde::de::DeserializeOwned>(variables: &convoke::config_file::Variables) -> convoke::config_file::Reader<T> { <convoke::config_file::Reader<T>>::new(variables) }
    fn file<T: serde::de::DeserializeOwned>(this: convoke::config_file::Reader<T>, path: Option<impl AsRef<std::path::Path>>) -> convoke::config_file::Reader<T> { <convoke::config_file::Reader<T>>::file(this, path) }
    fn toml<T: serde::de::DeserializeOwned>(this: convoke::config_file::Reader<T>, text: &str) -> convoke::config_file::Reader<T> { <convoke::config_file::Reader<T>>::toml(this, text) }
    fn prefix<T: serde::de::DeserializeOwned>(this: convoke::config_file::Reader<T>, prefix: &str) -> convoke::config_file::Reader<T> { <convoke::config_file::Reader<T>>::prefix(this, prefix) }
    fn variable<T: serde::de::DeserializeOwned>(this: convoke::config_file::Reader<T>, name: &str, key: &str) -> convoke::config_file::Reader<T> { <convoke::config_file::Reader<T>>::variable(this, name, key) }
    fn alias<T: serde::de::DeserializeOwned>(this: convoke::config_file::Reader<T>, alias: &str, key: &str) -> convoke::config_file::Reader<T> { <convoke::config_file::Reader<T>>::alias(this, alias, key) }
    fn set<T: serde::de::DeserializeOwned>(this: convoke::config_file::Reader<T>, key: &str, value: Option<impl std::fmt::Display>) -> convoke::config_file::Reader<T> { <convoke::config_file::Reader<T>>::set(this, key, value) }
    fn fallback<T: serde::de::DeserializeOwned>(this: convoke::config_file::Reader<T>, key: &str, value: Option<impl std::fmt::Display>) -> convoke::config_file::Reader<T> { <convoke::config_file::Reader<T>>::fallback(this, key, value) }
    fn split<T: serde::de::DeserializeOwned, U>(this: &mut convoke::config_file::Reader<T>, keys: &[&str]) -> convoke::config_file::Reader<U> { <convoke::config_file::Reader<T>>::split::<U>(this, keys) }
    fn read<T: serde::de::DeserializeOwned>(this: &convoke::config_file::Reader<T>) -> Result<T, String> { <convoke::config_file::Reader<T>>::read(this) }
    fn get<T: serde::de::DeserializeOwned>(this: &convoke::config_file::Reader<T>, key: &str) -> Option<String> { <convoke::config_file::Reader<T>>::get(this, key) }
    fn contains<T: serde::de::DeserializeOwned>(this: &convoke::config_file::Reader<T>, key: &str) -> bool { <convoke::config_file::Reader<T>>::contains(this, key) }
    fn unused<T: serde::de::DeserializeOwned>(this: &convoke::config_file::Reader<T>) -> Vec<String> { <convoke::config_file::Reader<T>>::unused(this) }
};
const _: () = {
    fn expose<'s>(this: &'s convoke::config_file::SecretText) -> &'s str { <convoke::config_file::SecretText>::expose(this) }
};
const _: () = {
    fn parse<P: clap::Parser>(this: &convoke::config_file::Variables, arguments: impl IntoIterator<Item = impl Into<std::ffi::OsString>>) -> Result<P, clap::Error> { <convoke::config_file::Variables>::parse::<P>(this, arguments) }
    fn command(this: &convoke::config_file::Variables, command: clap::Command) -> Result<clap::Command, clap::Error> { <convoke::config_file::Variables>::command(this, command) }
    fn new(variables: impl IntoIterator<Item = (impl Into<std::ffi::OsString>, impl Into<std::ffi::OsString>)>) -> convoke::config_file::Variables { <convoke::config_file::Variables>::new(variables) }
    fn only(this: &convoke::config_file::Variables, is_wanted: impl Fn(&str) -> bool) -> convoke::config_file::Variables { <convoke::config_file::Variables>::only(this, is_wanted) }
    fn get(this: &convoke::config_file::Variables, name: &str) -> Result<Option<String>, String> { <convoke::config_file::Variables>::get(this, name) }
    fn path(this: &convoke::config_file::Variables, name: &str) -> Option<std::path::PathBuf> { <convoke::config_file::Variables>::path(this, name) }
};
const _: () = {
    fn call(namespace: &str) -> Result<(), String> { convoke::config_file::check_namespace(namespace) }
};
const _: () = {
    fn call(path: impl AsRef<std::path::Path>) -> Result<String, String> { convoke::config_file::read_text(path) }
};
const _: () = {
    fn call(text: &str, line: usize, mark: char) -> String { convoke::config_file::unread(text, line, mark) }
};
const _: () = {
    fn is_unreadable(this: &convoke::dead_letter::DeadLetter) -> bool { <convoke::dead_letter::DeadLetter>::is_unreadable(this) }
    fn moved_to(this: &convoke::dead_letter::DeadLetter, node: &str) -> Option<convoke::dead_letter::DeadLetter> { <convoke::dead_letter::DeadLetter>::moved_to(this, node) }
};
const _: () = {
    fn variants(this: convoke::dead_letter::ReplayOutcome) { use convoke::dead_letter::ReplayOutcome as Enum; match this { Enum::Sent | Enum::Waiting | Enum::NotFound => {} _ => {} } }
};
const _: () = {
    fn fields(this: convoke::description::Described) { let convoke::description::Described { kind: _, name: _, handler: _, runs: _, schedule: _, projection: _, reads: _, fresh: _, idempotent: _, message: _, reply: _, error: _, at: _, .. } = &this; let _: &Option<String> = &this.projection; let _: &Option<String> = &this.reads; let _: &bool = &this.fresh; }
};
const _: () = {
    fn fields(this: convoke::description::Description) { let convoke::description::Description { format: _, service: _, namespace: _, handlers: _, singletons: _, keeps: _, contracts: _, .. } = &this; let _: &Vec<String> = &this.keeps; }
};
const _: () = {
    fn fields(this: convoke::health::Dependency) { let convoke::health::Dependency { name: _, needed: _, problem: _, failed: _, past: _, .. } = &this; let _: &bool = &this.past; }
};
const _: () = {
    fn fields(this: convoke::health::Finding) { let convoke::health::Finding { severity: _, about: _, found: _, expected: _, remedy: _, name: _, accepted: _, .. } = &this; let _: &Option<&'static str> = &this.name; let _: &bool = &this.accepted; }
    fn named(this: convoke::health::Finding, name: &'static str) -> convoke::health::Finding { <convoke::health::Finding>::named(this, name) }
    fn accept(findings: &mut [convoke::health::Finding], names: &[String]) { <convoke::health::Finding>::accept(findings, names) }
};
const _: () = {
    fn fields<C>(this: convoke::http::Accepted<C>) { let convoke::http::Accepted { job: _, key: _, command: _, .. } = &this; let _: &convoke::request::Enqueued = &this.job; let _: &String = &this.key; let _: &C = &this.command; }
};
const _: () = {
    fn job<S, C: convoke::Command>(this: convoke::http::ApiRouter<S>, path: &str, route: convoke::http::JobRoute<C>) -> convoke::http::ApiRouter<S> where S: Clone + Send + Sync + 'static, convoke::Mediator: axum::extract::FromRef<S> { <convoke::http::ApiRouter<S>>::job::<C>(this, path, route) }
    fn get<S, M, F, R, Via>(this: convoke::http::ApiRouter<S>, path: &str, route: convoke::http::Route<M, F, R>) -> convoke::http::ApiRouter<S> where S: Clone + Send + Sync + 'static, convoke::Mediator: axum::extract::FromRef<S>, M: convoke::Message, F: convoke::http::Source<M, S, Via>, R: serde::Serialize + Send + 'static, Via: 'static { <convoke::http::ApiRouter<S>>::get::<M, F, R, Via>(this, path, route) }
    fn post<S, M, F, R, Via>(this: convoke::http::ApiRouter<S>, path: &str, route: convoke::http::Route<M, F, R>) -> convoke::http::ApiRouter<S> where S: Clone + Send + Sync + 'static, convoke::Mediator: axum::extract::FromRef<S>, M: convoke::Message, F: convoke::http::Source<M, S, Via>, R: serde::Serialize + Send + 'static, Via: 'static { <convoke::http::ApiRouter<S>>::post::<M, F, R, Via>(this, path, route) }
    fn put<S, M, F, R, Via>(this: convoke::http::ApiRouter<S>, path: &str, route: convoke::http::Route<M, F, R>) -> convoke::http::ApiRouter<S> where S: Clone + Send + Sync + 'static, convoke::Mediator: axum::extract::FromRef<S>, M: convoke::Message, F: convoke::http::Source<M, S, Via>, R: serde::Serialize + Send + 'static, Via: 'static { <convoke::http::ApiRouter<S>>::put::<M, F, R, Via>(this, path, route) }
    fn patch<S, M, F, R, Via>(this: convoke::http::ApiRouter<S>, path: &str, route: convoke::http::Route<M, F, R>) -> convoke::http::ApiRouter<S> where S: Clone + Send + Sync + 'static, convoke::Mediator: axum::extract::FromRef<S>, M: convoke::Message, F: convoke::http::Source<M, S, Via>, R: serde::Serialize + Send + 'static, Via: 'static { <convoke::http::ApiRouter<S>>::patch::<M, F, R, Via>(this, path, route) }
    fn delete<S, M, F, R, Via>(this: convoke::http::ApiRouter<S>, path: &str, route: convoke::http::Route<M, F, R>) -> convoke::http::ApiRouter<S> where S: Clone + Send + Sync + 'static, convoke::Mediator: axum::extract::FromRef<S>, M: convoke::Message, F: convoke::http::Source<M, S, Via>, R: serde::Serialize + Send + 'static, Via: 'static { <convoke::http::ApiRouter<S>>::delete::<M, F, R, Via>(this, path, route) }
    fn message_header<S>(this: convoke::http::ApiRouter<S>, header: convoke::http::MessageHeader) -> convoke::http::ApiRouter<S> where S: Clone + Send + Sync + 'static { <convoke::http::ApiRouter<S>>::message_header(this, header) }
};
const _: () = {
    fn fields<T>(this: convoke::http::Content<T>) { let convoke::http::Content(_) = &this; }
};
const _: () = {
    fn caller<C: convoke::Command>(this: convoke::http::JobRoute<C>, name: impl Fn(&axum::extract::Request) -> String + Send + Sync + 'static) -> convoke::http::JobRoute<C> { <convoke::http::JobRoute<C>>::caller(this, name) }
};
const _: () = {
    fn fields<T>(this: convoke::http::JsonBody<T>) { let convoke::http::JsonBody(_) = &this; }
};
const _: () = {
    fn optional(this: convoke::http::MessageHeader) -> convoke::http::MessageHeader { <convoke::http::MessageHeader>::optional(this) }
};
const _: () = {
    fn refusal(error: &(impl convoke::Problem + ?Sized)) -> convoke::http::ProblemDetails { <convoke::http::ProblemDetails>::refusal(error) }
};
const _: () = {
    fn fields<T>(this: convoke::http::QueryParams<T>) { let convoke::http::QueryParams(_) = &this; }
};
const _: () = {
    fn trusted_proxies(this: convoke::http::RateLimit, proxies: impl IntoIterator<Item = impl AsRef<str>>) -> Result<convoke::http::RateLimit, convoke::http::GuardError> { <convoke::http::RateLimit>::trusted_proxies(this, proxies) }
};
const _: () = {
    fn fields(this: convoke::http::RequestMediator) { let convoke::http::RequestMediator(_) = &this; }
};
const _: () = {
    fn job_location<C: convoke::Command, F>(this: convoke::http::Route<C, F, convoke::http::Accepted<C>>, path: impl Into<String>) -> convoke::http::Route<C, F, convoke::http::Accepted<C>> { <convoke::http::Route<C, F, convoke::http::Accepted<C>>>::job_location(this, path) }
    fn caller<M: convoke::Message, F, R: serde::Serialize + 'static>(this: convoke::http::Route<M, F, R>, name: impl Fn(&axum::extract::Request) -> String + Send + Sync + 'static) -> convoke::http::Route<M, F, R> { <convoke::http::Route<M, F, R>>::caller(this, name) }
    fn location<M: convoke::Message, F, R: serde::Serialize + 'static>(this: convoke::http::Route<M, F, R>, location: impl Fn(&R) -> String + Send + Sync + 'static) -> convoke::http::Route<M, F, R> { <convoke::http::Route<M, F, R>>::location(this, location) }
};
const _: () = {
    async fn run_until(this: convoke::http::ServedNode, shutdown: impl Future<Output = ()>) -> Result<convoke::http::StopReport, convoke::Error> { <convoke::http::ServedNode>::run_until(this, shutdown).await }
};
const _: () = {
    fn graceful<F>(this: convoke::http::Serving, shutdown: F) -> convoke::http::Serving where F: Future<Output = ()> + Send + 'static { <convoke::http::Serving>::graceful::<F>(this, shutdown) }
};
const _: () = {
    fn call<T>(tokens: impl IntoIterator<Item = T>) -> Result<convoke::http::Bearer, convoke::http::GuardError> where T: AsRef<str> { convoke::http::bearer::<T>(tokens) }
};
const _: () = {
    fn call<C>() -> convoke::http::Route<C, convoke::http::FromBody> where C: convoke::Command, C::Error: convoke::Problem { convoke::http::command::<C>() }
};
const _: () = {
    fn call<F, A>(make: F) -> convoke::http::Route<F::Message, convoke::http::FromParts<F, A>> where F: convoke::http::Make<A>, F::Message: convoke::Command, <F::Message as convoke::Message>::Error: convoke::Problem { convoke::http::command_with::<F, A>(make) }
};
const _: () = {
    fn call(headers: &axum::http::HeaderMap) -> Result<Option<String>, convoke::http::ProblemDetails> { convoke::http::content_encoding(headers) }
};
const _: () = {
    fn call() -> convoke::http::Dashboard { convoke::http::dashboard() }
};
const _: () = {
    fn call<C: convoke::Command>() -> convoke::http::Route<C, convoke::http::FromBody, convoke::http::Accepted<C>> { convoke::http::enqueue::<C>() }
};
const _: () = {
    fn call<F, A>(make: F) -> convoke::http::Route<F::Message, convoke::http::FromParts<F, A>, convoke::http::Accepted<F::Message>> where F: convoke::http::Make<A>, F::Message: convoke::Command { convoke::http::enqueue_with::<F, A>(make) }
};
const _: () = {
    fn call(items: impl futures_util::Stream<Item: serde::Serialize> + Send + 'static) -> axum::response::Response { convoke::http::event_stream(items) }
};
const _: () = {
    fn call<S>(router: axum::Router<S>) -> axum::Router<S> where S: Clone + Send + Sync + 'static { convoke::http::fallbacks::<S>(router) }
};
const _: () = {
    fn call<S>(version: impl Into<String>) -> axum::Router<S> where S: Clone + Send + Sync + 'static, convoke::Mediator: axum::extract::FromRef<S> { convoke::http::health_routes::<S>(version) }
};
const _: () = {
    fn call<C: convoke::Command>() -> convoke::http::JobRoute<C> { convoke::http::job::<C>() }
};
const _: () = {
    fn call(name: &str, from: &str) -> convoke::http::MessageHeader { convoke::http::message_header(name, from) }
};
const _: () = {
    fn call(name: &str, value: impl Fn(&axum::extract::Request) -> Option<String> + Send + Sync + 'static) -> convoke::http::MessageHeader { convoke::http::message_header_with(name, value) }
};
const _: () = {
    fn call<S>(document: &serde_json::Value) -> axum::Router<S> where S: Clone + Send + Sync + 'static { convoke::http::openapi_route::<S>(document) }
};
const _: () = {
    fn call<Q>() -> convoke::http::Route<Q, convoke::http::FromQuery> where Q: convoke::Query, Q::Error: convoke::Problem { convoke::http::query::<Q>() }
};
const _: () = {
    fn call<F, A>(make: F) -> convoke::http::Route<F::Message, convoke::http::FromParts<F, A>> where F: convoke::http::Make<A>, F::Message: convoke::Query, <F::Message as convoke::Message>::Error: convoke::Problem { convoke::http::query_with::<F, A>(make) }
};
const _: () = {
    fn call(per_second: u32, burst: u32) -> Result<convoke::http::RateLimit, convoke::http::GuardError> { convoke::http::rate_limit(per_second, burst) }
};
const _: () = {
    fn call(leadership: &convoke::Leadership, request: &axum::extract::Request) -> Option<axum::response::Response> { convoke::http::redirect_to_leader(leadership, request) }
};
const _: () = {
    fn call(listener: tokio::net::TcpListener, router: axum::Router, config: convoke::http::ServeConfig) -> convoke::http::Serving { convoke::http::serve(listener, router, config) }
};
const _: () = {
    fn call(node: convoke::Node, listener: tokio::net::TcpListener, router: axum::Router, config: convoke::http::ServeConfig) -> Result<convoke::http::ServedNode, convoke::Error> { convoke::http::serve_node(node, listener, router, config) }
};
const _: () = {
    fn call<S, F, Fut>(protocol: &'static str, serve: F) -> axum::routing::MethodRouter<S> where S: Clone + Send + Sync + 'static, F: Fn(convoke::http::Upgraded) -> Fut + Send + Sync + 'static, Fut: Future<Output = ()> + Send + 'static { convoke::http::upgrade::<S, F, Fut>(protocol, serve) }
};
const _: () = {
    fn published<E: convoke::Message>(this: &convoke::in_process::Bus) -> Vec<E> { <convoke::in_process::Bus>::published::<E>(this) }
    fn sent<C: convoke::Message>(this: &convoke::in_process::Bus) -> Vec<C> { <convoke::in_process::Bus>::sent::<C>(this) }
    fn enqueued<C: convoke::Message>(this: &convoke::in_process::Bus) -> Vec<C> { <convoke::in_process::Bus>::enqueued::<C>(this) }
};
const _: () = {
    fn call() -> convoke::Stores { convoke::in_process::stores_in_process() }
};
const _: () = {
    async fn state<C: convoke::Command>(this: &convoke::job::Job<C>) -> Result<convoke::job::JobState<Result<C::Reply, C::Error>>, convoke::job::JobError> { <convoke::job::Job<C>>::state(this).await }
    async fn steps<C: convoke::Command>(this: &convoke::job::Job<C>) -> Result<Vec<convoke::job::JobStep>, convoke::job::JobError> { <convoke::job::Job<C>>::steps(this).await }
    async fn cancel<C: convoke::Command>(this: &convoke::job::Job<C>) -> Result<(), convoke::job::JobError> { <convoke::job::Job<C>>::cancel(this).await }
};
const _: () = {
    fn kind(this: &convoke::job::JobError) -> convoke::job::JobErrorKind { <convoke::job::JobError>::kind(this) }
};
const _: () = {
    fn variants(this: convoke::job::JobErrorKind) { use convoke::job::JobErrorKind as Enum; match this { Enum::InvalidKey | Enum::Unknown | Enum::Finished | Enum::Unavailable | Enum::Unsupported | Enum::Undecodable | Enum::InvalidTenant => {} _ => {} } }
};
const _: () = {
    fn variants<R>(this: convoke::job::JobState<R>) { use convoke::job::JobState as Enum; match this { Enum::Unknown | Enum::Running | Enum::Waiting { event: _, key: _, until: _, waits: _, is_cancelled: _, .. } | Enum::Retrying | Enum::GaveUp { error: _, is_cancelled: _, .. } | Enum::Done(_) => {} _ => {} } }
};
const _: () = {
    fn fields(this: convoke::job::JobStep) { let convoke::job::JobStep { name: _, finished: _, .. } = &this; let _: &String = &this.name; let _: &Option<std::time::SystemTime> = &this.finished; }
};
const _: () = {
    fn fields(this: convoke::job::JobWait) { let convoke::job::JobWait { event: _, key: _, until: _, .. } = &this; let _: &String = &this.event; let _: &String = &this.key; let _: &std::time::SystemTime = &this.until; }
};
const _: () = {
    async fn state(this: &convoke::job::UntypedJob) -> Result<convoke::job::JobState<convoke::backend::store::StoredOutcome>, convoke::job::JobError> { <convoke::job::UntypedJob>::state(this).await }
    async fn steps(this: &convoke::job::UntypedJob) -> Result<Vec<convoke::job::JobStep>, convoke::job::JobError> { <convoke::job::UntypedJob>::steps(this).await }
    async fn cancel(this: &convoke::job::UntypedJob) -> Result<(), convoke::job::JobError> { <convoke::job::UntypedJob>::cancel(this).await }
};
const _: () = {
    fn fields(this: convoke::nats::Config) { let convoke::nats::Config { urls: _, auth: _, tls: _, domain: _, ping_interval: _, reconnect_delay_max: _, inbox_prefix: _, profile: _, replicas: _, fsync_confirmed: _, accept: _, storage_max: _, events: _, jobs: _, dead: _, publish_window: _, inactive_threshold: _, ack_wait: _, deliveries_max: _, shared_in_flight_max: _, .. } = &this; let _: &Option<String> = &this.domain; let _: &Vec<String> = &this.accept; let _: &Option<u64> = &this.storage_max; }
    fn domain(this: convoke::nats::Config, domain: impl Into<String>) -> convoke::nats::Config { <convoke::nats::Config>::domain(this, domain) }
    fn accept(this: convoke::nats::Config, name: impl Into<String>) -> convoke::nats::Config { <convoke::nats::Config>::accept(this, name) }
    fn storage_max(this: convoke::nats::Config, bytes: u64) -> convoke::nats::Config { <convoke::nats::Config>::storage_max(this, bytes) }
    fn events(this: convoke::nats::Config, change: impl FnOnce(&mut convoke::nats::EventConfig)) -> convoke::nats::Config { <convoke::nats::Config>::events(this, change) }
    fn jobs(this: convoke::nats::Config, change: impl FnOnce(&mut convoke::nats::JobConfig)) -> convoke::nats::Config { <convoke::nats::Config>::jobs(this, change) }
    fn dead(this: convoke::nats::Config, change: impl FnOnce(&mut convoke::nats::DeadLetterConfig)) -> convoke::nats::Config { <convoke::nats::Config>::dead(this, change) }
};
const _: () = {
    async fn list(this: &convoke::nats::ConsumerGroups) -> Result<Vec<convoke::nats::GroupStatus>, convoke::nats::Error> { <convoke::nats::ConsumerGroups>::list(this).await }
    async fn rewind(this: &convoke::nats::ConsumerGroups, service: &str, group: &str, time: std::time::SystemTime) -> Result<convoke::nats::RewoundGroup, convoke::nats::Error> { <convoke::nats::ConsumerGroups>::rewind(this, service, group, time).await }
};
const _: () = {
    fn fields(this: convoke::nats::GoneNode) { let convoke::nats::GoneNode { service: _, node: _, consumers: _, replays: _, parked: _, .. } = &this; let _: &String = &this.service; let _: &String = &this.node; let _: &Vec<String> = &this.consumers; let _: &u64 = &this.replays; let _: &u64 = &this.parked; }
};
const _: () = {
    fn fields(this: convoke::nats::GroupStatus) { let convoke::nats::GroupStatus { service: _, group: _, nodes: _, events: _, waiting: _, settled_until: _, .. } = &this; let _: &String = &this.service; let _: &String = &this.group; let _: &Vec<String> = &this.nodes; let _: &Vec<String> = &this.events; let _: &u64 = &this.waiting; let _: &Option<std::time::SystemTime> = &this.settled_until; }
};
const _: () = {
    async fn check_format(this: &convoke::nats::NamespaceClient) -> Result<(), convoke::nats::Error> { <convoke::nats::NamespaceClient>::check_format(this).await }
    fn groups(this: &convoke::nats::NamespaceClient) -> convoke::nats::ConsumerGroups { <convoke::nats::NamespaceClient>::groups(this) }
    async fn subscribe<N: AsRef<str>>(this: &convoke::nats::NamespaceClient, names: &[N]) -> Result<convoke::nats::EventSubscription, convoke::nats::Error> { <convoke::nats::NamespaceClient>::subscribe::<N>(this, names).await }
    async fn ask_about_jobs(this: &convoke::nats::NamespaceClient, node: &str, request: &convoke::report::JobRequest, deadline: tokio::time::Instant) -> Result<Option<Result<convoke::report::JobReply, convoke::report::JobAdminError>>, convoke::nats::Error> { <convoke::nats::NamespaceClient>::ask_about_jobs(this, node, request, deadline).await }
    async fn backlogs(this: &convoke::nats::NamespaceClient, service: &str, deadline: tokio::time::Instant) -> Result<convoke::report::Backlogs, convoke::nats::Error> { <convoke::nats::NamespaceClient>::backlogs(this, service, deadline).await }
    async fn gone_nodes(this: &convoke::nats::NamespaceClient) -> Result<Vec<convoke::nats::GoneNode>, convoke::nats::Error> { <convoke::nats::NamespaceClient>::gone_nodes(this).await }
    async fn remove_gone_node(this: &convoke::nats::NamespaceClient, node: &convoke::nats::GoneNode) -> Result<u64, convoke::nats::Error> { <convoke::nats::NamespaceClient>::remove_gone_node(this, node).await }
};
const _: () = {
    fn in_domain(this: convoke::nats::Permissions, domain: &str) -> convoke::nats::Permissions { <convoke::nats::Permissions>::in_domain(this, domain) }
};
const _: () = {
    fn fields(this: convoke::nats::RewoundGroup) { let convoke::nats::RewoundGroup { sequence: _, dropped_before: _, .. } = &this; let _: &u64 = &this.sequence; let _: &Option<std::time::SystemTime> = &this.dropped_before; }
};
const _: () = {
    fn fields(this: convoke::nats::Tls) { let convoke::nats::Tls { ca: _, cert: _, key: _, require: _, handshake_first: _, .. } = &this; let _: &bool = &this.handshake_first; }
    fn handshake_first(this: convoke::nats::Tls) -> convoke::nats::Tls { <convoke::nats::Tls>::handshake_first(this) }
};
const _: () = {
    async fn call(config: &convoke::nats::Config, stores: &convoke::nats::StoresConfig) -> Result<Vec<convoke::health::Finding>, convoke::nats::Error> { convoke::nats::check(config, stores).await }
};
const _: () = {
    fn call(description: &convoke::description::Description, config: &convoke::nats::Config) -> Result<convoke::nats::Layout, convoke::nats::Error> { convoke::nats::layout(description, config) }
};
const _: () = {
    fn call(description: &convoke::description::Description) -> Result<convoke::nats::Permissions, convoke::nats::Error> { convoke::nats::permissions(description) }
};
const _: () = {
    fn call(namespace: &str, kind: convoke::MessageKind, name: &str) -> Result<String, convoke::nats::Error> { convoke::nats::subject(namespace, kind, name) }
};
const _: () = {
    fn new(store: std::sync::Arc<dyn convoke::backend::projection::ProjectionStore>, namespace: &str, service: &str) -> convoke::projection::ProjectionAdmin { <convoke::projection::ProjectionAdmin>::new(store, namespace, service) }
    async fn list(this: &convoke::projection::ProjectionAdmin) -> Result<Vec<convoke::projection::ProjectionStatus>, convoke::backend::store::StoreError> { <convoke::projection::ProjectionAdmin>::list(this).await }
    async fn skip(this: &convoke::projection::ProjectionAdmin, name: &str) -> Result<Option<String>, convoke::backend::store::StoreError> { <convoke::projection::ProjectionAdmin>::skip(this, name).await }
    async fn forget(this: &convoke::projection::ProjectionAdmin, name: &str) -> Result<bool, convoke::backend::store::StoreError> { <convoke::projection::ProjectionAdmin>::forget(this, name).await }
};
const _: () = {
    fn fields(this: convoke::projection::ProjectionStatus) { let convoke::projection::ProjectionStatus { name: _, events: _, epoch: _, position: _, end: _, applied: _, skipped: _, has_caught_up: _, lag_ms: _, error: _, node: _, updated_unix_ms: _, .. } = &this; let _: &String = &this.name; let _: &Vec<String> = &this.events; let _: &u64 = &this.epoch; let _: &u64 = &this.position; let _: &u64 = &this.end; let _: &u64 = &this.applied; let _: &u64 = &this.skipped; let _: &bool = &this.has_caught_up; let _: &u64 = &this.lag_ms; let _: &Option<String> = &this.error; let _: &String = &this.node; let _: &u64 = &this.updated_unix_ms; }
    const STALLED_AFTER: std::time::Duration = <convoke::projection::ProjectionStatus>::STALLED_AFTER;
};
const _: () = {
    fn fields(this: convoke::redis::Config) { let convoke::redis::Config { url: _, cluster: _, wait_replicas: _, profile: _, fsync_confirmed: _, accept: _, key_prefix: _, partitions: _, command_timeout: _, attempt_timeout: _, connect_timeout: _, watchdog_timeouts: _, poll_interval: _, abandoned_retention: _, tls_ca: _, tls_cert: _, tls_key: _, .. } = &this; let _: &u8 = &this.wait_replicas; let _: &Vec<String> = &this.accept; }
    fn wait_replicas(this: convoke::redis::Config, replicas: u8) -> convoke::redis::Config { <convoke::redis::Config>::wait_replicas(this, replicas) }
    fn accept(this: convoke::redis::Config, name: impl Into<String>) -> convoke::redis::Config { <convoke::redis::Config>::accept(this, name) }
};
const _: () = {
    async fn call(config: &convoke::redis::Config) -> Result<Vec<convoke::health::Finding>, convoke::redis::Error> { convoke::redis::check(config).await }
};
const _: () = {
    fn fields(this: convoke::report::Backlog) { let convoke::report::Backlog { messages: _, oldest: _, .. } = &this; let _: &u64 = &this.messages; let _: &std::time::Duration = &this.oldest; }
    fn since(messages: u64, stored: std::time::SystemTime) -> convoke::report::Backlog { <convoke::report::Backlog>::since(messages, stored) }
    fn slowest(this: convoke::report::Backlog, other: convoke::report::Backlog) -> convoke::report::Backlog { <convoke::report::Backlog>::slowest(this, other) }
};
const _: () = {
    fn add(this: &mut convoke::report::Backlogs, subscription: &convoke::backend::transport::Subscription, node: &str, message: &str, more: convoke::report::Backlog) { <convoke::report::Backlogs>::add(this, subscription, node, message, more) }
    fn of(this: &convoke::report::Backlogs, handler: &convoke::report::HandlerReport, node: &str) -> Option<convoke::report::Backlog> { <convoke::report::Backlogs>::of(this, handler, node) }
};
const _: () = {
    async fn waiting(this: &convoke::report::JobAdmin, command: Option<&str>, after: u64, limit: usize) -> Result<convoke::report::WorkflowPage, convoke::report::JobAdminError> { <convoke::report::JobAdmin>::waiting(this, command, after, limit).await }
    const PAGE_MAX: usize = <convoke::report::JobAdmin>::PAGE_MAX;
    async fn report(this: &convoke::report::JobAdmin, command: &str, key: &str) -> Result<convoke::report::JobReport, convoke::report::JobAdminError> { <convoke::report::JobAdmin>::report(this, command, key).await }
    async fn cancel(this: &convoke::report::JobAdmin, command: &str, key: &str) -> Result<(), convoke::report::JobAdminError> { <convoke::report::JobAdmin>::cancel(this, command, key).await }
    async fn run_schedule(this: &convoke::report::JobAdmin, handler: &str, id: uuid::Uuid) -> Result<&'static str, convoke::report::JobAdminError> { <convoke::report::JobAdmin>::run_schedule(this, handler, id).await }
};
const _: () = {
    fn kind(this: &convoke::report::JobAdminError) -> convoke::report::JobAdminErrorKind { <convoke::report::JobAdminError>::kind(this) }
};
const _: () = {
    fn variants(this: convoke::report::JobAdminErrorKind) { use convoke::report::JobAdminErrorKind as Enum; match this { Enum::NoHandler | Enum::UnknownJob | Enum::Finished | Enum::Invalid | Enum::Undecodable | Enum::Unavailable => {} _ => {} } }
};
const _: () = {
    fn variants(this: convoke::report::JobPhase) { use convoke::report::JobPhase as Enum; match this { Enum::Running | Enum::Waiting | Enum::Retrying | Enum::DeadLettered | Enum::Done | Enum::Rejected => {} _ => {} } }
};
const _: () = {
    fn variants(this: convoke::report::JobReply) { use convoke::report::JobReply as Enum; match this { Enum::Page(_) | Enum::Job(_) | Enum::Cancelled | Enum::Stored { command: _ } => {} _ => {} } }
};
const _: () = {
    fn fields(this: convoke::report::JobReport) { let convoke::report::JobReport { command: _, key: _, state: _, cancelled: _, events: _, event_key: _, until_unix_ms: _, steps_finished: _, steps: _, result: _, .. } = &this; let _: &String = &this.command; let _: &String = &this.key; let _: &convoke::report::JobPhase = &this.state; let _: &bool = &this.cancelled; let _: &Vec<String> = &this.events; let _: &Option<String> = &this.event_key; let _: &Option<u64> = &this.until_unix_ms; let _: &usize = &this.steps_finished; let _: &Vec<String> = &this.steps; let _: &Option<serde_json::Value> = &this.result; }
    fn without_keys(this: convoke::report::JobReport) -> convoke::report::JobReport { <convoke::report::JobReport>::without_keys(this) }
};
const _: () = {
    fn variants(this: convoke::report::JobRequest) { use convoke::report::JobRequest as Enum; match this { Enum::List { command: _, after: _, limit: _ } | Enum::Show { command: _, key: _ } | Enum::Cancel { command: _, key: _ } | Enum::Enqueue(_) | Enum::RunSchedule { handler: _, id: _ } => {} _ => {} } }
};
const _: () = {
    fn fields(this: convoke::report::NewJob) { let convoke::report::NewJob { id: _, command: _, json: _, key: _, headers: _, delay: _, .. } = &this; let _: &uuid::Uuid = &this.id; let _: &String = &this.command; let _: &String = &this.json; let _: &Option<String> = &this.key; let _: &Vec<(String, String)> = &this.headers; let _: &Option<std::time::Duration> = &this.delay; }
    fn new(id: uuid::Uuid, command: impl Into<String>, json: impl Into<String>) -> convoke::report::NewJob { <convoke::report::NewJob>::new(id, command, json) }
};
const _: () = {
    async fn perform_job_request(this: &convoke::report::NodeInspector, request: bytes::Bytes) -> Option<bytes::Bytes> { <convoke::report::NodeInspector>::perform_job_request(this, request).await }
};
const _: () = {
    fn kind<'s>(this: &'s convoke::report::NodeProblem) -> convoke::report::ProblemKind<'s> { <convoke::report::NodeProblem>::kind(this) }
};
const _: () = {
    fn variants<'a>(this: convoke::report::ProblemKind<'a>) { use convoke::report::ProblemKind as Enum; match this { Enum::Handler(_) | Enum::Projection(_) | Enum::StreamGap | Enum::Dependency(_) => {} _ => {} } }
};
const _: () = {
    fn fields(this: convoke::report::WorkflowPage) { let convoke::report::WorkflowPage { workflows: _, next: _, .. } = &this; let _: &Vec<convoke::report::JobReport> = &this.workflows; let _: &Option<u64> = &this.next; }
};
const _: () = {
    fn on<'a, T, E: convoke::Event>(this: convoke::request::WaitAny<'a, T>, map: impl FnOnce(E) -> T + Send + 'a) -> convoke::request::WaitAny<'a, T> { <convoke::request::WaitAny<'a, T>>::on::<E>(this, map) }
    fn named<'a, T>(this: convoke::request::WaitAny<'a, T>, name: impl std::fmt::Display) -> convoke::request::WaitAny<'a, T> { <convoke::request::WaitAny<'a, T>>::named(this, name) }
};
const _: () = {
    fn call(app: convoke::App) -> convoke::Program { convoke::run(app) }
};
const _: () = {
    fn call() -> impl Future<Output = ()> + Send { convoke::signal() }
};
const _: () = {
    async fn execute<'q>(this: &mut convoke::sql::AnyTx, query: impl sqlx::Execute<'q, convoke::sql::sqlx::Any>) -> Result<u64, sqlx::Error> { <convoke::sql::AnyTx>::execute(this, query).await }
    async fn fetch_all<'q, R: for<'r> sqlx::FromRow<'r, convoke::sql::sqlx::any::AnyRow>>(this: &mut convoke::sql::AnyTx, query: impl sqlx::Execute<'q, convoke::sql::sqlx::Any>) -> Result<Vec<R>, sqlx::Error> { <convoke::sql::AnyTx>::fetch_all::<R>(this, query).await }
    async fn fetch_optional<'q, R: for<'r> sqlx::FromRow<'r, convoke::sql::sqlx::any::AnyRow>>(this: &mut convoke::sql::AnyTx, query: impl sqlx::Execute<'q, convoke::sql::sqlx::Any>) -> Result<Option<R>, sqlx::Error> { <convoke::sql::AnyTx>::fetch_optional::<R>(this, query).await }
    async fn fetch_one<'q, R: for<'r> sqlx::FromRow<'r, convoke::sql::sqlx::any::AnyRow>>(this: &mut convoke::sql::AnyTx, query: impl sqlx::Execute<'q, convoke::sql::sqlx::Any>) -> Result<R, sqlx::Error> { <convoke::sql::AnyTx>::fetch_one::<R>(this, query).await }
    async fn rollback(this: convoke::sql::AnyTx) -> Result<(), convoke::backend::store::StoreError> { <convoke::sql::AnyTx>::rollback(this).await }
};
const _: () = {
    fn fields(this: convoke::sql::Config) { let convoke::sql::Config { connections_max: _, profile: _, accept: _, share_commits: _, .. } = &this; let _: &u32 = &this.connections_max; let _: &convoke::Profile = &this.profile; let _: &Vec<String> = &this.accept; let _: &bool = &this.share_commits; }
    fn connections_max(this: convoke::sql::Config, connections: u32) -> convoke::sql::Config { <convoke::sql::Config>::connections_max(this, connections) }
    fn profile(this: convoke::sql::Config, profile: convoke::Profile) -> convoke::sql::Config { <convoke::sql::Config>::profile(this, profile) }
    fn share_commits(this: convoke::sql::Config, share: bool) -> convoke::sql::Config { <convoke::sql::Config>::share_commits(this, share) }
    fn accept(this: convoke::sql::Config, name: impl Into<String>) -> convoke::sql::Config { <convoke::sql::Config>::accept(this, name) }
};
const _: () = {
    const POOL_SIZE: u32 = <convoke::sql::Database>::POOL_SIZE;
    async fn connect(url: &str) -> Result<convoke::sql::Database, convoke::sql::Error> { <convoke::sql::Database>::connect(url).await }
    async fn connect_with(url: &str, pool_size: u32, config: convoke::sql::Config) -> Result<convoke::sql::Database, convoke::sql::Error> { <convoke::sql::Database>::connect_with(url, pool_size, config).await }
    async fn migrate(this: &convoke::sql::Database, service: &str, migrations: &[convoke::sql::Migration]) -> Result<(), convoke::sql::Error> { <convoke::sql::Database>::migrate(this, service, migrations).await }
    fn add_to(this: &convoke::sql::Database, app: convoke::App) -> convoke::App { <convoke::sql::Database>::add_to(this, app) }
    async fn execute<'q>(this: &convoke::sql::Database, query: impl sqlx::Execute<'q, convoke::sql::sqlx::Any>) -> Result<u64, sqlx::Error> { <convoke::sql::Database>::execute(this, query).await }
    async fn fetch_all<'q, R: for<'r> sqlx::FromRow<'r, convoke::sql::sqlx::any::AnyRow>>(this: &convoke::sql::Database, query: impl sqlx::Execute<'q, convoke::sql::sqlx::Any>) -> Result<Vec<R>, sqlx::Error> { <convoke::sql::Database>::fetch_all::<R>(this, query).await }
    async fn fetch_optional<'q, R: for<'r> sqlx::FromRow<'r, convoke::sql::sqlx::any::AnyRow>>(this: &convoke::sql::Database, query: impl sqlx::Execute<'q, convoke::sql::sqlx::Any>) -> Result<Option<R>, sqlx::Error> { <convoke::sql::Database>::fetch_optional::<R>(this, query).await }
    async fn fetch_one<'q, R: for<'r> sqlx::FromRow<'r, convoke::sql::sqlx::any::AnyRow>>(this: &convoke::sql::Database, query: impl sqlx::Execute<'q, convoke::sql::sqlx::Any>) -> Result<R, sqlx::Error> { <convoke::sql::Database>::fetch_one::<R>(this, query).await }
    async fn begin(this: &convoke::sql::Database, cx: &convoke::Context) -> Result<convoke::sql::AnyTx, convoke::backend::store::StoreError> { <convoke::sql::Database>::begin(this, cx).await }
};
const _: () = {
    const fn new(name: &'static str, sql: &'static str) -> convoke::sql::Migration { <convoke::sql::Migration>::new(name, sql) }
};
const _: () = {
    async fn check_with<D: convoke::sql::SqlDatabase>(pool: &sqlx::Pool<D>, config: &convoke::sql::Config) -> Result<Vec<convoke::health::Finding>, convoke::sql::Error> { <convoke::sql::Stores<D>>::check_with(pool, config).await }
    async fn connect_with<D: convoke::sql::SqlDatabase>(pool: &sqlx::Pool<D>, config: convoke::sql::Config) -> Result<convoke::sql::Stores<D>, convoke::sql::Error> { <convoke::sql::Stores<D>>::connect_with(pool, config).await }
};
const _: () = {
    async fn rollback<D: convoke::sql::SqlDatabase>(this: convoke::sql::Tx<D>) -> Result<(), convoke::backend::store::StoreError> { <convoke::sql::Tx<D>>::rollback(this).await }
};
const _: () = {
    fn call(url: &str) -> Result<(), convoke::sql::Error> { convoke::sql::check_single_host(url) }
};
const _: () = {
    fn variants(this: convoke::telemetry::Error) { use convoke::telemetry::Error as Enum; match this { Enum::LogFilter { filter: _, source: _ } | Enum::LoggerTaken(_) | Enum::Variable { name: _, problem: _, .. } | Enum::Exporter(_) | Enum::Metrics(_) | Enum::LogLevel { level: _ } => {} _ => {} } }
};
const _: () = {
    fn metrics_route<S: Clone + Send + Sync + 'static>(this: &convoke::telemetry::Telemetry) -> axum::Router<S> { <convoke::telemetry::Telemetry>::metrics_route::<S>(this) }
};
const _: () = {
    fn call(service: impl Into<String>) -> Result<convoke::telemetry::Telemetry, convoke::telemetry::Error> { convoke::telemetry::start(service) }
};
const _: () = {
    fn lacks_state<T: 'static>(this: &convoke::wiring::BuildError) -> bool { <convoke::wiring::BuildError>::lacks_state::<T>(this) }
};
const _: () = {
    const fn of<M: convoke::Message>() -> convoke::wiring::ExpectedMessage { <convoke::wiring::ExpectedMessage>::of::<M>() }
};
const _: () = {
    const NONE: convoke::wiring::HandlerLimits = <convoke::wiring::HandlerLimits>::NONE;
    const fn rate(this: convoke::wiring::HandlerLimits, runs: u32, period: std::time::Duration) -> convoke::wiring::HandlerLimits { <convoke::wiring::HandlerLimits>::rate(this, runs, period) }
    const fn exclusive(this: convoke::wiring::HandlerLimits, name: &'static str) -> convoke::wiring::HandlerLimits { <convoke::wiring::HandlerLimits>::exclusive(this, name) }
};
const _: () = {
    const NONE: convoke::wiring::ReadOptions = <convoke::wiring::ReadOptions>::NONE;
    const fn projection(this: convoke::wiring::ReadOptions, name: &'static str) -> convoke::wiring::ReadOptions { <convoke::wiring::ReadOptions>::projection(this, name) }
    const fn reads(this: convoke::wiring::ReadOptions, projection: &'static str) -> convoke::wiring::ReadOptions { <convoke::wiring::ReadOptions>::reads(this, projection) }
    const fn fresh(this: convoke::wiring::ReadOptions) -> convoke::wiring::ReadOptions { <convoke::wiring::ReadOptions>::fresh(this) }
};
const _: () = {
    fn add<M: convoke::Message, S: 'static, H: convoke::Handler<M, S>>(this: &mut convoke::wiring::Registry, handler: std::sync::Arc<H>, spec: convoke::wiring::HandlerSpec) { <convoke::wiring::Registry>::add::<M, S, H>(this, handler, spec) }
    fn add_with_limits<M: convoke::Message, S: 'static, H: convoke::Handler<M, S>>(this: &mut convoke::wiring::Registry, handler: std::sync::Arc<H>, spec: convoke::wiring::HandlerSpec, limits: convoke::wiring::HandlerLimits) { <convoke::wiring::Registry>::add_with_limits::<M, S, H>(this, handler, spec, limits) }
    fn set_read_options(this: &mut convoke::wiring::Registry, options: convoke::wiring::ReadOptions) { <convoke::wiring::Registry>::set_read_options(this, options) }
};
const _: () = {
    fn get<'a, T: convoke::Provide>(this: &mut convoke::wiring::Wiring<'a>, need: convoke::wiring::Need) -> Option<T> { <convoke::wiring::Wiring<'a>>::get::<T>(this, need) }
};
const _: () = {
    fn new_or_skip(test: &str) -> Option<convoke_conformance::Disk> { <convoke_conformance::Disk>::new_or_skip(test) }
    fn of_size_or_skip(test: &str, size: &str) -> Option<convoke_conformance::Disk> { <convoke_conformance::Disk>::of_size_or_skip(test, size) }
    fn path(this: &convoke_conformance::Disk) -> std::path::PathBuf { <convoke_conformance::Disk>::path(this) }
    fn fail(this: &convoke_conformance::Disk) { <convoke_conformance::Disk>::fail(this) }
    fn cut(this: &convoke_conformance::Disk) { <convoke_conformance::Disk>::cut(this) }
    fn come_back(this: &convoke_conformance::Disk) { <convoke_conformance::Disk>::come_back(this) }
};
const _: () = {
    async fn start() -> Result<convoke_conformance::NatsCluster, convoke_testing::servers::Error> { <convoke_conformance::NatsCluster>::start().await }
    async fn start_with(builder: convoke_testing::servers::NatsBuilder) -> Result<convoke_conformance::NatsCluster, convoke_testing::servers::Error> { <convoke_conformance::NatsCluster>::start_with(builder).await }
    async fn start_or_skip(test: &str) -> Option<convoke_conformance::NatsCluster> { <convoke_conformance::NatsCluster>::start_or_skip(test).await }
    fn url(this: &convoke_conformance::NatsCluster) -> String { <convoke_conformance::NatsCluster>::url(this) }
    fn servers<'s>(this: &'s convoke_conformance::NatsCluster) -> &'s [convoke_testing::servers::NatsServer] { <convoke_conformance::NatsCluster>::servers(this) }
    fn isolate(this: &convoke_conformance::NatsCluster, server: usize) { <convoke_conformance::NatsCluster>::isolate(this, server) }
    fn heal(this: &convoke_conformance::NatsCluster) { <convoke_conformance::NatsCluster>::heal(this) }
    async fn leader_of(this: &convoke_conformance::NatsCluster, stream: &str) -> Option<usize> { <convoke_conformance::NatsCluster>::leader_of(this, stream).await }
    async fn is_whole(this: &convoke_conformance::NatsCluster) -> Result<(), String> { <convoke_conformance::NatsCluster>::is_whole(this).await }
};
const _: () = {
    async fn start_or_skip(test: &str) -> Option<convoke_conformance::RedisSentinels> { <convoke_conformance::RedisSentinels>::start_or_skip(test).await }
    fn url(this: &convoke_conformance::RedisSentinels) -> String { <convoke_conformance::RedisSentinels>::url(this) }
    fn servers<'s>(this: &'s convoke_conformance::RedisSentinels) -> &'s [convoke_testing::servers::RedisServer] { <convoke_conformance::RedisSentinels>::servers(this) }
    fn sentinels<'s>(this: &'s convoke_conformance::RedisSentinels) -> &'s [convoke_testing::servers::RedisServer] { <convoke_conformance::RedisSentinels>::sentinels(this) }
    async fn cut_replication(this: &convoke_conformance::RedisSentinels) { <convoke_conformance::RedisSentinels>::cut_replication(this).await }
};
const _: () = {
    async fn start(server: std::net::SocketAddr) -> std::io::Result<convoke_conformance::TcpProxy> { <convoke_conformance::TcpProxy>::start(server).await }
    async fn to_port(port: u16) -> std::io::Result<convoke_conformance::TcpProxy> { <convoke_conformance::TcpProxy>::to_port(port).await }
    fn address(this: &convoke_conformance::TcpProxy) -> std::net::SocketAddr { <convoke_conformance::TcpProxy>::address(this) }
    fn port(this: &convoke_conformance::TcpProxy) -> u16 { <convoke_conformance::TcpProxy>::port(this) }
    fn connections(this: &convoke_conformance::TcpProxy) -> u64 { <convoke_conformance::TcpProxy>::connections(this) }
    fn blackhole(this: &convoke_conformance::TcpProxy) { <convoke_conformance::TcpProxy>::blackhole(this) }
    fn drop_replies(this: &convoke_conformance::TcpProxy) { <convoke_conformance::TcpProxy>::drop_replies(this) }
    fn strand(this: &convoke_conformance::TcpProxy) { <convoke_conformance::TcpProxy>::strand(this) }
    fn cut(this: &convoke_conformance::TcpProxy) { <convoke_conformance::TcpProxy>::cut(this) }
    fn refuse(this: &convoke_conformance::TcpProxy) { <convoke_conformance::TcpProxy>::refuse(this) }
    fn heal(this: &convoke_conformance::TcpProxy) { <convoke_conformance::TcpProxy>::heal(this) }
};
const _: () = {
    fn fields(this: convoke_conformance::history::FencedWrite) { let convoke_conformance::history::FencedWrite(_) = &this; }
};
const _: () = {
    fn fields(this: convoke_conformance::history::Limits) { let convoke_conformance::history::Limits { steps_max: _, time_max: _, .. } = &this; let _: &u64 = &this.steps_max; let _: &std::time::Duration = &this.time_max; }
    fn steps(this: convoke_conformance::history::Limits, steps_max: u64) -> convoke_conformance::history::Limits { <convoke_conformance::history::Limits>::steps(this, steps_max) }
};
const _: () = {
    fn variants(this: convoke_conformance::history::LockAnswer) { use convoke_conformance::history::LockAnswer as Enum; match this { Enum::Granted(_) | Enum::Busy | Enum::Done | Enum::Lost => {} } }
};
const _: () = {
    fn variants(this: convoke_conformance::history::LockCall) { use convoke_conformance::history::LockCall as Enum; match this { Enum::Acquire | Enum::Renew(_) | Enum::Release(_) | Enum::Expire(_) => {} } }
};
const _: () = {
    fn fields<C, A>(this: convoke_conformance::history::Operation<C, A>) { let convoke_conformance::history::Operation { client: _, key: _, call: _, called: _, returned: _ } = &this; let _: &u64 = &this.client; let _: &String = &this.key; let _: &C = &this.call; let _: &u64 = &this.called; let _: &Option<(u64, A)> = &this.returned; }
};
const _: () = {
    fn fields(this: convoke_conformance::history::Overlap) { let convoke_conformance::history::Overlap { earlier: _, later: _, .. } = &this; let _: &convoke_conformance::history::Run = &this.earlier; let _: &convoke_conformance::history::Run = &this.later; }
};
const _: () = {
    fn returned<'t, C, A>(this: convoke_conformance::history::Pending<'t, C, A>, answer: A) { <convoke_conformance::history::Pending<'t, C, A>>::returned(this, answer) }
    fn refused<'t, C, A>(this: convoke_conformance::history::Pending<'t, C, A>) { <convoke_conformance::history::Pending<'t, C, A>>::refused(this) }
};
const _: () = {
    fn new<C, A>() -> convoke_conformance::history::Recorder<C, A> { <convoke_conformance::history::Recorder<C, A>>::new() }
    fn call<'s, C, A>(this: &'s convoke_conformance::history::Recorder<C, A>, client: u64, key: impl Into<String>, call: C) -> convoke_conformance::history::Pending<'s, C, A> { <convoke_conformance::history::Recorder<C, A>>::call(this, client, key, call) }
    fn may<C, A>(this: &convoke_conformance::history::Recorder<C, A>, client: u64, key: impl Into<String>, call: C) { <convoke_conformance::history::Recorder<C, A>>::may(this, client, key, call) }
    fn moment<C, A>(this: &convoke_conformance::history::Recorder<C, A>) -> u64 { <convoke_conformance::history::Recorder<C, A>>::moment(this) }
    fn len<C, A>(this: &convoke_conformance::history::Recorder<C, A>) -> usize { <convoke_conformance::history::Recorder<C, A>>::len(this) }
    fn is_empty<C, A>(this: &convoke_conformance::history::Recorder<C, A>) -> bool { <convoke_conformance::history::Recorder<C, A>>::is_empty(this) }
    fn operations<C, A>(this: &convoke_conformance::history::Recorder<C, A>) -> Vec<convoke_conformance::history::Operation<C, A>> where C: Clone, A: Clone { <convoke_conformance::history::Recorder<C, A>>::operations(this) }
};
const _: () = {
    fn variants(this: convoke_conformance::history::RegisterAnswer) { use convoke_conformance::history::RegisterAnswer as Enum; match this { Enum::Value(_) | Enum::Done | Enum::Differs => {} } }
};
const _: () = {
    fn variants(this: convoke_conformance::history::RegisterCall) { use convoke_conformance::history::RegisterCall as Enum; match this { Enum::Read | Enum::Write(_) | Enum::Delete | Enum::Swap { from: _, to: _ } => {} } }
};
const _: () = {
    fn fields(this: convoke_conformance::history::Run) { let convoke_conformance::history::Run { node: _, term: _, began: _, ended: _ } = &this; let _: &String = &this.node; let _: &u64 = &this.term; let _: &tokio::time::Instant = &this.began; let _: &Option<tokio::time::Instant> = &this.ended; }
};
const _: () = {
    fn read(path: &std::path::Path) -> convoke_conformance::history::RunHistory { <convoke_conformance::history::RunHistory>::read(path) }
    fn latest(this: &convoke_conformance::history::RunHistory) -> Option<(String, u64)> { <convoke_conformance::history::RunHistory>::latest(this) }
    fn ended(this: &convoke_conformance::history::RunHistory, of: u64) -> Option<std::time::Duration> { <convoke_conformance::history::RunHistory>::ended(this, of) }
    fn has_written(this: &convoke_conformance::history::RunHistory, from: u64) -> bool { <convoke_conformance::history::RunHistory>::has_written(this, from) }
    fn is_fenced(this: &convoke_conformance::history::RunHistory, of: u64) -> bool { <convoke_conformance::history::RunHistory>::is_fenced(this, of) }
    fn terms(this: &convoke_conformance::history::RunHistory) -> convoke_conformance::history::Terms { <convoke_conformance::history::RunHistory>::terms(this) }
    fn assert_fenced(this: &convoke_conformance::history::RunHistory) -> (usize, usize) { <convoke_conformance::history::RunHistory>::assert_fenced(this) }
};
const _: () = {
    fn open(node: impl Into<String>, path: &std::path::Path) -> convoke_conformance::history::RunLog { <convoke_conformance::history::RunLog>::open(node, path) }
    fn now() -> std::time::Duration { <convoke_conformance::history::RunLog>::now() }
    fn begin(this: &convoke_conformance::history::RunLog, term: u64) -> convoke_conformance::history::LoggedRun { <convoke_conformance::history::RunLog>::begin(this, term) }
    fn halted(this: &convoke_conformance::history::RunLog, at: std::time::Duration) { <convoke_conformance::history::RunLog>::halted(this, at) }
    fn wrote(this: &convoke_conformance::history::RunLog, term: u64, version: u64) { <convoke_conformance::history::RunLog>::wrote(this, term, version) }
    fn fenced(this: &convoke_conformance::history::RunLog, term: u64) { <convoke_conformance::history::RunLog>::fenced(this, term) }
};
const _: () = {
    fn new() -> convoke_conformance::history::Terms { <convoke_conformance::history::Terms>::new() }
    fn begin<'s>(this: &'s convoke_conformance::history::Terms, node: impl Into<String>, term: u64) -> convoke_conformance::history::Running<'s> { <convoke_conformance::history::Terms>::begin(this, node, term) }
    fn runs(this: &convoke_conformance::history::Terms) -> Vec<convoke_conformance::history::Run> { <convoke_conformance::history::Terms>::runs(this) }
    fn changes(this: &convoke_conformance::history::Terms) -> usize { <convoke_conformance::history::Terms>::changes(this) }
    fn check(this: &convoke_conformance::history::Terms) -> Result<(), Box<convoke_conformance::history::Overlap>> { <convoke_conformance::history::Terms>::check(this) }
};
const _: () = {
    fn variants(this: convoke_conformance::history::Verdict) { use convoke_conformance::history::Verdict as Enum; match this { Enum::Linearizable | Enum::Violated(_) | Enum::Undecided { key: _, operations: _, steps: _ } => {} } }
    fn is_linearizable(this: &convoke_conformance::history::Verdict) -> bool { <convoke_conformance::history::Verdict>::is_linearizable(this) }
    fn violation<'s>(this: &'s convoke_conformance::history::Verdict) -> Option<&'s convoke_conformance::history::Violation> { <convoke_conformance::history::Verdict>::violation(this) }
    fn assert(this: convoke_conformance::history::Verdict) { <convoke_conformance::history::Verdict>::assert(this) }
};
const _: () = {
    fn fields(this: convoke_conformance::history::Violation) { let convoke_conformance::history::Violation { key: _, window: _, text: _ } = &this; let _: &String = &this.key; let _: &Vec<usize> = &this.window; let _: &String = &this.text; }
};
const _: () = {
    fn fields(this: convoke_conformance::stores::Fixture) { let convoke_conformance::stores::Fixture { stores: _, second: _, .. } = &this; let _: &convoke::Stores = &this.stores; let _: &convoke::Stores = &this.second; }
    fn new(stores: convoke::Stores, second: convoke::Stores) -> convoke_conformance::stores::Fixture { <convoke_conformance::stores::Fixture>::new(stores, second) }
    fn keeping<T: std::any::Any + Send + Sync>(this: convoke_conformance::stores::Fixture, value: T) -> convoke_conformance::stores::Fixture { <convoke_conformance::stores::Fixture>::keeping::<T>(this, value) }
};
const _: () = {
    fn closed() -> convoke_conformance::transport::Gate { <convoke_conformance::transport::Gate>::closed() }
    fn let_through(this: &convoke_conformance::transport::Gate, count: usize) { <convoke_conformance::transport::Gate>::let_through(this, count) }
    fn open(this: &convoke_conformance::transport::Gate) { <convoke_conformance::transport::Gate>::open(this) }
    async fn pass(this: &convoke_conformance::transport::Gate) { <convoke_conformance::transport::Gate>::pass(this).await }
};
const _: () = {
    fn done() -> std::sync::Arc<convoke_conformance::transport::Listener> { <convoke_conformance::transport::Listener>::done() }
    fn behind(gate: &convoke_conformance::transport::Gate) -> std::sync::Arc<convoke_conformance::transport::Listener> { <convoke_conformance::transport::Listener>::behind(gate) }
    fn stuck() -> std::sync::Arc<convoke_conformance::transport::Listener> { <convoke_conformance::transport::Listener>::stuck() }
    fn settling(settle: impl Fn(convoke::backend::transport::Incoming) -> convoke::BoxFuture<'static, convoke::backend::transport::Settled> + Send + Sync + 'static) -> std::sync::Arc<convoke_conformance::transport::Listener> { <convoke_conformance::transport::Listener>::settling(settle) }
    fn seen(this: &convoke_conformance::transport::Listener) -> Vec<convoke::backend::transport::Incoming> { <convoke_conformance::transport::Listener>::seen(this) }
    fn texts(this: &convoke_conformance::transport::Listener) -> Vec<String> { <convoke_conformance::transport::Listener>::texts(this) }
    fn begins_at(this: &convoke_conformance::transport::Listener) -> Option<std::time::SystemTime> { <convoke_conformance::transport::Listener>::begins_at(this) }
    fn caught_up_count(this: &convoke_conformance::transport::Listener) -> usize { <convoke_conformance::transport::Listener>::caught_up_count(this) }
    fn in_flight_peak(this: &convoke_conformance::transport::Listener) -> usize { <convoke_conformance::transport::Listener>::in_flight_peak(this) }
    async fn has_seen(this: &convoke_conformance::transport::Listener, count: usize) { <convoke_conformance::transport::Listener>::has_seen(this, count).await }
    async fn has_seen_text(this: &convoke_conformance::transport::Listener, wanted: &str) { <convoke_conformance::transport::Listener>::has_seen_text(this, wanted).await }
};
const _: () = {
    fn echo() -> std::sync::Arc<convoke_conformance::transport::Responder> { <convoke_conformance::transport::Responder>::echo() }
    fn behind(gate: &convoke_conformance::transport::Gate) -> std::sync::Arc<convoke_conformance::transport::Responder> { <convoke_conformance::transport::Responder>::behind(gate) }
    fn silent() -> std::sync::Arc<convoke_conformance::transport::Responder> { <convoke_conformance::transport::Responder>::silent() }
    fn answering(answer: impl Fn(convoke::backend::transport::Incoming) -> convoke::BoxFuture<'static, convoke::backend::transport::Response> + Send + Sync + 'static) -> std::sync::Arc<convoke_conformance::transport::Responder> { <convoke_conformance::transport::Responder>::answering(answer) }
    fn seen(this: &convoke_conformance::transport::Responder) -> Vec<convoke::backend::transport::Incoming> { <convoke_conformance::transport::Responder>::seen(this) }
    fn texts(this: &convoke_conformance::transport::Responder) -> Vec<String> { <convoke_conformance::transport::Responder>::texts(this) }
    fn finished(this: &convoke_conformance::transport::Responder) -> usize { <convoke_conformance::transport::Responder>::finished(this) }
    async fn has_seen(this: &convoke_conformance::transport::Responder, count: usize) { <convoke_conformance::transport::Responder>::has_seen(this, count).await }
};
const _: () = {
    fn to(paths: impl IntoIterator<Item = impl Into<String>>) -> convoke_testing::HostileRequests { <convoke_testing::HostileRequests>::to(paths) }
    fn lines(this: convoke_testing::HostileRequests, lines: impl IntoIterator<Item = impl Into<String>>) -> convoke_testing::HostileRequests { <convoke_testing::HostileRequests>::lines(this, lines) }
};
const _: () = {
    fn sqlite(this: convoke_testing::Setup, migrations: &[convoke::sql::Migration]) -> convoke_testing::Setup { <convoke_testing::Setup>::sqlite(this, migrations) }
    fn postgres(this: convoke_testing::Setup, migrations: &[convoke::sql::Migration]) -> convoke_testing::Setup { <convoke_testing::Setup>::postgres(this, migrations) }
    async fn start_or_skip(this: convoke_testing::Setup, test: &str) -> Option<convoke_testing::TestApp> { <convoke_testing::Setup>::start_or_skip(this, test).await }
};
const _: () = {
    fn probe<W: 'static, V, P>(this: convoke_testing::Subject<W>, probe: P) -> convoke_testing::Subject<W> where V: std::fmt::Debug, P: std::ops::AsyncFn(&W) -> V + Send + Sync + 'static { <convoke_testing::Subject<W>>::probe::<V, P>(this, probe) }
};
const _: () = {
    fn database<'s>(this: &'s convoke_testing::TestApp) -> &'s convoke::sql::Database { <convoke_testing::TestApp>::database(this) }
    async fn advance(this: &convoke_testing::TestApp, time: std::time::Duration) { <convoke_testing::TestApp>::advance(this, time).await }
    async fn run_schedule(this: &convoke_testing::TestApp, handler: &str) { <convoke_testing::TestApp>::run_schedule(this, handler).await }
    async fn assert_waiting<C: convoke::Command, E: convoke::Event>(this: &convoke_testing::TestApp, job: impl std::fmt::Display, event_key: impl std::fmt::Display) { <convoke_testing::TestApp>::assert_waiting::<C, E>(this, job, event_key).await }
    fn of(app: impl Fn() -> convoke::App + Send + Sync + 'static) -> convoke_testing::Setup { <convoke_testing::TestApp>::of(app) }
    fn published<E: convoke::Message>(this: &convoke_testing::TestApp) -> Vec<E> { <convoke_testing::TestApp>::published::<E>(this) }
    fn sent<C: convoke::Message>(this: &convoke_testing::TestApp) -> Vec<C> { <convoke_testing::TestApp>::sent::<C>(this) }
};
const _: () = {
    async fn start<V: AsRef<std::ffi::OsStr>>(test: &str, variables: impl IntoIterator<Item = (&'static str, V)>) -> convoke_testing::TestProcess { <convoke_testing::TestProcess>::start::<V>(test, variables).await }
};
const _: () = {
    fn call<W, M>(subject: convoke_testing::Subject<W>, message: M) where W: 'static, M: convoke::Message { convoke_testing::assert_idempotent::<W, M>(subject, message) }
};
const _: () = {
    fn call<F, Fut>(reason: &str, ask: F) -> impl Future<Output = <Fut::Output as convoke_testing::Condition>::Value> where F: FnMut() -> Fut, Fut: Future<Output: convoke_testing::Condition> { convoke_testing::eventually::<F, Fut>(reason, ask) }
};
const _: () = {
    fn call<F, Fut>(within: std::time::Duration, reason: &str, ask: F) -> impl Future<Output = <Fut::Output as convoke_testing::Condition>::Value> where F: FnMut() -> Fut, Fut: Future<Output: convoke_testing::Condition> { convoke_testing::eventually_within::<F, Fut>(within, reason, ask) }
};
const _: () = {
    fn transport(this: &std::sync::Arc<convoke_testing::outside::Life>, inner: impl convoke::backend::transport::Transport) -> convoke_testing::outside::OutsideTransport { <convoke_testing::outside::Life>::transport(this, inner) }
    async fn call<T>(this: &convoke_testing::outside::Life, name: impl Into<std::borrow::Cow<'static, str>>, call: impl Future<Output = T>) -> T { <convoke_testing::outside::Life>::call::<T>(this, name, call).await }
};
const _: () = {
    async fn pass(this: &convoke_testing::outside::Turns, party: usize, step: impl Into<std::borrow::Cow<'static, str>>) { <convoke_testing::outside::Turns>::pass(this, party, step).await }
};
const _: () = {
    fn call(run: impl FnMut(convoke_testing::outside::CrashPoint) -> bool) { convoke_testing::outside::each_crash_point(run) }
};
const _: () = {
    async fn call<T>(name: impl Into<std::borrow::Cow<'static, str>>, call: impl Future<Output = T>) -> T { convoke_testing::outside::step::<T>(name, call).await }
};
const _: () = {
    async fn look(this: &convoke_testing::servers::Browser, name: &str, check: impl std::ops::AsyncFn(&str)) { <convoke_testing::servers::Browser>::look(this, name, check).await }
};
const _: () = {
    fn data_dir(this: &convoke_testing::servers::NatsServer) -> std::path::PathBuf { <convoke_testing::servers::NatsServer>::data_dir(this) }
};
const _: () = {
    fn builder(postgres: &convoke_testing::servers::PostgresServer) -> convoke_testing::servers::PgBouncerBuilder { <convoke_testing::servers::PgBouncer>::builder(postgres) }
    fn supports_prepared_statements() -> bool { <convoke_testing::servers::PgBouncer>::supports_prepared_statements() }
    fn url(this: &convoke_testing::servers::PgBouncer) -> String { <convoke_testing::servers::PgBouncer>::url(this) }
};
const _: () = {
    fn option(this: convoke_testing::servers::PgBouncerBuilder, name: &str, value: &str) -> convoke_testing::servers::PgBouncerBuilder { <convoke_testing::servers::PgBouncerBuilder>::option(this, name, value) }
    async fn start(this: convoke_testing::servers::PgBouncerBuilder) -> Result<convoke_testing::servers::PgBouncer, convoke_testing::servers::Error> { <convoke_testing::servers::PgBouncerBuilder>::start(this).await }
    async fn start_or_skip(this: convoke_testing::servers::PgBouncerBuilder, test: &str) -> Option<convoke_testing::servers::PgBouncer> { <convoke_testing::servers::PgBouncerBuilder>::start_or_skip(this, test).await }
};
const _: () = {
    fn standby_of(this: convoke_testing::servers::PostgresBuilder, primary: &convoke_testing::servers::PostgresServer) -> convoke_testing::servers::PostgresBuilder { <convoke_testing::servers::PostgresBuilder>::standby_of(this, primary) }
};
const _: () = {
    fn sentinel(this: convoke_testing::servers::RedisBuilder) -> convoke_testing::servers::RedisBuilder { <convoke_testing::servers::RedisBuilder>::sentinel(this) }
};
const _: () = {
    fn call() -> Result<u16, convoke_testing::servers::Error> { convoke_testing::servers::free_port() }
};
const _: () = {
    fn call(pid: u32) -> u64 { convoke_testing::servers::resident_bytes(pid) }
};
const _: () = {
    fn call<T>(test: &str, started: Result<T, convoke_testing::servers::Error>) -> Option<T> { convoke_testing::servers::started_or_skipped::<T>(test, started) }
};
