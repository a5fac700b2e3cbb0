//! What a migration does to its session on Postgres, and where it is recorded.
use convoke::sql::{Database, Migration};
use futures_util::future::try_join_all;

use super::{SECOND, TABLE, behind_pooler, notes, postgres, texts};

const TENANT: Migration = Migration::new(
    "tenant",
    "CREATE SCHEMA acme; SET search_path TO acme, public; CREATE TABLE notes (note TEXT); CREATE TEMP TABLE scratch ()",
);
const LISTS: &str = "SELECT schemaname::text FROM pg_tables WHERE tablename = 'convoke_migrations'";

async fn check_sessions(url: &str) {
    let database = Database::connect(url).await.unwrap();
    for _ in 0..2 {
        database.migrate("notes", &[TABLE, TENANT, SECOND]).await.unwrap();
    }
    let state =
        "SELECT current_schema()::text || coalesce(to_regclass('scratch')::text, '') FROM pg_sleep(0.05)";
    let states = try_join_all((0..10).map(|_| database.fetch_one::<(String,)>(state))).await.unwrap();
    assert!(states.iter().all(|(state,)| state == "public"), "{states:?}");
    assert_eq!(notes(&database).await, ["first", "second"]);
    assert_eq!(texts(&database, LISTS).await, ["public"]);
}

#[tokio::test]
async fn no_session_state_outlives_a_migration() {
    let Some(server) = postgres("a migration's session").await else { return };
    check_sessions(&server.url()).await;
}

#[tokio::test]
async fn no_session_state_outlives_a_migration_behind_a_pooler() {
    let Some((_server, pooler)) = behind_pooler("a migration behind a pooler").await else { return };
    check_sessions(&pooler.url()).await;
}

#[tokio::test]
async fn the_list_stays_in_place_when_a_migration_creates_the_first_schema_of_the_search_path() {
    let Some(server) = postgres("the user's schema").await else { return };
    let schema = Migration::new("schema", "CREATE SCHEMA AUTHORIZATION CURRENT_USER");
    let database = Database::connect(&server.url()).await.unwrap();
    for _ in 0..2 {
        database.migrate("notes", &[schema, TABLE]).await.unwrap();
    }
    assert_eq!(texts(&database, LISTS).await, ["public"]);
}

#[tokio::test]
async fn a_migration_that_a_release_recorded_in_another_schema_does_not_run_again() {
    let Some(server) = postgres("a stray record").await else { return };
    let database = Database::connect(&server.url()).await.unwrap();
    database.migrate("notes", &[TABLE, SECOND]).await.unwrap();
    let stray = r#"CREATE SCHEMA "Acme Ltd";
        CREATE TABLE "Acme Ltd".convoke_migrations AS SELECT * FROM convoke_migrations WHERE name = 'second';
        DELETE FROM convoke_migrations WHERE name = 'second'"#;
    database.execute(stray).await.unwrap();
    database.migrate("notes", &[TABLE, SECOND]).await.unwrap();
    database.execute(r#"DROP SCHEMA "Acme Ltd" CASCADE"#).await.unwrap();
    database.migrate("notes", &[TABLE, SECOND]).await.unwrap();
    assert_eq!(notes(&database).await, ["first", "second"]);
}

#[tokio::test]
async fn the_list_of_another_deployment_does_not_count() {
    let Some(server) = postgres("two deployments").await else { return };
    let public = Database::connect(&server.url()).await.unwrap();
    public.execute("CREATE SCHEMA a; CREATE SCHEMA b; CREATE SCHEMA c").await.unwrap();
    // The first two share Convoke's tables, and the third has its own.
    let mut deployments = Vec::new();
    for path in ["a,public", "b,public", "c"] {
        let url = format!("{}?options[search_path]={path}", server.url().split('?').next().unwrap());
        deployments.push(Database::connect(&url).await.unwrap());
    }
    for migrations in [&[TABLE][..], &[TABLE, SECOND]] {
        for database in deployments.iter().rev() {
            database.migrate("notes", migrations).await.unwrap();
        }
    }
    for database in &deployments {
        assert_eq!(notes(database).await, ["first", "second"]);
    }
}
