//! A handler's transaction on either database.
use convoke_core::{
    Context, Extract, Fault,
    backend::store::StoreError,
    request::StepTransaction,
    wiring::{Need, Wiring},
};
use sqlx::{Any, Execute, FromRow, any::AnyRow};
use sqlx_core::any::AnyConnectionBackend;

use super::{Database, database::AnyStores, rows};
use crate::{
    stores::{Stores, begin::as_argument},
    transaction::Tx,
};

/// A [`Tx`] for handlers that run on both Postgres and SQLite. The app needs a [`Database`].
///
/// It runs queries of sqlx's `Any` driver. Write placeholders as `$1`, and use `BIGINT`, `TEXT` and `DOUBLE PRECISION`
/// columns. For other types, such as `uuid` or `jsonb`, take a `Tx<Postgres>` instead.
///
/// ```
/// # use convoke_core::Handled;
/// use convoke_sql::{AnyTx, sqlx::query};
///
/// async fn count_visit(page: &str, mut tx: AnyTx) -> Handled {
///     tx.execute(query("UPDATE pages SET visits = visits + 1 WHERE page = $1").bind(page)).await?;
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct AnyTx(AnyKind);

#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "a handler has one, and the sizes depend on the enabled databases"
)]
enum AnyKind {
    #[cfg(feature = "postgres")]
    Postgres(Tx<sqlx::Postgres>),
    #[cfg(feature = "sqlite")]
    Sqlite(Tx<sqlx::Sqlite>),
}

impl AnyTx {
    /// Runs a statement, and returns the number of rows that it changed.
    ///
    /// # Errors
    /// Returns the database's error.
    pub async fn execute<'q>(&mut self, query: impl Execute<'q, Any>) -> Result<u64, sqlx::Error> {
        rows::execute(self.connection(), query).await
    }

    /// Runs a query, and returns its rows as tuples or as another [`FromRow`] type.
    ///
    /// # Errors
    /// Returns the database's error, or an error if a row does not fit `R`.
    pub async fn fetch_all<'q, R: for<'r> FromRow<'r, AnyRow>>(
        &mut self,
        query: impl Execute<'q, Any>,
    ) -> Result<Vec<R>, sqlx::Error> {
        rows::fetch(self.connection(), query, usize::MAX).await
    }

    /// Runs a query, and returns its first row, if there is one.
    ///
    /// # Errors
    /// The same as [`fetch_all`](Self::fetch_all).
    pub async fn fetch_optional<'q, R: for<'r> FromRow<'r, AnyRow>>(
        &mut self,
        query: impl Execute<'q, Any>,
    ) -> Result<Option<R>, sqlx::Error> {
        Ok(rows::fetch(self.connection(), query, 1).await?.pop())
    }

    /// Runs a query, and returns its first row.
    ///
    /// # Errors
    /// The same as [`fetch_all`](Self::fetch_all), and `RowNotFound` if there is no row.
    pub async fn fetch_one<'q, R: for<'r> FromRow<'r, AnyRow>>(
        &mut self,
        query: impl Execute<'q, Any>,
    ) -> Result<R, sqlx::Error> {
        self.fetch_optional(query).await?.ok_or(sqlx::Error::RowNotFound)
    }

    /// Rolls the transaction back immediately, like [`Tx::rollback`].
    ///
    /// # Errors
    /// Returns an error if the database does not respond. The writes are discarded in that case too.
    pub async fn rollback(self) -> Result<(), StoreError> {
        on_either!(self.0, tx => tx.rollback().await)
    }

    fn connection(&mut self) -> &mut dyn AnyConnectionBackend {
        on_either!(&mut self.0, tx => &mut **tx)
    }
}

impl Database {
    /// Starts a transaction that commits with the running handler's outcome, like [`Stores::begin`].
    ///
    /// # Errors
    /// The same as [`Stores::begin`].
    pub async fn begin(&self, cx: &Context) -> Result<AnyTx, StoreError> {
        Ok(AnyTx(match &self.0 {
            #[cfg(feature = "postgres")]
            AnyStores::Postgres(stores) => AnyKind::Postgres(stores.begin(cx).await?),
            #[cfg(feature = "sqlite")]
            AnyStores::Sqlite(stores) => AnyKind::Sqlite(stores.begin(cx).await?),
        }))
    }
}

impl Extract for AnyTx {
    type Prepared = Database;
    const ACCEPTS_BATCHES: bool = true;

    fn prepare(wiring: &mut Wiring<'_>, need: Need) -> Option<Database> {
        wiring.note_transaction();
        wiring.get(need)
    }

    async fn extract(database: &Database, cx: &Context) -> Result<Self, Fault> {
        as_argument(database.begin(cx).await, cx).await
    }

    async fn check_replay(_: &Database, _: &Context) -> Result<(), Fault> {
        Ok(())
    }
}

impl StepTransaction for AnyTx {
    async fn begin(
        store: Option<&(dyn std::any::Any + Send + Sync)>,
        cx: &Context,
    ) -> Result<Self, StoreError> {
        #[cfg(feature = "postgres")]
        if let Some(stores) = store.and_then(|store| store.downcast_ref::<Stores<sqlx::Postgres>>()) {
            return Ok(Self(AnyKind::Postgres(stores.begin(cx).await?)));
        }
        #[cfg(feature = "sqlite")]
        if let Some(stores) = store.and_then(|store| store.downcast_ref::<Stores<sqlx::Sqlite>>()) {
            return Ok(Self(AnyKind::Sqlite(stores.begin(cx).await?)));
        }
        Err(StoreError::refused("a step with an `AnyTx` needs the stores on a `Database`"))
    }
}
