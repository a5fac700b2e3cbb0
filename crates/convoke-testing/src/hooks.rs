//! A delegating test double for stores and transports.
//!
//! Convoke's own tests use it, and it is not part of the public API. Implement the [`Hooks`] that a test needs and wrap a real
//! backend with [`hooked_stores`] or [`hooked_transport`]. All other calls are forwarded.

mod stores;
mod transport;

use std::{fmt, sync::Arc};

use convoke_core::{
    BoxFuture, Stores,
    backend::{
        outbox::{OutboxCommit, OutboxStore, RelaySettings, RoutingKey, SlotState, SplitCommit, Writes},
        store::{Claim, ClaimHolder, ClaimKey, Claimed, StoreError},
        transport::{Consume, ConsumeSpec, Outgoing, Receipt, Transport, TransportError},
    },
};
use tokio::time::Instant;

/// A call to the wrapped store. It has no effect until it is awaited.
pub type Call<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// The calls that a test can intercept. Each default forwards the call unchanged.
pub trait Hooks: Send + Sync + 'static {
    /// Surrounds every fallible store call whose own hook is not implemented.
    fn store<T: Send>(&self, call: Call<'_, T>) -> impl Future<Output = Result<T, StoreError>> + Send {
        call
    }

    /// Surrounds `IdempotencyStore::claim`.
    fn claim(
        &self,
        _key: &ClaimKey,
        _claim: Claim,
        call: Call<'_, Claimed>,
    ) -> impl Future<Output = Result<Claimed, StoreError>> + Send {
        self.store(call)
    }

    /// Surrounds `IdempotencyStore::renew`.
    fn renew(&self, call: Call<'_, bool>) -> impl Future<Output = Result<bool, StoreError>> + Send {
        self.store(call)
    }

    /// Surrounds `IdempotencyStore::complete`.
    fn complete(
        &self,
        _key: &ClaimKey,
        _holder: ClaimHolder,
        call: Call<'_, bool>,
    ) -> impl Future<Output = Result<bool, StoreError>> + Send {
        self.store(call)
    }

    /// Surrounds `InboxStore::load`.
    fn load<T: Send>(&self, call: Call<'_, T>) -> impl Future<Output = Result<T, StoreError>> + Send {
        self.store(call)
    }

    /// Surrounds `InboxStore::save`.
    fn save(
        &self,
        _scope: &str,
        _expected: Option<u64>,
        call: Call<'_, u64>,
    ) -> impl Future<Output = Result<u64, StoreError>> + Send {
        self.store(call)
    }

    /// Surrounds `InboxStore::remove`.
    fn remove(
        &self,
        _scope: &str,
        call: Call<'_, ()>,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        self.store(call)
    }

    /// Replaces `OutboxStore::check`.
    ///
    /// # Errors
    /// Returns an error if the writes cannot be committed.
    fn check(
        &self,
        inner: &dyn OutboxStore,
        writes: &Writes,
        routing: RoutingKey<'_>,
    ) -> Result<(), StoreError> {
        inner.check(writes, routing)
    }

    /// Replaces `OutboxStore::commit_by_key`, through which a node makes every commit.
    fn commit(
        &self,
        inner: &dyn OutboxStore,
        outbox: &RelaySettings,
        commit: OutboxCommit<'_>,
    ) -> impl Future<Output = Result<SplitCommit, StoreError>> + Send {
        async move { self.store(Box::pin(async move { inner.commit_by_key(outbox, commit).await })).await }
    }

    /// Surrounds `OutboxStore::settle`.
    fn settle(
        &self,
        call: Call<'_, SlotState>,
    ) -> impl Future<Output = Result<SlotState, StoreError>> + Send {
        self.store(call)
    }

    /// Replaces `Transport::publish`.
    fn publish(
        &self,
        inner: &Arc<dyn Transport>,
        message: Outgoing,
        deadline: Instant,
    ) -> impl Future<Output = Result<Receipt, TransportError>> + Send {
        inner.publish(message, deadline)
    }

    /// Surrounds `Transport::enqueue`, which has no effect until it is awaited.
    fn enqueue(
        &self,
        call: BoxFuture<'_, Result<Receipt, TransportError>>,
    ) -> impl Future<Output = Result<Receipt, TransportError>> + Send {
        call
    }

    /// Returns the consumer that `Transport::consume` gets.
    fn consumer(&self, _spec: &ConsumeSpec, consume: Arc<dyn Consume>) -> Arc<dyn Consume> {
        consume
    }
}

/// A backend whose calls pass through [`Hooks`].
pub struct Hooked<T: ?Sized, H> {
    inner: Arc<T>,
    hooks: Arc<H>,
}

/// Wraps each of the stores. The result acts as stores on a server do: it is shared, and it outlives the node.
pub fn hooked_stores<H: Hooks>(inner: Stores, hooks: Arc<H>) -> Stores {
    fn hooked<T: ?Sized, H>(inner: Arc<T>, hooks: &Arc<H>) -> Arc<Hooked<T, H>> {
        Arc::new(Hooked { inner, hooks: Arc::clone(hooks) })
    }
    Stores {
        idempotency: hooked(inner.idempotency, &hooks),
        inbox: hooked(inner.inbox, &hooks),
        awaited: hooked(inner.awaited, &hooks),
        outbox: inner.outbox.map(|outbox| hooked(outbox, &hooks) as _),
    }
}

/// Wraps a transport. Calls to the node's own handlers pass through the wrapper too.
pub fn hooked_transport<H: Hooks>(inner: impl Transport, hooks: Arc<H>) -> Hooked<dyn Transport, H> {
    Hooked { inner: Arc::new(inner), hooks }
}

impl<T: ?Sized, H> fmt::Debug for Hooked<T, H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hooked").finish_non_exhaustive()
    }
}
