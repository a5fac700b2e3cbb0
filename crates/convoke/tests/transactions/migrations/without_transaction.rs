//! Migrations that run outside a transaction.
use convoke::sql::{Database, Migration};
use convoke_testing::servers::PgBouncer;
use futures_util::future::try_join_all;

use super::{TABLE, behind_pooler, notes, postgres, refusal, sqlite, texts};

const VALID: &str = "SELECT indisvalid::text FROM pg_index WHERE indexrelid = 'one_note'::regclass";

fn bare(sql: &'static str) -> [Migration; 2] {
    [TABLE, Migration::new("bare", sql).without_transaction()]
}

/// The statements would fail if they ran twice.
async fn check_index(url: &str) -> Database {
    let migrations = bare(
        "CREATE UNIQUE INDEX CONCURRENTLY one_note ON notes (note); INSERT INTO notes VALUES ('second')",
    );
    let database = Database::connect(url).await.unwrap();
    try_join_all((0..3).map(|_| database.migrate("notes", &migrations))).await.unwrap();
    assert_eq!(texts(&database, VALID).await, ["true"]);
    assert_eq!(notes(&database).await, ["first", "second"]);
    database
}

#[tokio::test]
async fn nodes_that_start_together_create_an_index_concurrently_once() {
    let Some(server) = postgres("a concurrent index").await else { return };
    check_index(&server.url()).await;
}

#[tokio::test]
async fn an_index_is_created_concurrently_behind_a_pooler_but_no_shared_session_is_changed() {
    let Some((_server, pooler)) = behind_pooler("an index behind a pooler").await else { return };
    let database = check_index(&pooler.url()).await;
    let set = database
        .migrate("notes", &[Migration::new("set", "SET search_path = acme").without_transaction()])
        .await;
    assert_eq!(set.is_err(), PgBouncer::supports_prepared_statements(), "{set:?}");
    assert_eq!(notes(&database).await, ["first", "second"]);
}

#[tokio::test]
async fn a_migration_is_not_recorded_while_its_index_is_invalid() {
    let Some(server) = postgres("an invalid index").await else { return };
    let database = Database::connect(&server.url()).await.unwrap();
    database.migrate("notes", &[TABLE]).await.unwrap();
    database.execute("INSERT INTO notes VALUES ('first')").await.unwrap();
    let index = bare("CREATE UNIQUE INDEX CONCURRENTLY IF NOT EXISTS one_note ON notes (note)");
    assert!(refusal(&database, &index).await.contains("could not create unique index"));
    database.execute("DELETE FROM notes").await.unwrap();
    assert!(refusal(&database, &index).await.contains("`DROP INDEX CONCURRENTLY IF EXISTS one_note;`"));
    let again = "DROP INDEX CONCURRENTLY IF EXISTS one_note; CREATE UNIQUE INDEX CONCURRENTLY one_note ON notes (note);";
    database.migrate("notes", &bare(again)).await.unwrap();
    assert_eq!(texts(&database, VALID).await, ["true"]);
}

#[tokio::test]
async fn a_migration_without_a_transaction_is_recorded_after_its_last_statement_on_sqlite() {
    let (_folder, database) = sqlite().await;
    assert!(refusal(&database, &bare("VACUUM; DROP TABLE nowhere")).await.contains("nowhere"));
    assert!(
        refusal(&database, &bare("BEGIN; DELETE FROM notes")).await.contains("leaves a transaction open")
    );
    for _ in 0..2 {
        database
            .migrate("notes", &bare("BEGIN; INSERT INTO notes VALUES ('second'); COMMIT; VACUUM;"))
            .await
            .unwrap();
    }
    assert_eq!(notes(&database).await, ["first", "second"]);
}
