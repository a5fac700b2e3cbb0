//! Implementations of the public traits that 84001220 adds or extends; written from its sources.

/// Has only the required methods, so a new method without a default breaks it.
#[derive(Debug, Clone)]
struct Least;

/// Has every method, so a changed or removed one breaks it.
#[derive(Debug, Clone)]
struct Most;

impl convoke::Extract for Least {
    type Prepared = ();
    fn prepare(_: &mut convoke::wiring::Wiring<'_>, _: convoke::wiring::Need) -> Option<Self::Prepared> { unreachable!() }
    fn extract(_: &Self::Prepared, _: &convoke::Context) -> impl Future<Output = Result<Self, convoke::Fault>> + Send { async { unreachable!() } }
}

impl convoke::Extract for Most {
    type Prepared = ();
    const ACCEPTS_BATCHES: bool = false;
    fn prepare(_: &mut convoke::wiring::Wiring<'_>, _: convoke::wiring::Need) -> Option<Self::Prepared> { unreachable!() }
    fn extract(_: &Self::Prepared, _: &convoke::Context) -> impl Future<Output = Result<Self, convoke::Fault>> + Send { async { unreachable!() } }
    fn check_replay(_: &Self::Prepared, _: &convoke::Context) -> impl Future<Output = Result<(), convoke::Fault>> + Send { async { unreachable!() } }
}

impl convoke::backend::outbox::OutboxStore for Least {
    fn slots(&self) -> u16 { unreachable!() }
    fn commit<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: convoke::backend::outbox::OutboxCommit<'a>) -> convoke::BoxFuture<'a, Result<convoke::backend::outbox::Committed, convoke::backend::store::StoreError>> { unreachable!() }
    fn take<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: u16) -> convoke::BoxFuture<'a, Result<convoke::backend::outbox::SlotState, convoke::backend::store::StoreError>> { unreachable!() }
    fn settle<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: convoke::backend::outbox::SlotLease, _: &'a [convoke::backend::outbox::RowResult]) -> convoke::BoxFuture<'a, Result<convoke::backend::outbox::SlotState, convoke::backend::store::StoreError>> { unreachable!() }
    fn give_back<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: convoke::backend::outbox::SlotLease) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
}

impl convoke::backend::outbox::OutboxStore for Most {
    fn slots(&self) -> u16 { unreachable!() }
    fn tag(&self, _: convoke::backend::outbox::RoutingKey<'_>) -> Option<String> { unreachable!() }
    fn check(&self, _: &convoke::backend::outbox::Writes, _: convoke::backend::outbox::RoutingKey<'_>) -> Result<(), convoke::backend::store::StoreError> { unreachable!() }
    fn commit<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: convoke::backend::outbox::OutboxCommit<'a>) -> convoke::BoxFuture<'a, Result<convoke::backend::outbox::Committed, convoke::backend::store::StoreError>> { unreachable!() }
    fn commit_by_key<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: convoke::backend::outbox::OutboxCommit<'a>) -> convoke::BoxFuture<'a, Result<convoke::backend::outbox::SplitCommit, convoke::backend::store::StoreError>> { unreachable!() }
    fn slots_to_sweep<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings) -> convoke::BoxFuture<'a, Result<Vec<u16>, convoke::backend::store::StoreError>> { unreachable!() }
    fn take<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: u16) -> convoke::BoxFuture<'a, Result<convoke::backend::outbox::SlotState, convoke::backend::store::StoreError>> { unreachable!() }
    fn settle<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: convoke::backend::outbox::SlotLease, _: &'a [convoke::backend::outbox::RowResult]) -> convoke::BoxFuture<'a, Result<convoke::backend::outbox::SlotState, convoke::backend::store::StoreError>> { unreachable!() }
    fn give_back<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: convoke::backend::outbox::SlotLease) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn drained<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn drained_for<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: &'a convoke::backend::outbox::AwaitedRows, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn projections(&self) -> Option<std::sync::Arc<dyn convoke::backend::projection::ProjectionStore>> { unreachable!() }
}

