//! Traits and helpers for implementing transports, stores and coordinators. Applications do not need this
//! module.
//!
//! The `convoke-conformance` crate tests that a store or transport meets its contract. See "Custom backends"
//! in the manual.
pub mod accept;
pub mod backoff;
pub mod duration;
pub mod sync;
pub mod telemetry;
pub mod trace;

/// The interface to a message broker: requests, events, enqueued commands and dead letters.
pub mod transport {
    pub use crate::{
        envelope::{Envelope, EnvelopeError, Expiry, Headers},
        error::WireFailure,
        log_limit::LogLimit,
        parking::{PARKED_MAX, ParkingKey, ParkingState, ParkingStore},
        payload::{AnswerBody, MessageBody, Payload},
        transport::{
            Capability, CatchUpRounds, Consume, ConsumeSpec, Incoming, LeaveReport, NodeIdentity, Outgoing,
            PARTITION_UNKEYED, PARTITIONS, Position, Receipt, Response, ResumePoint, Serve, ServeSpec,
            Settled, StreamGap, StreamMark, StreamNotice, Subscription, Transport, TransportError,
            TransportErrorKind, TransportHealth, partition_of,
        },
    };
}

/// The idempotency store, which holds claims and outcomes, and the inbox store, which holds checkpoints.
pub mod store {
    pub use crate::store::{
        Claim, ClaimHolder, ClaimKey, Claimed, IdempotencyStore, InboxStore, StoreError, StoreErrorKind,
        StoredOutcome,
    };
}

/// The transactional outbox, which commits messages with a handler's outcome and then relays them to the
/// broker.
pub mod outbox {
    pub use crate::{
        outbox::{OutboxAdmin, OutboxPage, OutboxPart, RowInfo, WaitingRow, unknown_place},
        store::{
            CommitReceipt, Committed, CompletionRecord, OutboxCommit, OutboxStore, RelayOwner, RelaySettings,
            RoutingKey, RowBatch, RowResult, RowsBySlot, SlotLease, SlotState, SplitCommit, StagedRow,
            Writes,
        },
    };
}

/// Leader election, and forwarding requests to the leader.
pub mod coordinator {
    pub use crate::{
        coordinator::{Coordinator, CoordinatorHealth, Tenure},
        forward::{ForwardedRequests, Forwarder, frame},
    };
}
