//! The contracts that transports, stores and coordinators keep, and the tools they share. Applications need none of it.
//!
//! `convoke-conformance` checks the contracts of stores and transports: a new one is a fixture and one line. The guide's page "A backend of
//! your own" shows the way.
pub mod accept;
pub mod backoff;
pub mod duration;
pub mod sync;
pub mod telemetry;
pub mod trace;

/// A message broker: requests, events, enqueued commands and dead letters.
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

/// Idempotency and inbox: who runs what, how it ended, and how far each node has come.
pub mod store {
    pub use crate::store::{
        Claim, ClaimHolder, ClaimKey, Claimed, IdempotencyStore, InboxStore, StoreError, StoreErrorKind,
        StoredOutcome,
    };
}

/// The outbox: messages that are recorded with the outcome of their handler, and then relayed to the broker.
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

/// Leadership: who leads, and how a request gets there.
pub mod coordinator {
    pub use crate::{
        coordinator::{Coordinator, CoordinatorHealth, Tenure},
        forward::{ForwardedRequests, Forwarder, frame},
    };
}
