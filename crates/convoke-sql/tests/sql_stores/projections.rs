//! What the conformance suites cannot show of projections and of draining: upgrades, cleanup and deferred rows.
use std::{sync::Arc, time::Duration};

use convoke_core::backend::{
    outbox::{OutboxStore, RelaySettings, RowResult, SlotLease},
    projection::{HistoryPage, KeptEvent, ProjectionKey, ProjectionStore},
    store::StoreErrorKind,
    transport::Position,
};
use convoke_sql::{
    SqlDatabase, Stores,
    sqlx::{
        PgPool, Pool,
        postgres::{PgConnectOptions, PgPoolOptions},
        query_scalar, raw_sql,
    },
};
use convoke_testing::{eventually, servers::PostgresServer};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::support::{LONG, SqliteFile, claim, migrated, stores};

/// Leaves the tables of the releases without projections.
const DOWNGRADE: &str =
    "DROP TABLE convoke_projections; DROP TABLE convoke_applied; DROP TABLE convoke_history;
    DROP TABLE convoke_history_ends; DELETE FROM convoke_schema WHERE id IN (2, 4)";

fn key() -> ProjectionKey {
    ProjectionKey::new("convoke:orders", "list.v1")
}

async fn projections<D: SqlDatabase>(pool: &Pool<D>) -> Arc<dyn ProjectionStore> {
    stores(pool).await.projections().expect("SQL stores have projections")
}

async fn apply(store: &dyn ProjectionStore, ids: &[Uuid], retention: Duration) {
    let version = match store.load(&key()).await.expect("it responds") {
        Some(stored) => stored.version,
        None => store.save(&key(), "0", None).await.expect("it is created"),
    };
    let mut batch = store.begin(&key(), version, LONG).await.expect("it begins");
    assert!(batch.applied(ids).await.expect("it responds").is_empty());
    batch.commit("1", ids, retention).await.expect("it commits");
}

async fn is_upgraded<D: SqlDatabase>(pool: &Pool<D>) {
    let old = Stores::connect(pool).await.expect("a service without projections starts");
    let store = old.projections().expect("SQL stores have projections");
    let error = store.load(&key()).await.expect_err("the tables are missing");
    assert!(
        error.kind() == StoreErrorKind::Refused && error.to_string().contains("Stores::migrate"),
        "{error}"
    );
    let (first, second) = tokio::join!(Stores::migrate(pool), Stores::migrate(pool));
    first.and(second).expect("the tables are added");
    apply(&*store, &[Uuid::now_v7()], LONG).await;
}

#[tokio::test]
async fn postgres_gets_the_new_tables_next_to_the_old_ones_while_a_node_writes_to_those() {
    let Some(server) = PostgresServer::start_or_skip("an upgrade").await else { return };
    let admin = migrated(&server).await;
    raw_sql(DOWNGRADE).execute(&admin).await.expect("the old tables");
    let first_schema = "CREATE SCHEMA app; ALTER DATABASE convoke SET search_path = app, public";
    raw_sql(first_schema).execute(&admin).await.expect("another schema");
    let mut running = admin.begin().await.expect("a transaction");
    let writing =
        "LOCK convoke_claims, convoke_outbox, convoke_slots, convoke_checkpoints IN ROW EXCLUSIVE MODE";
    raw_sql(writing).execute(&mut *running).await.expect("the locks of a handler");

    let pool = PgPool::connect(&server.url()).await.expect("it responds");
    timeout(Duration::from_secs(60), is_upgraded(&pool)).await.expect("it waits for no handler");
    let version = query_scalar::<_, i64>("SELECT version FROM convoke_schema WHERE id = 1");
    assert_eq!(version.fetch_one(&pool).await.expect("a version"), 1, "older nodes compare it");
}

