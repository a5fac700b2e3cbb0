//! The table `convoke_migrations`, which lists the migrations that were applied.
use std::sync::Arc;

use sqlx::{AssertSqlSafe, SqlSafeStr as _};

use crate::{
    base::statement::Statement,
    database::{SqlDatabase, SqlValue},
};

const CREATE_TABLE: &str = "CREATE TABLE IF NOT EXISTS convoke_migrations (
    service TEXT NOT NULL, name TEXT NOT NULL, checksum TEXT NOT NULL, applied_at BIGINT NOT NULL, PRIMARY KEY (service, name)
)";
static RECORD: Statement = Statement::new(
    "INSERT INTO convoke_migrations (service, name, checksum, applied_at) VALUES ($1, $2, $3, {now})",
);
/// Each schema with a list, and its place in `search_path` or 0. Other schemas with Convoke's tables are other deployments.
const POSTGRES_SCHEMAS: &str = "SELECT quote_ident(nspname), place FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace,
        LATERAL (SELECT coalesce(array_position(current_schemas(false), nspname), 0)::bigint AS place) AS path
    WHERE relname = 'convoke_migrations' AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
        AND (place > 0 OR NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = n.oid AND relname = 'convoke_schema'))
    ORDER BY place";
const SQLITE_SCHEMAS: &str = "SELECT 'main', 1 FROM sqlite_schema WHERE name = 'convoke_migrations'";

/// A service's records in the first list on `search_path` that has any.
#[derive(Default)]
pub(super) struct MigrationList {
    schema: Option<Arc<str>>,
    /// The oldest is first.
    records: Vec<Record>,
    /// The schemas outside `search_path` that have a list.
    others: Vec<String>,
}

struct Record {
    name: String,
    checksum: String,
    applied_at: i64,
}

impl MigrationList {
    pub(super) async fn read<D: SqlDatabase>(
        connection: &mut D::Connection,
        service: &str,
    ) -> Result<Self, sqlx::Error> {
        let (mut list, schemas) =
            (Self::default(), if D::SHARED { POSTGRES_SCHEMAS } else { SQLITE_SCHEMAS });
        for mut row in D::execute(connection, schemas.into_sql_str()).await? {
            let schema = row.text(0);
            if row.number(0) == 0 {
                list.others.push(schema);
            } else if list.records.is_empty() {
                list.records = records::<D>(connection, &schema, service).await?;
                list.schema = (!list.records.is_empty()).then(|| schema.into());
            }
        }
        Ok(list)
    }

    pub(super) fn checksum_of(&self, name: &str) -> Option<String> {
        self.records.iter().find(|record| record.name == name).map(|record| record.checksum.clone())
    }

    /// Finds a record that a release up to 0.1.2 wrote to another schema, after an earlier migration had set `search_path`.
    ///
    /// Such a list continues this one. The list of another deployment starts with the same migration instead.
    pub(super) async fn stray_checksum_of<D: SqlDatabase>(
        &self,
        connection: &mut D::Connection,
        service: &str,
        name: &str,
    ) -> Result<Option<String>, sqlx::Error> {
        let Some(first) = self.records.first() else { return Ok(None) };
        for schema in &self.others {
            let records = records::<D>(connection, schema, service).await?;
            if records.iter().all(|record| record.name != first.name && record.applied_at >= first.applied_at)
                && let Some(record) = records.into_iter().find(|record| record.name == name)
            {
                return Ok(Some(record.checksum));
            }
        }
        Ok(None)
    }

    /// Inserts a record with this service, name and checksum.
    pub(super) async fn add<D: SqlDatabase>(
        &self,
        connection: &mut D::Connection,
        record: [&str; 3],
    ) -> Result<(), sqlx::Error> {
        if self.schema.is_none() {
            D::execute(connection, CREATE_TABLE.into_sql_str()).await?;
        }
        let insert = RECORD.text_in(&D::DIALECT, self.schema.as_ref());
        D::fetch(connection, insert, &record.map(SqlValue::Text)).await.map(drop)
    }
}

async fn records<D: SqlDatabase>(
    connection: &mut D::Connection,
    schema: &str,
    service: &str,
) -> Result<Vec<Record>, sqlx::Error> {
    let read = format!(
        "SELECT service, name, checksum, applied_at FROM {schema}.convoke_migrations ORDER BY applied_at"
    );
    let mut rows = D::execute(connection, AssertSqlSafe(read).into_sql_str()).await?;
    rows.retain_mut(|row| row.text(0) == service);
    Ok(rows
        .iter_mut()
        .map(|row| Record { name: row.text(1), checksum: row.text(2), applied_at: row.number(0) })
        .collect())
}
