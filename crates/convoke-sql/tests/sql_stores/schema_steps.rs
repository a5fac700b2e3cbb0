//! Schemas of a later release, and migrations next to running nodes.
use std::time::Duration;

use convoke_core::backend::store::{Claimed, IdempotencyStore, StoreErrorKind};
use convoke_sql::{
    Database, ErrorKind, Migration, SqlDatabase, Stores,
    sqlx::{AssertSqlSafe, Executor, PgPool, Pool, query_as, query_scalar, raw_sql},
};
use convoke_testing::{eventually, servers::PostgresServer};
use futures_util::future::try_join_all;
use tokio::time::timeout;

use crate::support::{SqliteFile, claim, migrated, stores};

const COMPATIBLE_STEP: &str = "INSERT INTO convoke_schema (id, version) VALUES (100, 1);
    ALTER TABLE convoke_claims ADD COLUMN added BIGINT NOT NULL DEFAULT 0; CREATE TABLE convoke_added (id BIGINT)";
const INCOMPATIBLE_STEP: &str = "INSERT INTO convoke_schema (id, version) VALUES (101, 2); UPDATE convoke_schema SET version = 2 WHERE id = 1";
const WAITERS: &str = "SELECT count(*) FROM pg_locks WHERE NOT granted";

async fn runs_until_a_step_is_incompatible<D: SqlDatabase>(pool: &Pool<D>)
where
    for<'c> &'c mut D::Connection: Executor<'c, Database = D>,
{
    let running = stores(pool).await;
    claim(&running, "before").await.expect("it works");
    raw_sql(COMPATIBLE_STEP).execute(pool).await.expect("a later step");
    for stores in [&running, &stores(pool).await] {
        assert!(matches!(claim(stores, "before").await, Ok(Claimed::Busy { .. })));
    }

    raw_sql(INCOMPATIBLE_STEP).execute(pool).await.expect("a later step");
    for started in [Stores::migrate(pool).await, Stores::connect(pool).await.map(drop)] {
        let error = started.expect_err("it is too old");
        assert!(
            error.kind() == ErrorKind::Unprepared && error.to_string().contains("a newer release"),
            "{error}"
        );
    }
    let is_newer =
        async || running.ping().await.is_err_and(|error| error.kind() == StoreErrorKind::NewerFormat);
    eventually("the running node notices", is_newer).await;
    let error = claim(&running, "after").await.expect_err("it has stopped writing");
    assert_eq!(error.kind(), StoreErrorKind::NewerFormat, "{error}");
}

#[tokio::test]
async fn this_release_runs_on_a_newer_schema_until_a_step_is_incompatible() {
    let file = SqliteFile::new();
    runs_until_a_step_is_incompatible(&file.pool().await).await;
    let Some(server) = PostgresServer::start_or_skip("a newer schema").await else { return };
    runs_until_a_step_is_incompatible(&migrated(&server).await).await;
}

#[tokio::test]
async fn nodes_that_start_together_and_the_printed_schema_record_the_same_steps() {
    let Some(server) = PostgresServer::start_or_skip("steps at once").await else { return };
    let pool = PgPool::connect(&server.url()).await.expect("it responds");
    try_join_all((0..4).map(|_| Stores::migrate(&pool))).await.expect("each one succeeds");
    let printed = Stores::<convoke_sql::sqlx::Postgres>::schema();
    raw_sql(printed).execute(&pool).await.expect("it can be repeated");
    let steps = || query_as::<_, (i64, i64)>("SELECT id, version FROM convoke_schema ORDER BY id");
    assert_eq!(
        steps().fetch_all(&pool).await.expect("the steps"),
        [(1, 1), (2, 1), (3, 1), (4, 1), (5, 1)],
        "older nodes compare row 1"
    );

    let file = SqliteFile::new();
    let own = file.pool().await;
    for _ in 0..2 {
        let printed = AssertSqlSafe(Stores::<convoke_sql::sqlx::Sqlite>::schema());
        raw_sql(printed).execute(&own).await.expect("it can be repeated");
    }
    let steps = query_as::<_, (i64, i64)>("SELECT id, version FROM convoke_schema ORDER BY id");
    assert_eq!(steps.fetch_all(&own).await.expect("the steps"), [(1, 1), (2, 1), (3, 1), (4, 1), (5, 1)]);
}

#[tokio::test]
async fn a_start_with_nothing_to_apply_waits_for_no_lock() {
    let Some(server) = PostgresServer::start_or_skip("nothing to apply").await else { return };
    let pool = migrated(&server).await;
    let mut other = pool.begin().await.expect("a transaction");
    let locks =
        "SELECT pg_advisory_xact_lock(7306934801); LOCK convoke_claims, convoke_outbox, convoke_projections";
    raw_sql(locks).execute(&mut *other).await.expect("it locks");
    timeout(Duration::from_secs(30), Stores::migrate(&pool))
        .await
        .expect("it does not wait")
        .expect("it succeeds");
}

#[tokio::test]
async fn a_migration_that_waits_for_a_lock_lets_writes_pass() {
    const ADD: Migration = Migration::new("add", "ALTER TABLE notes ADD COLUMN added TEXT");
    let Some(server) = PostgresServer::start_or_skip("a blocked migration").await else { return };
    let pool = migrated(&server).await;
    raw_sql("CREATE TABLE notes (note TEXT)").execute(&pool).await.expect("a table");
    let mut report = pool.begin().await.expect("a transaction");
    raw_sql("SELECT * FROM notes").execute(&mut *report).await.expect("a long reader");
    let database = Database::connect(&server.url()).await.expect("it responds");
    let beside = async {
        eventually("it waits", async || {
            query_scalar::<_, i64>(WAITERS).fetch_one(&pool).await.is_ok_and(|n| n > 0)
        })
        .await;
        let write = raw_sql("INSERT INTO notes (note) VALUES ('passes')").execute(&pool);
        timeout(Duration::from_secs(15), write)
            .await
            .expect("it is not stuck behind the migration")
            .expect("a row");
        report.commit().await.expect("the reader ends");
    };
    let (applied, ()) = tokio::join!(database.migrate("notes", &[ADD]), beside);
    applied.expect("it is applied in the end");
    raw_sql("SELECT added FROM notes").execute(&pool).await.expect("the column is there");
}
