//! What makes a database grow is reported, and its space is returned.
use std::{
    fmt::Write as _,
    sync::{Arc, Mutex},
};

use convoke::{
    backend::store::IdempotencyStore as _,
    health::{Finding, Severity},
    sql::{
        Stores,
        sqlx::{
            PgPool, SqlitePool, query_scalar, raw_sql,
            sqlite::{SqliteConnectOptions, SqliteJournalMode},
        },
    },
};
use convoke_testing::{eventually, servers::PostgresServer};
use tracing::{Event, Level, Metadata, Subscriber, field::Field, span};

fn warns_of(findings: &[Finding], text: &str) -> bool {
    findings.iter().any(|finding| finding.severity == Severity::Warning && finding.found.contains(text))
}

/// Collects the fields of all warnings.
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<String>>);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() == Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, value: &dyn std::fmt::Debug| {
            write!(self.0.lock().unwrap(), "{value:?} ").unwrap();
        });
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[tokio::test]
async fn a_log_that_grew_behind_a_reader_is_reported_and_shrinks() {
    let folder = tempfile::tempdir().unwrap();
    let options = SqliteConnectOptions::new().filename(folder.path().join("a.db")).create_if_missing(true);
    let pool = SqlitePool::connect_with(options.journal_mode(SqliteJournalMode::Wal)).await.unwrap();
    Stores::migrate(&pool).await.unwrap();
    let stores = Stores::connect(&pool).await.unwrap();
    let mut reader = pool.begin().await.unwrap();
    raw_sql("SELECT * FROM convoke_schema").execute(&mut *reader).await.unwrap();
    raw_sql("CREATE TABLE blobs AS SELECT zeroblob(70 << 20)").execute(&pool).await.unwrap();
    let is_reported = warns_of(&Stores::check(&pool).await.unwrap(), "write-ahead log");

    reader.rollback().await.unwrap();
    let log_bytes = || std::fs::metadata(folder.path().join("a.db-wal")).unwrap().len();
    eventually("the log shrinks", async || stores.ping().await.is_ok() && log_bytes() <= 64 << 20).await;
    assert!(is_reported);
    assert!(!warns_of(&Stores::check(&pool).await.unwrap(), "write-ahead log"));
}

#[tokio::test]
async fn a_cleanup_that_is_not_allowed_is_logged_and_found_by_the_check() {
    let Some(server) = PostgresServer::start_or_skip("a cleanup that fails").await else { return };
    let owner = PgPool::connect(&server.url()).await.unwrap();
    Stores::migrate(&owner).await.unwrap();
    assert!(!warns_of(&Stores::check(&owner).await.unwrap(), "delete"));
    let user = "CREATE USER shop PASSWORD 'shop'; GRANT ALL ON ALL TABLES IN SCHEMA public TO shop;
        REVOKE DELETE ON convoke_claims FROM shop";
    raw_sql(user).execute(&owner).await.unwrap();
    let options = (*owner.connect_options()).clone().username("shop").password("shop");
    let pool = PgPool::connect_with(options).await.unwrap();

    let warnings = Warnings::default();
    let _collecting = tracing::subscriber::set_default(warnings.clone());
    let _stores = Stores::connect(&pool).await.unwrap();
    let is_logged = async || warnings.0.lock().unwrap().contains("failed to delete expired rows");
    eventually("the failure is logged", is_logged).await;
    assert!(warns_of(&Stores::check(&pool).await.unwrap(), "may not delete from convoke_claims,"));
}

#[tokio::test]
async fn the_check_names_the_session_that_holds_an_old_snapshot() {
    let Some(server) = PostgresServer::start_or_skip("an old snapshot").await else { return };
    let pool = PgPool::connect(&server.url()).await.unwrap();
    Stores::migrate(&pool).await.unwrap();
    let mut old = pool.begin_with("BEGIN ISOLATION LEVEL repeatable read").await.unwrap();
    let pid: i32 = query_scalar("SELECT pg_backend_pid()").fetch_one(&mut *old).await.unwrap();
    assert!(!warns_of(&Stores::check(&pool).await.unwrap(), "snapshot"));

    let transactions =
        "DO $$ BEGIN FOR n IN 1..100100 LOOP PERFORM pg_current_xact_id(); ROLLBACK; END LOOP; END $$";
    raw_sql(transactions).execute(&pool).await.unwrap();
    assert!(warns_of(&Stores::check(&pool).await.unwrap(), &format!("pid {pid} holds a snapshot")));
    old.rollback().await.unwrap();
    eventually("it is gone", async || !warns_of(&Stores::check(&pool).await.unwrap(), "snapshot")).await;
}
