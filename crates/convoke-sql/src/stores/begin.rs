//! The ways in which a handler gets a [`Tx`]: from the stores, as its argument, or as that of a workflow step.
use std::any::Any;

use convoke_core::{
    Context, Extract, Fault,
    backend::store::{StoreError, StoreErrorKind},
    request::StepTransaction,
    wiring::{Need, Wiring},
};

use super::Stores;
use crate::{database::SqlDatabase, transaction::Tx};

impl<D: SqlDatabase> Stores<D> {
    /// Starts a transaction that commits with the running handler's outcome. Use it in code that the handler
    /// calls.
    ///
    /// Each attempt can start one transaction, and must drop it before the handler returns.
    ///
    /// # Errors
    /// Returns `Unavailable` if the database is unreachable or read-only, or if no connection becomes free in time. Pass that
    /// error on with `?`: it does not use up an attempt. Returns `Refused` if the handler is a `view`, which cannot write.
    /// In edition 2027, an event handler also needs `group` or `every_node`.
    pub async fn begin(&self, cx: &Context) -> Result<Tx<D>, StoreError> {
        self.inner.transactions.begin(cx).await
    }
}

impl<D: SqlDatabase> Extract for Tx<D> {
    type Prepared = Stores<D>;
    const ACCEPTS_BATCHES: bool = true;

    fn prepare(wiring: &mut Wiring<'_>, need: Need) -> Option<Stores<D>> {
        wiring.note_transaction();
        wiring.get(need)
    }

    async fn extract(stores: &Stores<D>, cx: &Context) -> Result<Self, Fault> {
        as_argument(stores.begin(cx).await, cx).await
    }

    async fn check_replay(_: &Stores<D>, _: &Context) -> Result<(), Fault> {
        Ok(())
    }
}

/// Returns a handler's transaction argument, unless it could not begin or its job was cancelled while it waited.
pub(crate) async fn as_argument<T>(begun: Result<T, StoreError>, cx: &Context) -> Result<T, Fault> {
    let tx = begun.map_err(|error| {
        if error.kind() == StoreErrorKind::Unavailable { Fault::unstarted(error) } else { Fault::new(error) }
    })?;
    cx.check_not_cancelled().await?;
    Ok(tx)
}

impl<D: SqlDatabase> StepTransaction for Tx<D> {
    async fn begin(store: Option<&(dyn Any + Send + Sync)>, cx: &Context) -> Result<Self, StoreError> {
        match store.and_then(|store| store.downcast_ref::<Stores<D>>()) {
            Some(stores) => stores.begin(cx).await,
            None => Err(StoreError::refused(format!(
                "a step with a `Tx` needs the stores on {}: pass them to `.stores(..)`",
                D::LABEL
            ))),
        }
    }
}
