//! The statements that read and change claims, checkpoints and outbox rows.
mod claim_batch;
pub(crate) mod claim_updates;
pub(crate) mod claims;
pub(crate) mod deferred;
pub(crate) mod inbox;
pub(crate) mod outbox;
pub(crate) mod outbox_append;
mod outbox_drain;
mod outbox_settle;
mod renewal;
