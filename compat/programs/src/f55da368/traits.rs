//! Implementations of the public traits of f55da368; written from its rustdoc JSON.
#![allow(deprecated)]

/// Has only the required methods, so a new method without a default breaks it.
#[derive(Debug, Clone)]
struct Least;

/// Has every method, so a changed or removed one breaks it.
#[derive(Debug, Clone)]
struct Most;

impl convoke::Service for Least {
    fn from_state(_: &mut convoke::wiring::Wiring<'_>) -> Option<Self> { unreachable!() }
}

impl convoke::Service for Most {
    fn from_state(_: &mut convoke::wiring::Wiring<'_>) -> Option<Self> { unreachable!() }
}

impl convoke::Singleton for Least {
    fn run(&self, _: convoke::SingletonContext) -> impl Future<Output = Result<(), convoke::BoxError>> + Send { async { unreachable!() } }
}

impl convoke::Singleton for Most {
    fn run(&self, _: convoke::SingletonContext) -> impl Future<Output = Result<(), convoke::BoxError>> + Send { async { unreachable!() } }
}

impl convoke::backend::coordinator::Forwarder for Least {
    fn forward<'a>(&'a self, _: &'a convoke::LeaderInfo, _: convoke::backend::transport::Outgoing, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<convoke::backend::transport::Response, convoke::backend::transport::TransportError>> { unreachable!() }
}

impl convoke::backend::coordinator::Forwarder for Most {
    fn forward<'a>(&'a self, _: &'a convoke::LeaderInfo, _: convoke::backend::transport::Outgoing, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<convoke::backend::transport::Response, convoke::backend::transport::TransportError>> { unreachable!() }
}

impl convoke::backend::outbox::OutboxAdmin for Least {
    fn page<'a>(&'a self, _: convoke::backend::outbox::OutboxPart, _: Option<&'a str>, _: usize) -> convoke::BoxFuture<'a, Result<convoke::backend::outbox::OutboxPage, convoke::backend::store::StoreError>> { unreachable!() }
    fn count(&self) -> convoke::BoxFuture<'_, Result<[u64; 2], convoke::backend::store::StoreError>> { unreachable!() }
    fn retry<'a>(&'a self, _: &'a str) -> convoke::BoxFuture<'a, Result<bool, convoke::backend::store::StoreError>> { unreachable!() }
}

impl convoke::backend::outbox::OutboxAdmin for Most {
    fn page<'a>(&'a self, _: convoke::backend::outbox::OutboxPart, _: Option<&'a str>, _: usize) -> convoke::BoxFuture<'a, Result<convoke::backend::outbox::OutboxPage, convoke::backend::store::StoreError>> { unreachable!() }
    fn count(&self) -> convoke::BoxFuture<'_, Result<[u64; 2], convoke::backend::store::StoreError>> { unreachable!() }
    fn retry<'a>(&'a self, _: &'a str) -> convoke::BoxFuture<'a, Result<bool, convoke::backend::store::StoreError>> { unreachable!() }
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
    fn take<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: u16) -> convoke::BoxFuture<'a, Result<convoke::backend::outbox::SlotState, convoke::backend::store::StoreError>> { unreachable!() }
    fn settle<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: convoke::backend::outbox::SlotLease, _: &'a [convoke::backend::outbox::RowResult]) -> convoke::BoxFuture<'a, Result<convoke::backend::outbox::SlotState, convoke::backend::store::StoreError>> { unreachable!() }
    fn give_back<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: convoke::backend::outbox::SlotLease) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn drained<'a>(&'a self, _: &'a convoke::backend::outbox::RelaySettings, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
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
    fn ping(&self) -> convoke::BoxFuture<'_, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn warning(&self) -> Option<String> { unreachable!() }
    fn findings(&self, _: convoke::Profile) -> convoke::BoxFuture<'_, Vec<convoke::health::Finding>> { unreachable!() }
}

impl convoke::backend::store::InboxStore for Least {
    fn load<'a>(&'a self, _: &'a str) -> convoke::BoxFuture<'a, Result<Option<(bytes::Bytes, u64)>, convoke::backend::store::StoreError>> { unreachable!() }
    fn save<'a>(&'a self, _: &'a str, _: bytes::Bytes, _: Option<u64>) -> convoke::BoxFuture<'a, Result<u64, convoke::backend::store::StoreError>> { unreachable!() }
    fn remove<'a>(&'a self, _: &'a str) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
}

impl convoke::backend::store::InboxStore for Most {
    fn load<'a>(&'a self, _: &'a str) -> convoke::BoxFuture<'a, Result<Option<(bytes::Bytes, u64)>, convoke::backend::store::StoreError>> { unreachable!() }
    fn save<'a>(&'a self, _: &'a str, _: bytes::Bytes, _: Option<u64>) -> convoke::BoxFuture<'a, Result<u64, convoke::backend::store::StoreError>> { unreachable!() }
    fn remove<'a>(&'a self, _: &'a str) -> convoke::BoxFuture<'a, Result<(), convoke::backend::store::StoreError>> { unreachable!() }
    fn has_one_writer(&self) -> bool { unreachable!() }
    fn outlives_node(&self) -> bool { unreachable!() }
    fn as_any(&self) -> Option<&(dyn std::any::Any + Send + Sync)> { unreachable!() }
}

