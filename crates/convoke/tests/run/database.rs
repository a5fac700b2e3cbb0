//! Programs with a database or a cluster.
use std::{fs, process::Child};

use axum::{Router, routing::post};
use convoke::{
    App, Command, Context, Outcome, State,
    cluster::{Config, Member, kv::Kv},
    description::Description,
    handler,
    http::command as route,
    sql::{
        AnyTx, Migration, Tx,
        sqlx::{AssertSqlSafe, Connection as _, PgPool, Postgres, SqliteConnection, query, query_scalar},
    },
};
use convoke_testing::{
    eventually,
    servers::{NatsServer, PostgresServer},
};
use serde::{Deserialize, Serialize};

use crate::{Running, command};

/// It would fail if it ran twice.
const MIGRATIONS: &[Migration] = &[Migration::new(
    "counter",
    "CREATE TABLE counter (total BIGINT NOT NULL); INSERT INTO counter VALUES (0)",
)];
const COUNTER: &str = "database::counter";

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "counter.add.v1", reply = i64)]
struct Add(i64);

#[handler]
async fn add(Add(number): Add, mut tx: AnyTx) -> Outcome<Add> {
    let (total,) =
        tx.fetch_one(query("UPDATE counter SET total = total + $1 RETURNING total").bind(number)).await?;
    Ok(total)
}

#[handler]
async fn add_on_postgres(Add(number): Add, mut tx: Tx<Postgres>, State(pool): State<PgPool>) -> Outcome<Add> {
    query("UPDATE counter SET total = total + $1").bind(number).execute(&mut *tx).await?;
    Ok(query_scalar::<_, i64>("SELECT total FROM counter").fetch_one(&pool).await? + number)
}

#[handler(leader)]
async fn add_on_leader(Add(number): Add, _: &Context, State(kv): State<Kv>) -> Outcome<Add> {
    kv.put("latest", number.to_string().into_bytes()).await?;
    Ok(number)
}

/// The program that the other tests run. `KIND` chooses its handler.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "the other tests run it"]
async fn counter() -> Result<(), convoke::Error> {
    let app = App::new("counter");
    let program = match &*std::env::var("KIND").unwrap_or_default() {
        "postgres" => convoke::run(app.function(add_on_postgres)).migrations(MIGRATIONS),
        "forgetful" => convoke::run(app.function(add)),
        "cluster" => {
            let address = format!("127.0.0.1:{}", convoke_testing::servers::free_port().expect("a port"));
            let config = Config::new(&address).node_id(1).founder(1, Member::new("n1", &address));
            convoke::run(app.function(add_on_leader).node("n1")).cluster(config)
        }
        "next" => {
            let rename = Migration::new("rename", "ALTER TABLE counter RENAME COLUMN total TO sum");
            convoke::run(app.function(add))
                .database("sqlite://counter.db")
                .migrations(&[MIGRATIONS[0], rename])
        }
        _ => convoke::run(app.function(add)).database("sqlite://counter.db").migrations(MIGRATIONS),
    };
    program.routes(Router::new().route("/add", post(route::<Add>()))).await
}

fn spawn(folder: &tempfile::TempDir, variables: &[(&str, &str)]) -> Child {
    command(COUNTER, variables).current_dir(folder).spawn().expect("it can be run")
}

async fn added(program: &Running, number: i64) -> i64 {
    let response = reqwest::Client::new().post(program.url("/add")).json(&number).send().await;
    response
        .and_then(reqwest::Response::error_for_status)
        .expect("it is added")
        .json()
        .await
        .expect("a number")
}