impl convoke::backend::projection::ProjectionBatch for Least {
    fn applied<'a>(&'a mut self, _: &'a [uuid::Uuid]) -> convoke::BoxFuture<'a, Result<Vec<uuid::Uuid>, convoke::backend::store::StoreError>> { unreachable!() }
    fn lend(&self) -> std::sync::Arc<dyn std::any::Any + Send + Sync> { unreachable!() }
    fn keep<'a>(&'a mut self, _: &'a [convoke::backend::projection::KeptEvent]) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn commit<'a>(self: Box<Self>, _: &'a str, _: &'a [uuid::Uuid], _: std::time::Duration) -> convoke::BoxFuture<'a, Result<u64, convoke::backend::store::StoreError>> { unreachable!() }
}

impl convoke::backend::projection::ProjectionBatch for Most {
    fn applied<'a>(&'a mut self, _: &'a [uuid::Uuid]) -> convoke::BoxFuture<'a, Result<Vec<uuid::Uuid>, convoke::backend::store::StoreError>> { unreachable!() }
    fn lend(&self) -> std::sync::Arc<dyn std::any::Any + Send + Sync> { unreachable!() }
    fn share(&mut self) -> convoke::BoxFuture<'_, Result<bool, convoke::backend::store::StoreError>> { unreachable!() }
    fn keep<'a>(&'a mut self, _: &'a [convoke::backend::projection::KeptEvent]) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn commit<'a>(self: Box<Self>, _: &'a str, _: &'a [uuid::Uuid], _: std::time::Duration) -> convoke::BoxFuture<'a, Result<u64, convoke::backend::store::StoreError>> { unreachable!() }
}

impl convoke::backend::projection::ProjectionStore for Least {
    fn load<'a>(&'a self, _: &'a convoke::backend::projection::ProjectionKey) -> convoke::BoxFuture<'a, Result<Option<convoke::backend::projection::StoredProjection>, convoke::backend::store::StoreError>> { unreachable!() }
    fn list<'a>(&'a self, _: &'a str) -> convoke::BoxFuture<'a, Result<Vec<convoke::backend::projection::StoredProjection>, convoke::backend::store::StoreError>> { unreachable!() }
    fn save<'a>(&'a self, _: &'a convoke::backend::projection::ProjectionKey, _: &'a str, _: Option<u64>) -> convoke::BoxFuture<'a, Result<u64, convoke::backend::store::StoreError>> { unreachable!() }
    fn remove<'a>(&'a self, _: &'a convoke::backend::projection::ProjectionKey) -> convoke::BoxFuture<'a, Result<bool, convoke::backend::store::StoreError>> { unreachable!() }
    fn begin<'a>(&'a self, _: &'a convoke::backend::projection::ProjectionKey, _: u64, _: std::time::Duration) -> convoke::BoxFuture<'a, Result<Box<dyn convoke::backend::projection::ProjectionBatch>, convoke::backend::store::StoreError>> { unreachable!() }
    fn history<'a>(&'a self, _: &'a str, _: convoke::backend::projection::HistoryPage<'a>) -> convoke::BoxFuture<'a, Result<Vec<convoke::backend::projection::KeptEvent>, convoke::backend::store::StoreError>> { unreachable!() }
    fn append<'a>(&'a self, _: &'a str, _: &'a [convoke::backend::projection::KeptEvent]) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn last_appended<'a>(&'a self, _: &'a str, _: &'a [&'static str]) -> convoke::BoxFuture<'a, Result<u64, convoke::backend::store::StoreError>> { unreachable!() }
}