impl convoke::backend::transport::AnswerBody for Least {
    fn encode(&self, _: convoke::codec::Codec) -> Result<bytes::Bytes, convoke::codec::CodecError> { unreachable!() }
}

impl convoke::backend::transport::AnswerBody for Most {
    fn encode(&self, _: convoke::codec::Codec) -> Result<bytes::Bytes, convoke::codec::CodecError> { unreachable!() }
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
    fn window(&self) -> Option<convoke::backend::transport::InFlightWindow> { unreachable!() }
    fn needs_resume(&self) -> bool { unreachable!() }
    fn notice(&self, _: convoke::backend::transport::StreamNotice) { unreachable!() }
}

impl convoke::backend::transport::EventReader for Least {
    fn next(&mut self, _: usize, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<Vec<convoke::backend::transport::ReadEvent>, convoke::backend::transport::TransportError>> { unreachable!() }
}

impl convoke::backend::transport::EventReader for Most {
    fn next(&mut self, _: usize, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<Vec<convoke::backend::transport::ReadEvent>, convoke::backend::transport::TransportError>> { unreachable!() }
}

impl convoke::backend::transport::MessageBody for Least {
    fn name(&self) -> &'static str { unreachable!() }
    fn codec(&self) -> convoke::codec::Codec { unreachable!() }
    fn encode(&self, _: convoke::codec::Codec) -> Result<bytes::Bytes, convoke::codec::CodecError> { unreachable!() }
    fn validate(&self) -> Result<(), convoke::Invalid> { unreachable!() }
    fn key(&self) -> Option<String> { unreachable!() }
}

impl convoke::backend::transport::MessageBody for Most {
    fn name(&self) -> &'static str { unreachable!() }
    fn codec(&self) -> convoke::codec::Codec { unreachable!() }
    fn encode(&self, _: convoke::codec::Codec) -> Result<bytes::Bytes, convoke::codec::CodecError> { unreachable!() }
    fn validate(&self) -> Result<(), convoke::Invalid> { unreachable!() }
    fn key(&self) -> Option<String> { unreachable!() }
}

impl convoke::backend::transport::ParkingStore for Least {
    fn look<'a>(&'a self, _: &'a convoke::backend::transport::ParkingKey, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<convoke::backend::transport::ParkingState, convoke::backend::transport::TransportError>> { unreachable!() }
    fn hold<'a>(&'a self, _: &'a convoke::backend::transport::ParkingKey, _: Option<uuid::Uuid>, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
    fn park<'a>(&'a self, _: &'a convoke::backend::transport::ParkingKey, _: convoke::dead_letter::DeadLetter, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<bool, convoke::backend::transport::TransportError>> { unreachable!() }
    fn unpark<'a>(&'a self, _: &'a convoke::backend::transport::ParkingKey, _: u64, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
}

impl convoke::backend::transport::ParkingStore for Most {
    fn look<'a>(&'a self, _: &'a convoke::backend::transport::ParkingKey, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<convoke::backend::transport::ParkingState, convoke::backend::transport::TransportError>> { unreachable!() }
    fn hold<'a>(&'a self, _: &'a convoke::backend::transport::ParkingKey, _: Option<uuid::Uuid>, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
    fn park<'a>(&'a self, _: &'a convoke::backend::transport::ParkingKey, _: convoke::dead_letter::DeadLetter, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<bool, convoke::backend::transport::TransportError>> { unreachable!() }
    fn unpark<'a>(&'a self, _: &'a convoke::backend::transport::ParkingKey, _: u64, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
}

impl convoke::backend::transport::Serve for Least {
    fn serve(&self, _: convoke::backend::transport::Incoming) -> convoke::BoxFuture<'static, convoke::backend::transport::Response> { unreachable!() }
}

impl convoke::backend::transport::Serve for Most {
    fn serve(&self, _: convoke::backend::transport::Incoming) -> convoke::BoxFuture<'static, convoke::backend::transport::Response> { unreachable!() }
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
    fn request_node<'a>(&'a self, _: &'a str, _: convoke::backend::transport::Outgoing, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<convoke::backend::transport::Response, convoke::backend::transport::TransportError>> { unreachable!() }
    fn serve_node(&self, _: std::sync::Arc<dyn convoke::backend::transport::Serve>) -> convoke::BoxFuture<'_, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
    fn inspected_by(&self, _: convoke::report::NodeInspector) { unreachable!() }
    fn ask_nodes(&self, _: convoke::report::NodeQuestion, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Vec<convoke::report::NodeAnswer>> { unreachable!() }
    fn backlog(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<u64, convoke::backend::transport::TransportError>> { unreachable!() }
    fn backlogs<'a>(&'a self, _: Option<&'a str>, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<convoke::report::Backlogs, convoke::backend::transport::TransportError>> { unreachable!() }
    fn delayed(&self, _: u64, _: usize, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::backend::transport::DelayedPage, convoke::backend::transport::TransportError>> { unreachable!() }
    fn event_retention(&self) -> Option<std::time::Duration> { unreachable!() }
    fn find_published<'a>(&'a self, _: &'a [convoke::backend::transport::Outgoing], _: std::time::Duration, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<Vec<uuid::Uuid>, convoke::backend::transport::TransportError>> { unreachable!() }
    fn event_range(&self, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<convoke::backend::transport::EventRange, convoke::backend::transport::TransportError>> { unreachable!() }
    fn last_event<'a>(&'a self, _: &'a [&'static str], _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<u64, convoke::backend::transport::TransportError>> { unreachable!() }
    fn read_events<'a>(&'a self, _: &'a [&'static str], _: u64, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<Box<dyn convoke::backend::transport::EventReader>, convoke::backend::transport::TransportError>> { unreachable!() }
    fn serve(&self, _: convoke::backend::transport::ServeSpec, _: std::sync::Arc<dyn convoke::backend::transport::Serve>) -> convoke::BoxFuture<'_, Result<(), convoke::backend::transport::TransportError>> { unreachable!() }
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

impl convoke::cluster::Image for Least {
    fn write(&self, _: &mut dyn std::io::Write) -> std::io::Result<()> { unreachable!() }
}

impl convoke::cluster::Image for Most {
    fn write(&self, _: &mut dyn std::io::Write) -> std::io::Result<()> { unreachable!() }
}

impl convoke::dead_letter::DeadLetters for Least {
    fn list<'a>(&'a self, _: &'a convoke::dead_letter::DeadLetterFilter, _: u64, _: usize, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<convoke::dead_letter::DeadLetterPage, convoke::backend::transport::TransportError>> { unreachable!() }
    fn show(&self, _: u64, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<Option<convoke::dead_letter::StoredDeadLetter>, convoke::backend::transport::TransportError>> { unreachable!() }
    fn replay(&self, _: u64, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<bool, convoke::backend::transport::TransportError>> { unreachable!() }
    fn discard(&self, _: u64, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<bool, convoke::backend::transport::TransportError>> { unreachable!() }
}

impl convoke::dead_letter::DeadLetters for Most {
    fn list<'a>(&'a self, _: &'a convoke::dead_letter::DeadLetterFilter, _: u64, _: usize, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<convoke::dead_letter::DeadLetterPage, convoke::backend::transport::TransportError>> { unreachable!() }
    fn show(&self, _: u64, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<Option<convoke::dead_letter::StoredDeadLetter>, convoke::backend::transport::TransportError>> { unreachable!() }
    fn replay(&self, _: u64, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<bool, convoke::backend::transport::TransportError>> { unreachable!() }
    fn replay_on<'a>(&'a self, _: u64, _: Option<&'a str>, _: tokio::time::Instant) -> convoke::BoxFuture<'a, Result<convoke::dead_letter::ReplayOutcome, convoke::backend::transport::TransportError>> { unreachable!() }
    fn discard(&self, _: u64, _: tokio::time::Instant) -> convoke::BoxFuture<'_, Result<bool, convoke::backend::transport::TransportError>> { unreachable!() }
}

impl convoke::request::StepTransaction for Least {
    fn begin(_: Option<&(dyn std::any::Any + Send + Sync)>, _: &convoke::Context) -> impl Future<Output = Result<Self, convoke::backend::store::StoreError>> + Send { async { unreachable!() } }
}

impl convoke::request::StepTransaction for Most {
    fn begin(_: Option<&(dyn std::any::Any + Send + Sync)>, _: &convoke::Context) -> impl Future<Output = Result<Self, convoke::backend::store::StoreError>> + Send { async { unreachable!() } }
}

impl convoke::wiring::Handlers for Least {
    fn register(self: std::sync::Arc<Self>, _: &mut convoke::wiring::Registry) { unreachable!() }
}

impl convoke::wiring::Handlers for Most {
    fn register(self: std::sync::Arc<Self>, _: &mut convoke::wiring::Registry) { unreachable!() }
}

impl convoke::wiring::SingletonOutcome for Least {
    fn ended(self) -> Result<(), convoke::BoxError> { unreachable!() }
}

impl convoke::wiring::SingletonOutcome for Most {
    fn ended(self) -> Result<(), convoke::BoxError> { unreachable!() }
}

impl convoke_conformance::transport::Fixture for Least {
    fn transport(&self) -> impl Future<Output = std::sync::Arc<dyn convoke::backend::transport::Transport>> { async { unreachable!() } }
}

impl convoke_conformance::transport::Fixture for Most {
    fn transport(&self) -> impl Future<Output = std::sync::Arc<dyn convoke::backend::transport::Transport>> { async { unreachable!() } }
    fn identity(&self, _: &str) -> convoke::backend::transport::NodeIdentity { unreachable!() }
    fn message_bytes_max(&self) -> Option<usize> { unreachable!() }
}
