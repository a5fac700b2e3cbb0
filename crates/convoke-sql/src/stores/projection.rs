//! The store of projections: their records here, and their batches, history and tables in the modules below.
mod batch;
mod erasure;
mod history;
mod session;
pub(crate) mod tables;

use std::{collections::HashSet, sync::OnceLock, time::Duration};

use convoke_core::{
    BoxFuture,
    backend::{
        projection::{
            HistoryPage, KeptEvent, ProjectionBatch, ProjectionKey, ProjectionStore, StoredProjection,
        },
        store::StoreError,
        sync::Mutex,
        transport::Position,
    },
};
use tokio::time::Instant;
use uuid::Uuid;

use super::Stores;
use crate::{
    base::{error::store_error, statement::Statement},
    database::{Durability, SqlDatabase, SqlValue, StoredRow, within},
};
use batch::SqlBatch;

static LOAD: Statement =
    Statement::new("SELECT version, name, record FROM convoke_projections WHERE scope = $1 AND name = $2");
static LIST: Statement =
    Statement::new("SELECT version, name, record FROM convoke_projections WHERE scope = $1");
/// Versions begin with the time, so that none comes again after a record was removed.
static CREATE: Statement = Statement::new(
    "INSERT INTO convoke_projections (scope, name, record, tag, version) VALUES ($1, $2, $3, $4, {now} * 1000)
    ON CONFLICT DO NOTHING RETURNING version",
);
static REPLACE: Statement = Statement::new(
    "UPDATE convoke_projections SET version = version + 1, record = $3
    WHERE scope = $1 AND name = $2 AND version = $4 RETURNING version",
);
/// The applied IDs are left to expire, because there can be millions. A new record has another tag, and does not see them.
static REMOVE: Statement =
    Statement::new("DELETE FROM convoke_projections WHERE scope = $1 AND name = $2 RETURNING version");

/// The projections in the database of these stores. It is a type of its own, because its methods have the same names as those
/// of the other stores.
pub(crate) struct SqlProjections<D: SqlDatabase>(pub(crate) Stores<D>);

/// What the projections of one [`Stores`] share.
#[derive(Default)]
pub(crate) struct ProjectionState {
    /// Set once the tables were found.
    has_tables: OnceLock<()>,
    /// The time before which no batch takes SQLite's only writer.
    rests_until: Mutex<Option<Instant>>,
    /// The statement that reads a Postgres session's state, with the variables that the schema named at its first use.
    session_check: OnceLock<String>,
    /// The projections whose handlers were found to change their session. Their batches have one event.
    changing_sessions: Mutex<HashSet<ProjectionKey>>,
}

impl<D: SqlDatabase> SqlProjections<D> {
    async fn read(
        &self,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, StoreError> {
        self.0.require_projection_tables().await?;
        self.0.inner.lanes.read(statement, values).await
    }

    /// Runs a statement that returns a version. The transaction limits the wait for a record that a batch has locked.
    async fn write(
        &self,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Option<u64>, StoreError> {
        self.0.require_projection_tables().await?;
        let mut transaction = self.0.inner.lanes.begin_writing(Durability::Synced).await?;
        let written = within::<D, _>(async {
            let version = transaction.fetch(statement, values).await?.pop().map(|row| row.count(0));
            transaction.commit().await.map(|()| version)
        });
        let written = written.await;
        transaction.noted(written).map_err(store_error)
    }
}

impl<D: SqlDatabase> ProjectionStore for SqlProjections<D> {
    fn load<'a>(
        &'a self,
        key: &'a ProjectionKey,
    ) -> BoxFuture<'a, Result<Option<StoredProjection>, StoreError>> {
        Box::pin(async move { Ok(self.read(&LOAD, &key_values(key)).await?.pop().map(stored_projection)) })
    }

    fn list<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Vec<StoredProjection>, StoreError>> {
        Box::pin(async move {
            let rows = self.read(&LIST, &[SqlValue::Text(scope)]).await?;
            let mut all: Vec<_> = rows.into_iter().map(stored_projection).collect();
            all.sort_by(|one, other| one.name.cmp(&other.name)); // the database's order depends on its locale
            Ok(all)
        })
    }

    fn save<'a>(
        &'a self,
        key: &'a ProjectionKey,
        record: &'a str,
        expected: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(async move {
            let ([scope, name], record) = (key_values(key), SqlValue::Text(record));
            let version = match expected {
                Some(version) => self.write(&REPLACE, &[scope, name, record, number(version)]).await?,
                None => {
                    let tag = format!("{:016x}", Uuid::now_v7().as_u64_pair().1); // the random half
                    self.write(&CREATE, &[scope, name, record, SqlValue::Text(&tag)]).await?
                }
            };
            version.ok_or_else(StoreError::conflict)
        })
    }

    fn remove<'a>(&'a self, key: &'a ProjectionKey) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move { Ok(self.write(&REMOVE, &key_values(key)).await?.is_some()) })
    }

    fn begin<'a>(
        &'a self,
        key: &'a ProjectionKey,
        expected: u64,
        idle_max: Duration,
    ) -> BoxFuture<'a, Result<Box<dyn ProjectionBatch>, StoreError>> {
        Box::pin(async move { Ok(Box::new(SqlBatch::begin(&self.0, key, expected, idle_max).await?) as _) })
    }

    fn history<'a>(
        &'a self,
        scope: &'a str,
        page: HistoryPage<'a>,
    ) -> BoxFuture<'a, Result<Vec<KeptEvent>, StoreError>> {
        Box::pin(self.history_page(scope, page))
    }

    fn history_of_key<'a>(
        &'a self,
        scope: &'a str,
        key: &'a str,
        before: Option<Position>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<KeptEvent>, StoreError>> {
        Box::pin(self.page_of_key(scope, key, before, limit))
    }

    fn history_to_erase<'a>(
        &'a self,
        scope: &'a str,
        key: Option<&'a str>,
        after: Position,
    ) -> BoxFuture<'a, Result<Vec<KeptEvent>, StoreError>> {
        Box::pin(self.erasure_page(scope, key, after))
    }

    fn erase<'a>(&'a self, scope: &'a str, id: Uuid) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.erase_event(scope, id))
    }

    fn append<'a>(
        &'a self,
        scope: &'a str,
        events: &'a [KeptEvent],
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.append_events(scope, events))
    }

    fn last_appended<'a>(
        &'a self,
        scope: &'a str,
        names: &'a [&'static str],
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(self.last_local_event(scope, names))
    }
}

fn key_values(key: &ProjectionKey) -> [SqlValue<'_>; 2] {
    [SqlValue::Text(&key.scope), SqlValue::Text(&key.name)]
}

fn number(value: u64) -> SqlValue<'static> {
    SqlValue::Number(i64::try_from(value).unwrap_or(i64::MAX))
}

fn stored_projection(mut row: StoredRow) -> StoredProjection {
    StoredProjection::new(row.text(0), row.text(1), row.count(0))
}