impl convoke::backend::projection::ProjectionStore for Most {
    fn load<'a>(&'a self, _: &'a convoke::backend::projection::ProjectionKey) -> convoke::BoxFuture<'a, Result<Option<convoke::backend::projection::StoredProjection>, convoke::backend::store::StoreError>> { unreachable!() }
    fn list<'a>(&'a self, _: &'a str) -> convoke::BoxFuture<'a, Result<Vec<convoke::backend::projection::StoredProjection>, convoke::backend::store::StoreError>> { unreachable!() }
    fn save<'a>(&'a self, _: &'a convoke::backend::projection::ProjectionKey, _: &'a str, _: Option<u64>) -> convoke::BoxFuture<'a, Result<u64, convoke::backend::store::StoreError>> { unreachable!() }
    fn remove<'a>(&'a self, _: &'a convoke::backend::projection::ProjectionKey) -> convoke::BoxFuture<'a, Result<bool, convoke::backend::store::StoreError>> { unreachable!() }
    fn begin<'a>(&'a self, _: &'a convoke::backend::projection::ProjectionKey, _: u64, _: std::time::Duration) -> convoke::BoxFuture<'a, Result<Box<dyn convoke::backend::projection::ProjectionBatch>, convoke::backend::store::StoreError>> { unreachable!() }
    fn history<'a>(&'a self, _: &'a str, _: convoke::backend::projection::HistoryPage<'a>) -> convoke::BoxFuture<'a, Result<Vec<convoke::backend::projection::KeptEvent>, convoke::backend::store::StoreError>> { unreachable!() }
    fn history_of_key<'a>(&'a self, _: &'a str, _: &'a str, _: Option<convoke::backend::transport::Position>, _: usize) -> convoke::BoxFuture<'a, Result<Vec<convoke::backend::projection::KeptEvent>, convoke::backend::store::StoreError>> { unreachable!() }
    fn history_to_erase<'a>(&'a self, _: &'a str, _: Option<&'a str>, _: convoke::backend::transport::Position) -> convoke::BoxFuture<'a, Result<Vec<convoke::backend::projection::KeptEvent>, convoke::backend::store::StoreError>> { unreachable!() }
    fn erase<'a>(&'a self, _: &'a str, _: uuid::Uuid) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn append<'a>(&'a self, _: &'a str, _: &'a [convoke::backend::projection::KeptEvent]) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn last_appended<'a>(&'a self, _: &'a str, _: &'a [&'static str]) -> convoke::BoxFuture<'a, Result<u64, convoke::backend::store::StoreError>> { unreachable!() }
}

impl convoke::backend::store::IdempotencyStore for Least {
    fn name(&self) -> &'static str { unreachable!() }
    fn is_shared(&self) -> bool { unreachable!() }
    fn claim<'a>(&'a self, _: &'a convoke::backend::store::ClaimKey, _: convoke::backend::store::Claim) -> convoke::BoxFuture<'a, Result<convoke::backend::store::Claimed, convoke::backend::store::StoreError>> { unreachable!() }
    fn renew<'a>(&'a self, _: &'a convoke::backend::store::ClaimKey, _: convoke::backend::store::ClaimHolder, _: std::time::Duration) -> convoke::BoxFuture<'a, Result<bool, convoke::backend::store::StoreError>> { unreachable!() }
    fn complete<'a>(&'a self, _: &'a convoke::backend::store::ClaimKey, _: convoke::backend::store::ClaimHolder, _: convoke::backend::store::StoredOutcome, _: std::time::Duration) -> convoke::BoxFuture<'a, Result<bool, convoke::backend::store::StoreError>> { unreachable!() }
    fn release<'a>(&'a self, _: &'a convoke::backend::store::ClaimKey, _: convoke::backend::store::ClaimHolder, _: std::time::Duration) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn changed<'a>(&'a self, _: &'a convoke::backend::store::ClaimKey, _: std::time::Duration) -> convoke::BoxFuture<'a, ()> { unreachable!() }
    fn ping(&self) -> convoke::BoxFuture<'_, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
}