#[tokio::test]
async fn a_program_keeps_its_rows_in_sqlite_without_any_variable() {
    let folder = tempfile::tempdir().expect("a folder");
    assert_eq!(added(&Running::wait_for(spawn(&folder, &[])), 2).await, 2);
    assert_eq!(added(&Running::wait_for(spawn(&folder, &[("DATABASE_URL", "")])), 3).await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_the_pairing_rejects_applies_no_migration() {
    let Some(nats) = NatsServer::start_or_skip("a stray program").await else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let running = Running::wait_for(spawn(&folder, &[("NATS_URL", &nats.url())]));
    let is_ready =
        async || reqwest::get(running.url("/readyz")).await.is_ok_and(|reply| reply.status().is_success());
    eventually("it is paired", is_ready).await;
    let stray = spawn(&folder, &[("KIND", "next")]).wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&stray.stderr);
    assert!(said.contains("failed to pair the store and the broker"), "{said}");
    assert_eq!(added(&running, 2).await, 2);
}

/// Starts a program, adds 2, makes `backup.db` as the manual says, and adds 3.
async fn backed_up(folder: &tempfile::TempDir) -> Running {
    let (program, path) = (Running::wait_for(spawn(folder, &[])), folder.path().display());
    assert_eq!(added(&program, 2).await, 2);
    let mut connection =
        SqliteConnection::connect(&format!("sqlite://{path}/counter.db")).await.expect("it opens");
    let backup = query(AssertSqlSafe(format!("VACUUM INTO '{path}/backup.db'")));
    backup.execute(&mut connection).await.expect("a backup");
    connection.close().await.expect("it closes");
    assert_eq!(added(&program, 3).await, 5);
    program
}

#[tokio::test]
async fn a_stopped_program_leaves_one_sqlite_file_that_can_be_moved_or_restored() {
    let [folder, elsewhere] = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    backed_up(&folder).await.stop();
    assert_eq!(folder.path().read_dir().expect("it can be read").count(), 2, "the file and its backup");
    let file = folder.path().join("counter.db");
    fs::copy(&file, elsewhere.path().join("counter.db")).expect("a copy");
    assert_eq!(added(&Running::wait_for(spawn(&elsewhere, &[])), 10).await, 15);
    fs::copy(folder.path().join("backup.db"), file).expect("it is restored");
    assert_eq!(added(&Running::wait_for(spawn(&folder, &[])), 10).await, 12);
}

#[tokio::test]
async fn a_backup_that_is_restored_after_a_crash_is_refused_until_the_old_log_is_deleted() {
    let folder = tempfile::tempdir().expect("a folder");
    drop(backed_up(&folder).await);
    let file = folder.path().join("counter.db");
    fs::copy(folder.path().join("backup.db"), &file).expect("it is restored");
    let url = format!("sqlite://{}", file.display());
    let error = convoke::sql::Database::connect(&url).await.expect_err("the log is not the backup's");
    assert!(error.to_string().contains("delete the -wal and -shm files"), "{error}");
    for name in ["counter.db-wal", "counter.db-shm"] {
        fs::remove_file(folder.path().join(name)).expect("the crash has left it");
    }
    assert_eq!(added(&Running::wait_for(spawn(&folder, &[])), 10).await, 12);
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_that_start_before_their_postgres_wait_and_migrate_once() {
    let server = PostgresServer::builder().option("fsync", "off");
    let Some(server) = server.start_or_skip("programs on Postgres").await else { return };
    server.stop().await.expect("it stops");
    let (folder, url) = (tempfile::tempdir().expect("a folder"), server.url());
    let started = ["", "postgres"].map(|kind| spawn(&folder, &[("DATABASE_URL", &url), ("KIND", kind)]));
    server.restart().await.expect("it starts");
    let [any, typed] = started.map(Running::wait_for);
    assert_eq!((added(&any, 2).await, added(&typed, 3).await, added(&any, 4).await), (2, 5, 9));
    assert!(!folder.path().join("counter.db").exists());
}

#[tokio::test]
async fn a_program_that_asks_for_no_database_leaves_its_database_url_alone() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("own.db");
    let program = Running::start(&[("DATABASE_URL", &format!("sqlite://{}", file.display()))]);
    assert!(!program.get("/health").await.contains("sqlite"));
    assert!(!file.exists());
}

#[test]
fn describe_needs_no_database_and_no_peers() {
    let folder = tempfile::tempdir().expect("a folder");
    for kind in ["", "postgres", "cluster"] {
        // The test harness takes the first argument for one more filter.
        let mut program = std::process::Command::new(std::env::current_exe().expect("a path"));
        program.args(["describe", COUNTER, "--exact", "--ignored", "--nocapture"]);
        let ended = program.env("KIND", kind).current_dir(&folder).output().expect("it can be run");
        assert!(ended.status.success(), "{kind}: {ended:?}");
        let said = String::from_utf8_lossy(&ended.stdout);
        let json = &said[said.find('{').expect("JSON")..=said.rfind('}').expect("JSON")];
        let description: Description = serde_json::from_str(json).expect("a description");
        assert_eq!(description.handlers[0].name, "counter.add.v1");
    }
    assert_eq!(folder.path().read_dir().expect("it can be read").count(), 0);
}

#[tokio::test]
async fn a_program_starts_its_member_of_a_cluster() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = Running::wait_for(spawn(&folder, &[("KIND", "cluster")]));
    eventually("it is the leader", async || program.get("/readyz").await == "ready").await;
    assert_eq!(added(&program, 7).await, 7);
}

#[test]
fn a_member_without_a_directory_warns_once_that_its_state_is_in_memory() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = Running::wait_for(spawn(&folder, &[("KIND", "cluster")]));
    assert_eq!(program.said.matches("the Raft state is only in memory").count(), 1, "{}", program.said);
}

#[test]
fn a_database_that_cannot_work_is_named_without_its_password() {
    let folder = tempfile::tempdir().expect("a folder");
    for (kind, url, expected) in [
        ("postgres", "", "set DATABASE_URL"),
        ("postgres", "sqlite://other.db", "the kind of database that the handler takes"),
        ("forgetful", "sqlite://other.db", "Call `.database(..)`"),
        ("", "mysql://u:hunter2@127.0.0.1", "must start with postgres:// or sqlite://"),
        ("", "postgres://u:hunter2@127.0.0.1:port", "malformed"),
        ("", "sqlite::memory:", "name a file"),
        ("", "sqlite://missing/counter.db", "does not exist"),
    ] {
        let ended =
            spawn(&folder, &[("KIND", kind), ("DATABASE_URL", url)]).wait_with_output().expect("it ends");
        let said = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
        assert!(
            !ended.status.success() && said.contains(expected) && !said.contains("hunter2"),
            "{url}: {said}"
        );
    }
}
