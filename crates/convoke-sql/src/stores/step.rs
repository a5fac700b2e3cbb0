//! A [`Tx`] as the transaction of a workflow step.
use std::any::Any;

use convoke_core::{Context, backend::store::StoreError, request::StepTransaction};

use crate::{Stores, Tx, database::SqlDatabase};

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