#[tokio::test]
async fn sqlite_gets_the_new_tables() {
    let file = SqliteFile::new();
    let pool = file.pool().await;
    let spawned = pool.clone(); // the future must be `Send`
    let migrated = tokio::spawn(async move { Stores::migrate(&spawned).await });
    migrated.await.expect("no panic").expect("the tables are made");
    raw_sql(DOWNGRADE).execute(&pool).await.expect("the old tables");
    is_upgraded(&pool).await;
}

#[tokio::test]
async fn a_user_who_may_not_create_tables_still_migrates_an_old_database() {
    let Some(server) = PostgresServer::start_or_skip("an upgrade without rights").await else { return };
    let admin = migrated(&server).await;
    raw_sql(DOWNGRADE).execute(&admin).await.expect("the old tables");
    let role = "CREATE ROLE app LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO app;
        REVOKE CREATE ON SCHEMA public FROM PUBLIC";
    raw_sql(role).execute(&admin).await.expect("the role");
    let options = server.url().parse::<PgConnectOptions>().expect("a URL").username("app");
    let stores = stores(&PgPool::connect_lazy_with(options)).await;
    claim(&stores, "works").await.expect("everything else works");
    let store = stores.projections().expect("SQL stores have projections");
    assert_eq!(store.list("convoke:orders").await.expect_err("no tables").kind(), StoreErrorKind::Refused);
}

async fn pages_through_a_long_key<D: SqlDatabase>(pool: &Pool<D>) {
    // The keys are too long for an index, and differ only at their end.
    let start: String = (0..200).map(|_| Uuid::now_v7().to_string()).collect();
    let (store, keys) = (projections(pool).await, ["a", "b"].map(|end| format!("{start}{end}")));
    let event = |key: &String| {
        let (position, now) = (Position { epoch: 0, sequence: 0 }, std::time::SystemTime::now());
        let mut event = KeptEvent::new(position, Uuid::now_v7(), "placed".to_owned(), now, "bytes".into());
        event.key = Some(key.clone());
        event
    };
    let events: Vec<_> = keys.iter().cycle().take(6).map(event).collect();
    store.append("convoke:orders", &events).await.expect("they are kept");
    let page = async |scope, before| {
        let found = store.history_of_key(scope, &keys[0], before, 2).await.expect("it responds");
        Vec::from_iter(found.iter().map(|event| event.position.sequence))
    };
    assert_eq!(page("convoke:orders", None).await, [5, 3]);
    assert_eq!(page("convoke:orders", Some(Position { epoch: 0, sequence: 3 })).await, [1]);
    assert!(page("convoke:other", None).await.is_empty());
}

#[tokio::test]
async fn the_history_of_a_key_is_read_newest_first_however_long_the_key_is() {
    let file = SqliteFile::new();
    pages_through_a_long_key(&file.pool().await).await;
    let Some(server) = PostgresServer::start_or_skip("history by key").await else { return };
    pages_through_a_long_key(&migrated(&server).await).await;
}

async fn forgets_expired_ids<D: SqlDatabase>(pool: &Pool<D>) {
    let (store, ids) = (projections(pool).await, [Uuid::now_v7(), Uuid::now_v7()]);
    apply(&*store, &ids[..1], Duration::ZERO).await;
    apply(&*store, &ids[1..], LONG).await;
    let _restarted = stores(pool).await; // the cleanup runs at each start
    let version = store.load(&key()).await.expect("it responds").expect("a record").version;
    eventually("only the live ID is left", async || {
        let mut batch = store.begin(&key(), version, LONG).await.expect("it begins");
        batch.applied(&ids).await.expect("it responds") == ids[1..]
    })
    .await;
}

#[tokio::test]
async fn expired_ids_are_removed() {
    let file = SqliteFile::new();
    forgets_expired_ids(&file.pool().await).await;
    let Some(server) = PostgresServer::start_or_skip("expired ids").await else { return };
    forgets_expired_ids(&migrated(&server).await).await;
}

