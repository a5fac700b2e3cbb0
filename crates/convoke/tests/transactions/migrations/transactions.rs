//! Migrations with `BEGIN` and `COMMIT` of their own, and texts that only look like them.
use convoke::sql::{Database, Migration};

use super::{TABLE, notes, postgres, refusal, sqlite};

async fn check_own_commit(database: &Database) {
    let failing = "BEGIN; INSERT INTO notes VALUES ('half'); COMMIT; INSERT INTO nowhere VALUES (1)";
    let unopened =
        "INSERT INTO notes VALUES ('half'); /* done */ end -- here\r\n; INSERT INTO nowhere VALUES (1)";
    for (sql, expected) in [
        (unopened, "nowhere"),
        (failing, "nowhere"),
        ("INSERT INTO notes VALUES ('half'); ROLLBACK", "`ROLLBACK` cannot run"),
        ("BEGIN\nINSERT INTO notes VALUES ('half'); COMMIT", "missing semicolon"),
        ("INSERT INTO notes VALUES ('half'); COMMIT; VACUUM", "`Migration::without_transaction`"),
    ] {
        for _ in 0..2 {
            let error = refusal(database, &[TABLE, Migration::new("own", sql)]).await;
            assert!(error.contains(expected), "{sql}: {error}");
        }
    }
    assert_eq!(notes(database).await, ["first"]);

    let from_windows = "\u{feff}-- It's wrapped;\r\nbegin transaction;\r\nINSERT INTO notes VALUES ('whole');\r\n\
        SAVEPOINT s; DELETE FROM notes; ROLLBACK TO s;\r\nCommit;\r\n-- the end";
    for sql in [from_windows, from_windows.trim_start_matches('\u{feff}')] {
        database.migrate("notes", &[TABLE, Migration::new("own", sql)]).await.unwrap();
    }
    assert_eq!(notes(database).await, ["first", "whole"]);
}

#[tokio::test]
async fn a_migration_that_commits_by_itself_is_applied_whole_or_not_at_all_on_sqlite() {
    check_own_commit(&sqlite().await.1).await;
}

#[tokio::test]
async fn a_migration_that_commits_by_itself_is_applied_whole_or_not_at_all_on_postgres() {
    let Some(server) = postgres("a migration's own commit").await else { return };
    let database = Database::connect(&server.url()).await.unwrap();
    check_own_commit(&database).await;
    let scoped = Migration::new("scoped", "BEGIN; SET LOCAL search_path = acme; COMMIT; CREATE TABLE t ()");
    assert!(refusal(&database, &[scoped]).await.contains("split it there"));
}

#[tokio::test]
async fn a_text_that_sqlite_would_skip_or_never_finish_is_rejected() {
    let (_folder, database) = sqlite().await;
    for (sql, expected) in [("-- notes\rCREATE TABLE t (n)", "CR alone"), ("SELECT 1;\0", "NUL")] {
        assert!(refusal(&database, &[Migration::new("odd", sql)]).await.contains(expected));
    }
}

/// If the last `COMMIT` were missed, the rows would outlast the failure. If another were taken for one, they would differ.
async fn check_lookalikes(database: &Database, sql: &str, expected: &[&str]) {
    let with = |end| [TABLE, Migration::new("quoted", format!("{sql}; COMMIT; {end}").leak())];
    assert!(refusal(database, &with("DROP TABLE nowhere")).await.contains("nowhere"));
    assert_eq!(notes(database).await, ["first"]);
    database.migrate("notes", &with("")).await.unwrap();
    assert_eq!(notes(database).await, expected);
}

#[tokio::test]
async fn strings_comments_and_trigger_bodies_do_not_end_a_migration_on_sqlite() {
    let sql = r#"CREATE TABLE [it's; commit;] (`a'; end;` TEXT, "b'; rollback;" TEXT); /* it's; /* COMMIT; */
        CREATE TEMP TRIGGER echo AFTER INSERT ON notes WHEN new.note LIKE 'a%' BEGIN
            INSERT INTO notes SELECT CASE WHEN 1 THEN 'echo' END; SELECT CASE WHEN 1 THEN 1 END;
        END; -- it's; COMMIT;
        INSERT INTO notes VALUES ('a''; COMMIT; \')"#;
    check_lookalikes(&sqlite().await.1, sql, &[r"a'; COMMIT; \", "echo", "first"]).await;
}

#[tokio::test]
async fn strings_comments_and_function_bodies_do_not_end_a_migration_on_postgres() {
    let Some(server) = postgres("quoted commits").await else { return };
    let sql = r#"CREATE TABLE "it's; commit;" (a$b$ INT[], größe TEXT); /* /* it's */ ; ROLLBACK; */
        CREATE FUNCTION one() RETURNS TEXT BEGIN ATOMIC SELECT 1; SELECT CASE WHEN true THEN 'd' END; END;
        CREATE PROCEDURE nothing() BEGIN ATOMIC END;
        DO $do$ BEGIN INSERT INTO notes VALUES ($$c'; COMMIT;$$); END; $do$; -- it's; COMMIT;
        PREPARE note (TEXT) AS INSERT INTO notes VALUES ($1); EXECUTE note (one());
        INSERT INTO notes VALUES ('a; COMMIT; \'), (E'b''\'; COMMIT;')"#;
    let database = Database::connect(&server.url()).await.unwrap();
    check_lookalikes(&database, sql, &[r"a; COMMIT; \", "b''; COMMIT;", "c'; COMMIT;", "d", "first"]).await;
}
