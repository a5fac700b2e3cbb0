//! Jobs whose own statements find the database full or read-only.
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use convoke::{
    App, Command, Context, Outcome, State, handler,
    sql::{
        Database, Tx,
        sqlx::{self, Sqlite, SqliteConnection, SqlitePool, query, raw_sql},
    },
};
use convoke_testing::eventually;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "outages.write.v1")]
struct Write {
    is_full: bool,
}

/// True once the database has rejected an attempt.
#[derive(Clone, Default)]
struct HasFailed(Arc<AtomicBool>);

/// Inserts a large row. In the first attempt, SQLite has no room for it, or is read-only.
async fn insert(
    write: Write,
    failed: HasFailed,
    connection: &mut SqliteConnection,
) -> Result<(), sqlx::Error> {
    let (begin, end) = if write.is_full {
        ("PRAGMA max_page_count = 1", "PRAGMA max_page_count = 1000000")
    } else {
        ("PRAGMA query_only = 1", "PRAGMA query_only = 0")
    };
    let is_first = !failed.0.load(Ordering::SeqCst);
    if is_first {
        raw_sql(begin).execute(&mut *connection).await?;
    }
    let inserted = query("INSERT INTO blobs VALUES (zeroblob(1000000))").execute(&mut *connection).await;
    raw_sql(end).execute(&mut *connection).await?;
    failed.0.fetch_or(inserted.is_err(), Ordering::SeqCst);
    inserted.map(drop)
}

#[handler(attempts = 1)]
async fn in_tx(write: Write, mut tx: Tx<Sqlite>, State(failed): State<HasFailed>) -> Outcome<Write> {
    Ok(insert(write, failed, &mut tx).await?)
}

#[handler(attempts = 1)]
async fn on_pool(
    write: Write,
    State(pool): State<SqlitePool>,
    State(failed): State<HasFailed>,
) -> Outcome<Write> {
    let mut connection = pool.acquire().await?;
    Ok(insert(write, failed, &mut connection).await?)
}

#[handler(attempts = 1)]
async fn in_step(write: Write, cx: &Context, State(failed): State<HasFailed>) -> Outcome<Write> {
    cx.transaction("write", async move |mut tx: Tx<Sqlite>| insert(write, failed, &mut tx).await).await?;
    Ok(())
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "outages.write-once.v1", idempotent)]
struct WriteOnce {
    write: Write,
}

#[handler]
async fn called(once: WriteOnce, mut tx: Tx<Sqlite>, State(failed): State<HasFailed>) -> Outcome<WriteOnce> {
    Ok(insert(once.write, failed, &mut tx).await?)
}

#[handler(attempts = 1)]
async fn in_call(write: Write, cx: &Context) -> Outcome<Write> {
    cx.call(WriteOnce { write }).await??;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_or_read_only_database_uses_no_attempt_in_a_tx_a_step_or_on_the_pool() {
    for is_full in [true, false] {
        let app = || App::new("outages");
        let calling = app().function(in_call).function(called);
        for app in [app().function(in_tx), app().function(on_pool), app().function(in_step), calling] {
            let (folder, failed) = (tempfile::tempdir().unwrap(), HasFailed::default());
            let database =
                Database::connect(&format!("sqlite://{}/a.db", folder.path().display())).await.unwrap();
            database.execute("CREATE TABLE blobs (content BLOB)").await.unwrap();
            let node = database.add_to(app.state(failed.clone())).start().await.unwrap();
            node.mediator().enqueue(Write { is_full }).await.unwrap();
            let rows =
                async || database.fetch_one::<(i64,)>(query("SELECT count(*) FROM blobs")).await.unwrap();
            eventually("the job is done", async || rows().await == (1,)).await;
            assert!(failed.0.load(Ordering::SeqCst), "the first attempt fails");
            node.stop().await;
        }
    }
}