impl convoke::backend::store::IdempotencyStore for Most {
    fn name(&self) -> &'static str { unreachable!() }
    fn is_shared(&self) -> bool { unreachable!() }
    fn claim<'a>(&'a self, _: &'a convoke::backend::store::ClaimKey, _: convoke::backend::store::Claim) -> convoke::BoxFuture<'a, Result<convoke::backend::store::Claimed, convoke::backend::store::StoreError>> { unreachable!() }
    fn renew<'a>(&'a self, _: &'a convoke::backend::store::ClaimKey, _: convoke::backend::store::ClaimHolder, _: std::time::Duration) -> convoke::BoxFuture<'a, Result<bool, convoke::backend::store::StoreError>> { unreachable!() }
    fn complete<'a>(&'a self, _: &'a convoke::backend::store::ClaimKey, _: convoke::backend::store::ClaimHolder, _: convoke::backend::store::StoredOutcome, _: std::time::Duration) -> convoke::BoxFuture<'a, Result<bool, convoke::backend::store::StoreError>> { unreachable!() }
    fn release<'a>(&'a self, _: &'a convoke::backend::store::ClaimKey, _: convoke::backend::store::ClaimHolder, _: std::time::Duration) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn changed<'a>(&'a self, _: &'a convoke::backend::store::ClaimKey, _: std::time::Duration) -> convoke::BoxFuture<'a, ()> { unreachable!() }
    fn look<'a>(&'a self, _: &'a convoke::backend::store::ClaimKey) -> convoke::BoxFuture<'a, Result<convoke::backend::store::ClaimStatus, convoke::backend::store::StoreError>> { unreachable!() }
    fn fingerprint<'a>(&'a self, _: &'a convoke::backend::store::ClaimKey) -> convoke::BoxFuture<'a, Result<Option<u128>, convoke::backend::store::StoreError>> { unreachable!() }
    fn ping(&self) -> convoke::BoxFuture<'_, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn warning(&self) -> Option<String> { unreachable!() }
    fn findings(&self, _: convoke::Profile) -> convoke::BoxFuture<'_, Vec<convoke::health::Finding>> { unreachable!() }
    fn is_outage(&self, _: &(dyn std::error::Error + 'static)) -> bool { unreachable!() }
    fn flush(&self) -> convoke::BoxFuture<'_, ()> { unreachable!() }
}

impl convoke::backend::transport::Consume for Least {
    fn consume(&self, _: convoke::backend::transport::Incoming) -> convoke::BoxFuture<'static, convoke::backend::transport::Settled> { unreachable!() }
}

impl convoke::backend::transport::Consume for Most {
    fn consume(&self, _: convoke::backend::transport::Incoming) -> convoke::BoxFuture<'static, convoke::backend::transport::Settled> { unreachable!() }
    fn consume_before_checkpoint(&self, _: convoke::backend::transport::Incoming) -> convoke::BoxFuture<'static, convoke::backend::transport::Settled> { unreachable!() }
    fn save_checkpoint(&self) -> convoke::BoxFuture<'static, convoke::backend::transport::Settled> { unreachable!() }
    fn replay(&self, _: convoke::backend::transport::Incoming, _: convoke::dead_letter::Replay) -> convoke::BoxFuture<'static, convoke::backend::transport::Settled> { unreachable!() }
    fn begins_at(&self, _: std::time::SystemTime) { unreachable!() }
    fn passed_over(&self, _: u64, _: std::ops::RangeInclusive<u64>) { unreachable!() }
    fn caught_up(&self) { unreachable!() }
    fn resume_point(&self) -> convoke::BoxFuture<'static, Option<convoke::backend::transport::ResumePoint>> { unreachable!() }
    fn handlers(&self) -> Vec<String> { unreachable!() }
    fn live_names(&self) -> Vec<&'static str> { unreachable!() }
    fn window(&self) -> Option<convoke::backend::transport::InFlightWindow> { unreachable!() }
    fn job_window(&self, _: &str) -> Option<convoke::backend::transport::InFlightWindow> { unreachable!() }
    fn job_room(&self, _: &str) -> Option<usize> { unreachable!() }
    fn needs_resume(&self) -> bool { unreachable!() }
    fn notice(&self, _: convoke::backend::transport::StreamNotice) { unreachable!() }
}

impl convoke::backend::transport::Serve for Least {
    fn serve(&self, _: convoke::backend::transport::Incoming) -> convoke::BoxFuture<'static, convoke::backend::transport::Response> { unreachable!() }
}

impl convoke::backend::transport::Serve for Most {
    fn serve(&self, _: convoke::backend::transport::Incoming) -> convoke::BoxFuture<'static, convoke::backend::transport::Response> { unreachable!() }
    fn forwarded_names(&self) -> Option<Vec<&'static str>> { unreachable!() }
}

impl convoke::backend::transport::Transport for Least {
    fn capability(&self) -> convoke::backend::transport::Capability { unreachable!() }
    fn open<'a>(&'a self, _: &'a convoke::backend::transport::NodeIdentity) -> convoke::BoxFuture<'a, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
    fn request(&self, _: convoke::backend::transport::Outgoing, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::backend::transport::Response, convoke::backend::transport::TransportError>> { unreachable!() }
    fn publish(&self, _: convoke::backend::transport::Outgoing, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::backend::transport::Receipt, convoke::backend::transport::TransportError>> { unreachable!() }
    fn enqueue(&self, _: convoke::backend::transport::Outgoing, _: Option<std::time::SystemTime>, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::backend::transport::Receipt, convoke::backend::transport::TransportError>> { unreachable!() }
    fn cancel(&self, _: uuid::Uuid, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<bool, convoke::backend::transport::TransportError>> { unreachable!() }
    fn dead_letter(&self, _: convoke::dead_letter::DeadLetter, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<u64, convoke::backend::transport::TransportError>> { unreachable!() }
    fn serve(&self, _: convoke::backend::transport::ServeSpec, _: std::sync::Arc<dyn convoke::backend::transport::Serve>) -> convoke::BoxFuture<'_, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
    fn consume(&self, _: convoke::backend::transport::ConsumeSpec, _: std::sync::Arc<dyn convoke::backend::transport::Consume>) -> convoke::BoxFuture<'_, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
    fn leave(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, convoke::backend::transport::LeaveReport> { unreachable!() }
    fn close(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, ()> { unreachable!() }
    fn abandon(&self) { unreachable!() }
    fn health(&self) -> convoke::backend::transport::TransportHealth { unreachable!() }
}

impl convoke::backend::transport::Transport for Most {
    fn capability(&self) -> convoke::backend::transport::Capability { unreachable!() }
    fn open<'a>(&'a self, _: &'a convoke::backend::transport::NodeIdentity) -> convoke::BoxFuture<'a, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
    fn request(&self, _: convoke::backend::transport::Outgoing, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::backend::transport::Response, convoke::backend::transport::TransportError>> { unreachable!() }
    fn publish(&self, _: convoke::backend::transport::Outgoing, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::backend::transport::Receipt, convoke::backend::transport::TransportError>> { unreachable!() }
    fn enqueue(&self, _: convoke::backend::transport::Outgoing, _: Option<std::time::SystemTime>, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::backend::transport::Receipt, convoke::backend::transport::TransportError>> { unreachable!() }
    fn cancel(&self, _: uuid::Uuid, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<bool, convoke::backend::transport::TransportError>> { unreachable!() }
    fn dead_letter(&self, _: convoke::dead_letter::DeadLetter, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<u64, convoke::backend::transport::TransportError>> { unreachable!() }
    fn dead_letters(&self) -> Option<std::sync::Arc<dyn convoke::dead_letter::DeadLetters>> { unreachable!() }
    fn parking(&self) -> Option<std::sync::Arc<dyn convoke::backend::transport::ParkingStore>> { unreachable!() }
    fn pairing(&self, _: &str, _: &str) -> Option<convoke::backend::pairing::BrokerPairing> { unreachable!() }
    fn pauses(&self) -> Option<convoke::backend::transport::BrokerPauses> { unreachable!() }
    fn request_node<'a>(&'a self, _: &'a str, _: convoke::backend::transport::Outgoing, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<convoke::backend::transport::Response, convoke::backend::transport::TransportError>> { unreachable!() }
    fn serve_node(&self, _: std::sync::Arc<dyn convoke::backend::transport::Serve>) -> convoke::BoxFuture<'_, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
    fn inspected_by(&self, _: convoke::report::NodeInspector) { unreachable!() }
    fn ask_nodes(&self, _: convoke::report::NodeQuestion, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Vec<convoke::report::NodeAnswer>> { unreachable!() }
    fn backlog(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<u64, convoke::backend::transport::TransportError>> { unreachable!() }
    fn backlogs<'a>(&'a self, _: Option<&'a str>, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<convoke::report::Backlogs, convoke::backend::transport::TransportError>> { unreachable!() }
    fn delayed(&self, _: u64, _: usize, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::backend::transport::DelayedPage, convoke::backend::transport::TransportError>> { unreachable!() }
    fn find_delayed(&self, _: uuid::Uuid, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<Option<convoke::backend::transport::DelayedCommand>, convoke::backend::transport::TransportError>> { unreachable!() }
    fn enqueue_copy(&self, _: u128, _: convoke::backend::transport::Outgoing, _: std::time::SystemTime, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::backend::transport::Receipt, convoke::backend::transport::TransportError>> { unreachable!() }
    fn cancel_copies(&self, _: uuid::Uuid, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::backend::transport::Cancellation, convoke::backend::transport::TransportError>> { unreachable!() }
    fn broker_time(&self) -> Option<std::time::SystemTime> { unreachable!() }
    fn event_retention(&self) -> Option<std::time::Duration> { unreachable!() }
    fn find_published<'a>(&'a self, _: &'a [convoke::backend::transport::Outgoing], _: std::time::Duration, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<Vec<uuid::Uuid>, convoke::backend::transport::TransportError>> { unreachable!() }
    fn event_range(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::backend::transport::EventRange, convoke::backend::transport::TransportError>> { unreachable!() }
    fn last_event<'a>(&'a self, _: &'a [&'static str], _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<u64, convoke::backend::transport::TransportError>> { unreachable!() }
    fn read_events<'a>(&'a self, _: &'a [&'static str], _: u64, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<Box<dyn convoke::backend::transport::EventReader>, convoke::backend::transport::TransportError>> { unreachable!() }
    fn next_in_partition(&self, _: u8, _: u64, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<Option<convoke::backend::transport::ReadEvent>, convoke::backend::transport::TransportError>> { unreachable!() }
    fn serve(&self, _: convoke::backend::transport::ServeSpec, _: std::sync::Arc<dyn convoke::backend::transport::Serve>) -> convoke::BoxFuture<'_, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
    fn prepare_groups<'a>(&'a self, _: &'a convoke::backend::transport::GroupPlan) -> convoke::BoxFuture<'a, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
    fn consume(&self, _: convoke::backend::transport::ConsumeSpec, _: std::sync::Arc<dyn convoke::backend::transport::Consume>) -> convoke::BoxFuture<'_, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
    fn leave(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, convoke::backend::transport::LeaveReport> { unreachable!() }
    fn close(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, ()> { unreachable!() }
    fn abandon(&self) { unreachable!() }
    fn health(&self) -> convoke::backend::transport::TransportHealth { unreachable!() }
    fn warnings(&self) -> Vec<String> { unreachable!() }
}

impl convoke::behavior::Behavior for Least {
    fn around(&self, _: convoke::behavior::Delivery, _: convoke::behavior::Next<'_>) -> impl Future<Output = convoke::behavior::Delivered> + Send { async { unreachable!() } }
}

impl convoke::behavior::Behavior for Most {
    const ACCEPTS_BATCHES: bool = false;
    fn around(&self, _: convoke::behavior::Delivery, _: convoke::behavior::Next<'_>) -> impl Future<Output = convoke::behavior::Delivered> + Send { async { unreachable!() } }
}

impl convoke::cluster::Coordinator for Least {
    fn leadership(&self) -> tokio::sync::watch::Receiver<convoke::Leadership> { unreachable!() }
    fn confirm(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::Fence, convoke::NotLeader>> { unreachable!() }
    fn health(&self) -> convoke::cluster::CoordinatorHealth { unreachable!() }
    fn shutdown(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, ()> { unreachable!() }
}

impl convoke::cluster::Coordinator for Most {
    fn start(&self, _: &convoke::backend::transport::NodeIdentity, _: &dyn convoke::backend::transport::Transport) -> Result<(), convoke::Error> { unreachable!() }
    fn set_candidate(&self, _: bool) { unreachable!() }
    fn leadership(&self) -> tokio::sync::watch::Receiver<convoke::Leadership> { unreachable!() }
    fn confirm(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::Fence, convoke::NotLeader>> { unreachable!() }
    fn enter(&self, _: u64) -> Option<convoke::cluster::Tenure> { unreachable!() }
    fn forwarder(&self) -> Option<std::sync::Arc<dyn convoke::backend::coordinator::Forwarder>> { unreachable!() }
    fn serve_forwarded(&self, _: convoke::backend::coordinator::ForwardedRequests) { unreachable!() }
    fn ask_members(&self, _: convoke::report::NodeQuestion, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Vec<convoke::report::NodeAnswer>> { unreachable!() }
    fn health(&self) -> convoke::cluster::CoordinatorHealth { unreachable!() }
    fn resign(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, ()> { unreachable!() }
    fn shutdown(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, ()> { unreachable!() }
}
