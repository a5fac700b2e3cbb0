//! A service's own migrations.
mod foreign_keys;
mod running_nodes;
mod sessions;
mod transactions;
mod without_transaction;

use convoke::sql::{Database, ErrorKind, Migration, sqlx::query};
use convoke_testing::servers::{PgBouncer, PostgresServer};
use futures_util::future::join_all;

const TABLE: Migration =
    Migration::new("table", "CREATE TABLE notes (note TEXT);\nINSERT INTO notes VALUES ('first')");
const SECOND: Migration = Migration::new("second", "INSERT INTO notes VALUES ('second')");

async fn notes(database: &Database) -> Vec<String> {
    texts(database, "SELECT note FROM notes ORDER BY note").await
}

async fn texts(database: &Database, sql: &'static str) -> Vec<String> {
    let rows: Vec<(String,)> = database.fetch_all(query(sql)).await.unwrap();
    rows.into_iter().map(|(text,)| text).collect()
}

/// Returns the error of migrations that must fail for good.
async fn refusal(database: &Database, migrations: &[Migration]) -> String {
    let error = database.migrate("notes", migrations).await.unwrap_err();
    assert_ne!(error.kind(), ErrorKind::Unavailable, "{error}");
    error.to_string()
}

async fn sqlite() -> (tempfile::TempDir, Database) {
    let folder = tempfile::tempdir().unwrap();
    let database = connect(&format!("sqlite://{}", folder.path().join("notes.db").display())).await;
    (folder, database)
}

async fn postgres(test: &str) -> Option<PostgresServer> {
    PostgresServer::builder().option("fsync", "off").start_or_skip(test).await
}

/// Uses transaction mode if the installed PgBouncer is recent enough.
async fn behind_pooler(test: &str) -> Option<(PostgresServer, PgBouncer)> {
    let server = postgres(test).await?;
    let mut pooler = PgBouncer::builder(&server).option("default_pool_size", "60");
    if PgBouncer::supports_prepared_statements() {
        pooler = pooler.option("pool_mode", "transaction").option("max_prepared_statements", "200");
    }
    Some((server, pooler.start_or_skip(test).await?))
}

/// Connects as a starting node does, which tries again while another one has SQLite's file locked.
async fn connect(url: &str) -> Database {
    for _ in 0..20 {
        match Database::connect(url).await {
            Err(error) if error.kind() == ErrorKind::Unavailable => {}
            connected => return connected.unwrap(),
        }
    }
    panic!("the database stays unavailable");
}

async fn check(url: &str) {
    let start = async || {
        let database = connect(url).await;
        database.migrate("notes", &[TABLE, SECOND]).await.unwrap();
        database
    };
    let database = join_all((0..4).map(|_| start())).await.remove(0);
    assert_eq!(notes(&database).await, ["first", "second"]);

    let reformatted =
        Migration::new("table", "CREATE TABLE notes (note TEXT);\r\n  INSERT INTO notes VALUES ('first')");
    database.migrate("notes", &[reformatted]).await.expect("an older version, checked out on Windows");
    let failing =
        Migration::new("third", "INSERT INTO notes VALUES ('half'); INSERT INTO nowhere VALUES (1)");
    for (migrations, expected) in [
        ([TABLE, Migration::new("second", "DELETE FROM notes")], "`second` was edited"),
        ([TABLE, TABLE], "two migrations are named `table`"),
        ([TABLE, failing], "failed to apply the migration `third`"),
    ] {
        let error = refusal(&database, &migrations).await;
        assert!(error.contains(expected), "{error}");
    }
    database
        .migrate("notes", &[Migration::new("third", "INSERT INTO notes VALUES ('third')")])
        .await
        .unwrap();
    database.migrate("other", &[SECOND]).await.expect("each service has its own list");
    assert_eq!(notes(&database).await, ["first", "second", "second", "third"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_migration_is_applied_once_and_whole_on_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    check(&format!("sqlite://{}", folder.path().join("notes.db").display())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_migration_is_applied_once_and_whole_on_postgres() {
    let server = PostgresServer::builder().option("default_transaction_isolation", "serializable");
    let Some(server) = server.option("fsync", "off").start_or_skip("migrations").await else { return };
    check(&server.url()).await;
}

#[tokio::test]
async fn the_error_about_a_boolean_column_on_sqlite_names_a_cast_that_works() {
    let (_folder, database) = sqlite().await;
    let tasks = Migration::new("tasks", "CREATE TABLE tasks (done BOOLEAN); INSERT INTO tasks VALUES (TRUE)");
    database.migrate("notes", &[tasks]).await.unwrap();
    let error = database.fetch_one::<(bool,)>(query("SELECT done FROM tasks")).await.unwrap_err();
    assert!(error.to_string().contains("CAST(done AS INTEGER)"), "{error}");
    let cast = database.fetch_one::<(i64,)>(query("SELECT CAST(done AS INTEGER) FROM tasks")).await;
    assert_eq!(cast.unwrap(), (1,));
}
