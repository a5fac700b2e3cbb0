//! The names of release 0.1.0. The crate root re-exports them and hides them from the documentation.
#![allow(missing_docs, reason = "each item is documented under its current name")]

use convoke_core::{
    BoxFuture,
    backend::{
        outbox::{self, OutboxPart},
        store::StoreError,
    },
};

use crate::outbox_admin::ServiceOutbox;

pub use outbox::OutboxPage;

#[deprecated(note = "use the trait `backend::outbox::OutboxAdmin`")]
pub type OutboxAdmin = ServiceOutbox;
#[deprecated(note = "use `backend::outbox::WaitingRow`")]
pub type OutboxRow = outbox::WaitingRow;
#[deprecated(note = "use `LuaScript`")]
pub type Script = crate::LuaScript;

#[deprecated(note = "use `CHECKPOINT_BYTES_MAX`")]
pub const MARK_BYTES_MAX: usize = crate::CHECKPOINT_BYTES_MAX;

// `count` and `retry` repeat the trait's methods for programs that do not import the trait.
#[doc(hidden)]
impl ServiceOutbox {
    #[deprecated(note = "use `OutboxAdmin::page` with `OutboxPart::Waiting`")]
    pub async fn waiting(&self, after: Option<&str>, limit: usize) -> Result<OutboxPage, StoreError> {
        outbox::OutboxAdmin::page(self, OutboxPart::Waiting, after, limit).await
    }

    #[deprecated(note = "use `OutboxAdmin::page` with `OutboxPart::SetAside`")]
    pub async fn parked(&self, after: Option<&str>, limit: usize) -> Result<OutboxPage, StoreError> {
        outbox::OutboxAdmin::page(self, OutboxPart::SetAside, after, limit).await
    }

    pub fn count(&self) -> BoxFuture<'_, Result<[u64; 2], StoreError>> {
        outbox::OutboxAdmin::count(self)
    }

    pub fn retry<'a>(&'a self, place: &'a str) -> BoxFuture<'a, Result<bool, StoreError>> {
        outbox::OutboxAdmin::retry(self, place)
    }
}
