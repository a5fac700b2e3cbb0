//! A handler's own transaction, which commits with its outcome and its events.
use std::{
    fmt,
    ops::{Deref, DerefMut},
    sync::Arc,
};

use convoke_core::{
    Context, Extract, Fault,
    backend::{outbox::Writes, store::StoreError, sync::Mutex},
    wiring::{Need, Wiring},
};
use sqlx::Transaction;
use tokio::time::timeout_at;

use crate::{
    Stores,
    database::{Durability, SqlDatabase},
    error::store_error,
    stores::{IDLE_MAX, within},
};

/// A handler argument for a transaction that commits atomically with the handler's outcome and events.
///
/// You do not call `commit`. If the handler returns a rejection or a fault, the transaction is rolled back.
///
/// ```
/// # #[cfg(feature = "postgres")] mod example {
/// # use convoke_core::{Context, Handled};
/// use convoke_sql::Tx;
/// use sqlx::Postgres;
///
/// async fn insert(mut tx: Tx<Postgres>, cx: &Context) -> Handled {
///     let insert = sqlx::query("INSERT INTO orders (id) VALUES ($1)").bind(cx.id().to_string());
///     insert.execute(&mut *tx).await?;
///     Ok(())
/// }
/// # }
/// ```
///
/// Add the stores to the app both as stores and as state: `.stores(stores.clone()).state(stores)`.
#[doc(alias = "transaction", alias = "transactional outbox")]
pub struct Tx<D: SqlDatabase> {
    /// `None` only while it is dropped.
    transaction: Option<Transaction<'static, D>>,
    handed_over: Arc<HandlerTransaction<D>>,
}

/// Carries a transaction from the handler to the commit.
pub(crate) struct HandlerTransaction<D: SqlDatabase> {
    stage: Mutex<TransactionStage<D>>,
    stores: Stores<D>,
}

pub(crate) enum TransactionStage<D: SqlDatabase> {
    /// The handler has it.
    InUse,
    /// The handler is done with it.
    Ready(Transaction<'static, D>),
    /// A commit took it. Whether that succeeded may be unknown.
    Tried,
    /// The handler has undone it, and writes nothing with it.
    RolledBack,
}

impl<D: SqlDatabase> HandlerTransaction<D> {
    /// Finds the handler's transaction among its writes.
    pub(crate) fn find<'a>(writes: &'a [Writes], stores: &Stores<D>) -> Result<Option<&'a Self>, StoreError> {
        let mut found = None;
        for one in writes {
            let Some(transaction) = one.get::<Arc<Self>>() else {
                return Err(StoreError::refused(format!(
                    "the stores on {} only support writes in a `convoke_sql::Tx`",
                    D::LABEL
                )));
            };
            if !Arc::ptr_eq(&transaction.stores.inner, &stores.inner) {
                return Err(StoreError::refused(
                    "this `convoke_sql::Tx` belongs to different stores than the node's: pass the same ones to \
                     `.stores(..)` and `.state(..)`",
                ));
            }
            if matches!(*transaction.stage.lock(), TransactionStage::RolledBack) {
                continue;
            }
            if found.replace(&**transaction).is_some() {
                return Err(StoreError::refused("a handler may take only one `convoke_sql::Tx`"));
            }
        }
        Ok(found)
    }

    /// Takes the transaction for a commit.
    pub(crate) fn take(&self) -> TransactionStage<D> {
        let mut stage = self.stage.lock();
        match &*stage {
            TransactionStage::InUse => TransactionStage::InUse,
            _ => std::mem::replace(&mut *stage, TransactionStage::Tried),
        }
    }
}

impl<D: SqlDatabase> Extract for Tx<D> {
    type Prepared = Stores<D>;

    fn prepare(wiring: &mut Wiring<'_>, need: Need) -> Option<Stores<D>> {
        wiring.get(need)
    }

    async fn extract(stores: &Stores<D>, cx: &Context) -> Result<Self, Fault> {
        stores.begin(cx).await.map_err(Fault::new)
    }
}

impl<D: SqlDatabase> Stores<D> {
    /// Starts a transaction that commits with the running handler's outcome. Use it in code that the handler
    /// calls.
    ///
    /// Each attempt can start one transaction, and must drop it before the handler returns.
    ///
    /// # Errors
    /// Returns an error if the database is unreachable, or if the handler is a `view`, which cannot write.
    pub async fn begin(&self, cx: &Context) -> Result<Tx<D>, StoreError> {
        // Handlers may queue for a connection until their deadline, unless their pool gives up before.
        let begun = timeout_at(
            cx.deadline(),
            D::begin(&self.inner.pools.handlers, Durability::Synced, cx.remaining() + IDLE_MAX),
        )
        .await;
        let begun =
            begun.map_err(|_| StoreError::unavailable("no connection was free before the deadline"))?;
        let transaction = Some(begun.map_err(store_error)?);
        let handed_over =
            Arc::new(HandlerTransaction { stage: Mutex::new(TransactionStage::InUse), stores: self.clone() });
        cx.commit_with(Arc::clone(&handed_over))?;
        Ok(Tx { transaction, handed_over })
    }
}

impl<D: SqlDatabase> Tx<D> {
    /// Rolls the transaction back immediately. The handler can continue and start another transaction.
    ///
    /// # Errors
    /// Returns an error if the database does not respond. The writes are discarded in that case too.
    pub async fn rollback(mut self) -> Result<(), StoreError> {
        *self.handed_over.stage.lock() = TransactionStage::RolledBack;
        match self.transaction.take() {
            Some(transaction) => within::<D, _>(transaction.rollback()).await.map_err(store_error),
            None => Ok(()),
        }
    }
}

impl<D: SqlDatabase> Deref for Tx<D> {
    type Target = D::Connection;

    fn deref(&self) -> &D::Connection {
        self.transaction.as_deref().expect("it is there until the drop")
    }
}

impl<D: SqlDatabase> DerefMut for Tx<D> {
    fn deref_mut(&mut self) -> &mut D::Connection {
        self.transaction.as_deref_mut().expect("it is there until the drop")
    }
}

impl<D: SqlDatabase> Drop for Tx<D> {
    /// Hands the transaction to the run, which commits it with the outcome, or rolls it back after a refusal or a fault.
    fn drop(&mut self) {
        if let Some(transaction) = self.transaction.take() {
            *self.handed_over.stage.lock() = TransactionStage::Ready(transaction);
        }
    }
}

impl<D: SqlDatabase> fmt::Debug for Tx<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tx")
    }
}
