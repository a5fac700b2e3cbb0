//! Migrations that rebuild a SQLite table to which other rows refer.
use convoke::sql::{Database, Migration};

use super::{refusal, sqlite, texts};

const TABLES: Migration = Migration::new(
    "tables",
    "CREATE TABLE accounts (id TEXT PRIMARY KEY);
    CREATE TABLE entries (account TEXT REFERENCES accounts (id) ON DELETE CASCADE);
    INSERT INTO accounts VALUES ('ann'), ('bob'); INSERT INTO entries SELECT id FROM accounts",
);
const REBUILD: &str = r#"CREATE TABLE new_accounts (id TEXT PRIMARY KEY NOT NULL);
    INSERT INTO new_accounts SELECT * FROM accounts; DROP TABLE accounts; ALTER TABLE new_accounts RENAME TO "Accounts";"#;
const RECREATE: &str = "CREATE TEMP TABLE copy AS SELECT * FROM accounts; DROP TABLE accounts;
    CREATE TABLE accounts (id TEXT PRIMARY KEY NOT NULL); INSERT INTO accounts SELECT * FROM copy;";
const RENAME_FIRST: &str = "ALTER TABLE accounts RENAME TO old; CREATE TABLE accounts (id TEXT PRIMARY KEY);
    INSERT INTO accounts SELECT * FROM old; DROP TABLE old";

async fn entries(database: &Database) -> Vec<String> {
    texts(database, "SELECT account FROM entries ORDER BY 1").await
}

#[tokio::test]
async fn rebuilding_a_table_keeps_the_rows_that_refer_to_it() {
    let (_folder, database) = sqlite().await;
    for sql in [
        format!("PRAGMA foreign_keys = OFF; {REBUILD} PRAGMA foreign_keys = ON"),
        format!("pragma foreign_keys=0;\r\nBEGIN TRANSACTION; {RECREATE} PRAGMA foreign_key_check; COMMIT;"),
        format!("COMMIT; PRAGMA main.foreign_keys('no'); BEGIN; {RECREATE} COMMIT; BEGIN"),
        REBUILD.to_owned(),
        RECREATE.to_owned(),
        RENAME_FIRST.to_owned(),
    ] {
        let sql = &*sql.leak();
        database.migrate("bank", &[TABLES, Migration::new(sql, sql)]).await.unwrap();
        assert_eq!(entries(&database).await, ["ann", "bob"], "{sql}");
    }
    let delete = Migration::new(
        "delete",
        "-- PRAGMA foreign_keys = OFF;
        CREATE TEMP TABLE closed AS SELECT 'ann'; DELETE FROM accounts WHERE id IN closed; DROP TABLE closed",
    );
    database.migrate("bank", &[delete]).await.unwrap();
    assert_eq!(entries(&database).await, ["bob"], "other migrations still cascade");
}

#[tokio::test]
async fn a_migration_that_breaks_a_foreign_key_is_rolled_back() {
    let (_folder, database) = sqlite().await;
    let copies_nothing = "DROP TABLE accounts; CREATE TABLE accounts (id TEXT PRIMARY KEY)";
    for sql in ["PRAGMA foreign_keys = OFF; DELETE FROM accounts", copies_nothing, "DROP TABLE accounts"] {
        let error = refusal(&database, &[TABLES, Migration::new("broken", sql)]).await;
        assert!(error.contains("a foreign key of `entries`"), "{error}");
        assert_eq!(texts(&database, "SELECT id FROM accounts ORDER BY 1").await, ["ann", "bob"]);
        assert_eq!(entries(&database).await, ["ann", "bob"]);
    }
}