#[tokio::test]
async fn a_rebuild_reads_only_the_rows_that_it_needs_of_large_tables() {
    const ROWS: i64 = 10_000;
    let server = PostgresServer::builder().option("autovacuum", "off").start_or_skip("large tables");
    let Some(server) = server.await else { return };
    let admin = migrated(&server).await;
    raw_sql("VACUUM ANALYZE convoke_applied").execute(&admin).await.expect("statistics of an empty table");
    let pool = PgPool::connect(&server.url()).await.expect("it responds");
    let store = projections(&pool).await;
    for _ in 0..12 {
        apply(&*store, &[Uuid::now_v7()], LONG).await; // Postgres keeps a plan after five runs
    }
    let fill = "WITH applied AS (INSERT INTO convoke_applied SELECT int8send(n), 1e15 FROM generate_series(1, $1) n)
        INSERT INTO convoke_history SELECT 'convoke:orders', CASE WHEN n = $1 THEN 'rare' ELSE 'common' END, 0, n,
            int8send(n) || int8send(n), NULL, 0, '' FROM generate_series(1, $1) n";
    sqlx::query(fill).bind(ROWS).execute(&admin).await.expect("the rows");
    for _ in 0..8 {
        apply(&*store, &[Uuid::now_v7(), Uuid::now_v7()], LONG).await;
        let page = HistoryPage::new(&["common", "rare"], Position { epoch: 0, sequence: 100 }, 10);
        assert_eq!(store.history("convoke:orders", page).await.expect("a page").len(), 10);
        assert_eq!(store.last_appended("convoke:orders", &["absent"]).await.expect("it responds"), 0);
    }
    drop(store); // connections report their statistics when they close
    pool.close().await;
    let others =
        "SELECT count(*) FROM pg_stat_activity WHERE datname = 'convoke' AND pid <> pg_backend_pid()";
    admin.close().await;
    let asking = PgPoolOptions::new().max_connections(1).connect(&server.url()).await.expect("it responds");
    let count = async |query| query_scalar::<_, i64>(query).fetch_one(&asking).await.expect("a count");
    eventually("the connections are closed", async || count(others).await == 0).await;
    let read = "SELECT sum(seq_tup_read + idx_tup_fetch)::bigint FROM pg_stat_user_tables
        WHERE relname IN ('convoke_applied', 'convoke_history')";
    eventually("the statistics are reported", async || count(read).await >= 80).await;
    assert!(count(read).await < ROWS, "{} rows were read", count(read).await);
}

#[tokio::test]
async fn a_deferred_row_is_awaited_until_it_is_moved_and_published() {
    let Some(server) = PostgresServer::start_or_skip("a deferred row").await else { return };
    let pool = migrated(&server).await;
    let stores = stores(&pool).await;
    let scope = "convoke:orders".to_owned();
    let outbox = RelaySettings { scope, relay: Uuid::now_v7(), lease: LONG, rows_max: 10, batch_max: 10 };
    // A row that its node committed and did not move, because it was killed.
    let deferred = "INSERT INTO convoke_outbox VALUES ('convoke:orders#deferred', 7, 1 << 24, $1, 'row', 0)";
    sqlx::query(deferred).bind(&Uuid::now_v7().as_bytes()[..]).execute(&pool).await.expect("the row");
    let patience = Duration::from_millis(200);
    let mut drained = stores.drained(&outbox, Instant::now() + LONG);
    assert!(timeout(patience, &mut drained).await.is_err(), "the row is deferred");
    let batch = stores.take(&outbox, 7).await.expect("it responds").batch.expect("the row was moved");
    assert!(timeout(patience, &mut drained).await.is_err(), "the row is in its slot");
    let published = [RowResult { place: batch.rows[0].0.clone(), set_aside: None }];
    stores.settle(&outbox, SlotLease { slot: 7, fence: batch.fence }, &published).await.expect("it responds");
    drained.await.expect("the row has left");
}
