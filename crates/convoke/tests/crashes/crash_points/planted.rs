//! What the outside does wrong on purpose, to see that the checks notice: stores and a bus with a planted fault.
use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex},
};

use convoke::{
    BoxFuture, Stores,
    backend::{
        outbox::{OutboxCommit, OutboxStore, RelaySettings, RoutingKey, SlotState, SplitCommit, Writes},
        store::{Claim, ClaimHolder, ClaimKey, Claimed, StoreError},
        transport::{Envelope, Outgoing, Receipt, Transport, TransportError},
    },
    in_process::InProcessStores,
};
use convoke_testing::hooks::{Call, Hooks, hooked_stores};
use tokio::time::Instant;
use uuid::Uuid;

/// What the outside does wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Planted {
    Nothing,
    /// Completions are acknowledged and not stored.
    CompletesNothing,
    /// Checkpoints are acknowledged and not stored.
    CheckpointsNothing,
    /// A claim that is taken over forgets the id of the first message.
    ForgetsTheFirstId,
    /// Each publication gets an id of its own.
    PublishesUnderNewIds,
    /// Enqueued commands are acknowledged and not stored.
    EnqueuesNothing,
    /// Outcomes and checkpoints are stored without the rows that go with them.
    ForgetsRows,
    /// Published rows stay in the outbox.
    SettlesNothing,
}

/// Stores of all lives, and the keys that were claimed in them.
#[derive(Default)]
pub(crate) struct Shelf {
    pub(crate) inner: Arc<InProcessStores>,
    pub(crate) claimed: Mutex<HashMap<ClaimKey, u128>>,
    /// What becomes of the next calls that record something or read a checkpoint, in order. All later ones are answered.
    pub(crate) next: Mutex<VecDeque<StoreAnswer>>,
    /// The sum of all [`Deposit`]s that were recorded.
    pub(crate) balance: Mutex<u32>,
}

/// What becomes of a call to the stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreAnswer {
    /// The call takes effect, and its answer is lost.
    Lost,
    /// The call does not reach the stores.
    Away,
    /// The stores will not take it.
    Refused,
    /// The outbox has no room.
    Full,
}

/// A write of the application's own, for these stores.
pub(crate) struct Deposit(pub(crate) u32);

impl Shelf {
    async fn answer<T>(&self, call: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
        // only a commit meets a full outbox
        let next = self.next.lock().unwrap().pop_front_if(|next| *next != StoreAnswer::Full);
        match next {
            None => call.await,
            Some(StoreAnswer::Lost) => {
                call.await?;
                Err(StoreError::unavailable("the answer was lost"))
            }
            Some(StoreAnswer::Away) => Err(StoreError::unavailable("no connection")),
            Some(StoreAnswer::Refused) => Err(StoreError::refused("read only")),
            Some(StoreAnswer::Full) => unreachable!("it was left for a commit"),
        }
    }

    async fn commit(
        &self,
        outbox: &RelaySettings,
        commit: OutboxCommit<'_>,
    ) -> Result<SplitCommit, StoreError> {
        let committed =
            OutboxStore::commit_by_key(&*self.inner, outbox, OutboxCommit { writes: &[], ..commit }).await?;
        if matches!(committed, SplitCommit::Stored(_)) {
            let deposits = commit.writes.iter().filter_map(|writes| writes.get::<Deposit>());
            *self.balance.lock().unwrap() += deposits.map(|deposit| deposit.0).sum::<u32>();
        }
        Ok(committed)
    }
}

/// The stores and the way to the bus, with a fault.
pub(crate) struct PlantedHooks {
    pub(crate) shelf: Arc<Shelf>,
    pub(crate) planted: Planted,
}

impl PlantedHooks {
    /// For a node: with an outbox, or without.
    pub(crate) fn stores(self: Arc<Self>, outbox: bool) -> Stores {
        let inner = || self.shelf.inner.clone();
        let outbox = outbox.then(|| inner() as _);
        hooked_stores(Stores { idempotency: inner(), inbox: inner(), awaited: inner(), outbox }, self)
    }
}

impl Hooks for PlantedHooks {
    async fn claim(
        &self,
        key: &ClaimKey,
        claim: Claim,
        call: Call<'_, Claimed>,
    ) -> Result<Claimed, StoreError> {
        self.shelf.claimed.lock().unwrap().insert(key.clone(), claim.fingerprint);
        Ok(match call.await? {
            Claimed::Owned { fence, attempt, .. } if self.planted == Planted::ForgetsTheFirstId => {
                Claimed::Owned { fence, attempt, message_id: Uuid::now_v7() }
            }
            other => other,
        })
    }
    async fn complete(&self, _: &ClaimKey, _: ClaimHolder, call: Call<'_, bool>) -> Result<bool, StoreError> {
        if self.planted == Planted::CompletesNothing { Ok(true) } else { self.shelf.answer(call).await }
    }
    async fn load<T: Send>(&self, call: Call<'_, T>) -> Result<T, StoreError> {
        self.shelf.answer(call).await
    }
    async fn save(&self, _: &str, expected: Option<u64>, call: Call<'_, u64>) -> Result<u64, StoreError> {
        if self.planted == Planted::CheckpointsNothing { Ok(expected.unwrap_or(0) + 1) } else { call.await }
    }
    fn check(&self, _: &dyn OutboxStore, writes: &Writes, _: RoutingKey<'_>) -> Result<(), StoreError> {
        writes.get::<Deposit>().map(|_| ()).ok_or_else(|| StoreError::refused("these stores take deposits"))
    }
    async fn commit(
        &self,
        _: &dyn OutboxStore,
        outbox: &RelaySettings,
        commit: OutboxCommit<'_>,
    ) -> Result<SplitCommit, StoreError> {
        let commit = match self.planted {
            Planted::ForgetsRows => OutboxCommit { rows: &[], ..commit },
            _ => commit,
        };
        if self.shelf.next.lock().unwrap().pop_front_if(|next| *next == StoreAnswer::Full).is_some() {
            return Ok(SplitCommit::Full);
        }
        self.shelf.answer(self.shelf.commit(outbox, commit)).await
    }
    async fn settle(&self, call: Call<'_, SlotState>) -> Result<SlotState, StoreError> {
        if self.planted == Planted::SettlesNothing { Ok(SlotState::default()) } else { call.await }
    }
    async fn publish(
        &self,
        inner: &Arc<dyn Transport>,
        mut message: Outgoing,
        by: Instant,
    ) -> Result<Receipt, TransportError> {
        if self.planted == Planted::PublishesUnderNewIds {
            message.envelope = Envelope::with_id(Uuid::now_v7());
        }
        inner.publish(message, by).await
    }
    async fn enqueue(
        &self,
        call: BoxFuture<'_, Result<Receipt, TransportError>>,
    ) -> Result<Receipt, TransportError> {
        let pretends = self.planted == Planted::EnqueuesNothing;
        if pretends { Ok(Receipt { sequence: 1, duplicate: false }) } else { call.await }
    }
}
