//! The paths of release 0.1.0. The crate root re-exports them and hides them from the documentation.
//!
//! An item that only moved is re-exported, which Rust cannot deprecate. A deprecated alias would be a second item of
//! the same name, and so ambiguous in a program that imports both the root and the item's module with `*`.
#![allow(missing_docs, reason = "each item is documented under its current name")]

use std::fmt;

pub use crate::{
    __private::Sole,
    backend::coordinator::{Coordinator, CoordinatorHealth, Forwarder, Tenure, frame},
    backend::outbox::{Committed, OutboxStore, RowInfo, Writes},
    backend::store::{
        Claim, ClaimKey, Claimed, IdempotencyStore as ClaimStore, InboxStore as MarkStore, StoreError,
        StoreErrorKind, StoredOutcome,
    },
    backend::transport::{
        Capability, Consume, ConsumeSpec, Envelope, EnvelopeError, Expiry, Headers, Incoming, LeaveReport,
        NodeIdentity, Outgoing, PARKED_MAX, ParkingStore as Parking, Payload, Position, Receipt, Serve,
        ServeSpec, Settled, Transport, TransportError, TransportErrorKind, TransportHealth, WireFailure,
    },
    backend::{duration, trace},
    behavior::{Answer, Behavior, ConcurrencyLimit, Delivered, Delivery, Next, NextService, Retry, Timeout},
    codec::{Codec, CodecError, CodecErrorKind, Limits, fingerprint},
    dead_letter::{DeadLetter, DeadLetters, Replay},
    description::{Described, Description, Runs},
    health::{
        ClusterHealth, Dependency, Finding, Health, OutboxLag, Severity, SingletonHealth, SingletonState,
        StopNotice,
    },
    in_process::{Bus, Faults, InProcess, InProcessStores, stores_in_process},
    request::{Call, Enqueue, Enqueued, Publish, Replied, Sending},
    wiring::{
        BuildError, Built, HandlerSpec, Handlers, Kind, Leader, Need, OnDead, OnStoreError, Options,
        Registry, SingletonOutcome as Ended, Wiring, kind,
    },
};

#[deprecated(note = "use `backend::transport::Response`")]
pub type Answered = crate::backend::transport::Response;
#[deprecated(note = "use `backend::transport::Subscription`")]
pub type Audience = crate::backend::transport::Subscription;
#[deprecated(note = "use `backend::outbox::RowBatch`")]
pub type Batch = crate::backend::outbox::RowBatch;
#[deprecated(note = "use `backend::outbox::RoutingKey`")]
pub type Beside<'a> = crate::backend::outbox::RoutingKey<'a>;
#[deprecated(note = "use `backend::outbox::OutboxCommit`")]
pub type Commit<'a> = crate::backend::outbox::OutboxCommit<'a>;
#[deprecated(note = "use `wiring::ExpectedMessage`")]
pub type Expected = crate::wiring::ExpectedMessage;
#[deprecated(note = "use `DeliveryError`")]
pub type Failed = crate::DeliveryError;
#[deprecated(note = "use `backend::outbox::SlotLease`")]
pub type Hold = crate::backend::outbox::SlotLease;
#[deprecated(note = "use `backend::store::ClaimHolder`")]
pub type Holder = crate::backend::store::ClaimHolder;
#[deprecated(note = "use `dead_letter::StoredDeadLetter`")]
pub type Letter = crate::dead_letter::StoredDeadLetter;
#[deprecated(note = "use `dead_letter::DeadLetterFilter`")]
pub type LetterFilter = crate::dead_letter::DeadLetterFilter;
#[deprecated(note = "use `dead_letter::DeadLetterPage`")]
pub type LetterPage = crate::dead_letter::DeadLetterPage;
#[deprecated(note = "use `backend::outbox::RelaySettings`")]
pub type Outbox = crate::backend::outbox::RelaySettings;
#[deprecated(note = "use `backend::transport::ParkingState`")]
pub type Parked = crate::backend::transport::ParkingState;
#[deprecated(note = "use `backend::transport::ParkingKey`")]
pub type Place = crate::backend::transport::ParkingKey;
#[deprecated(note = "use `backend::outbox::CompletionRecord`")]
pub type Record<'a> = crate::backend::outbox::CompletionRecord<'a>;
#[deprecated(note = "use `backend::outbox::StagedRow`")]
pub type Row = crate::backend::outbox::StagedRow;
#[deprecated(note = "use `backend::outbox::RowResult`")]
pub type Settle = crate::backend::outbox::RowResult;
#[deprecated(note = "use `backend::outbox::CommitReceipt`")]
pub type Stored = crate::backend::outbox::CommitReceipt;
#[deprecated(note = "use `backend::outbox::SlotState`")]
pub type Taken = crate::backend::outbox::SlotState;
#[deprecated(note = "use `backend::outbox::RelayOwner`")]
pub type Turn = crate::backend::outbox::RelayOwner;

#[deprecated(note = "use `backend::transport::PARTITIONS`")]
pub const LANES: u8 = crate::backend::transport::PARTITIONS;
#[deprecated(note = "use `backend::transport::PARTITION_UNKEYED`")]
pub const LANE_UNKEYED: u8 = crate::backend::transport::PARTITION_UNKEYED;
#[deprecated(note = "use `dead_letter::DEAD_LETTER_PAGE_MAX`")]
pub const LETTER_PAGE_MAX: usize = crate::dead_letter::DEAD_LETTER_PAGE_MAX;

#[deprecated(note = "use `backend::transport::partition_of`")]
pub fn lane_of(key: &str) -> u8 {
    crate::backend::transport::partition_of(key)
}

// These two are subtraits, because every message implements the real ones. If `use convoke::*` brought those into
// scope, `message.validate()` and `message.key()` would be ambiguous.
#[deprecated(note = "use `backend::transport::MessageBody`")]
pub trait MessageBody: crate::backend::transport::MessageBody {}
#[deprecated(note = "use `backend::transport::AnswerBody`")]
pub trait AnswerBody: crate::backend::transport::AnswerBody {}

#[expect(deprecated, reason = "implements the deprecated trait")]
impl<T: crate::backend::transport::MessageBody + ?Sized> MessageBody for T {}
#[expect(deprecated, reason = "implements the deprecated trait")]
impl<T: crate::backend::transport::AnswerBody + ?Sized> AnswerBody for T {}

impl Committed {
    #[doc(hidden)]
    #[deprecated(note = "use `Committed::Conflict`")]
    #[expect(non_upper_case_globals, reason = "stands in for a variant")]
    pub const Overtaken: Self = Self::Conflict;
}

impl fmt::Display for crate::backend::outbox::WaitingRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.info.as_ref().map_or("unreadable", |info| &info.name);
        write!(f, "{} {name} {}", self.place, self.id)?;
        self.problem.as_ref().map_or(Ok(()), |problem| write!(f, ": {problem}"))
    }
}
