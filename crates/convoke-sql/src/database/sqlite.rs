//! The dialect, connections and checks of SQLite.
use convoke_core::health::Finding;
use sqlx::{
    SqlSafeStr as _, Sqlite, SqliteConnection, query_scalar,
    sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions},
};

use super::*;
use crate::database::{
    check::{Server, examine_tables},
    sqlite_file::SqliteFile,
};

/// The absolute path of the database, which is empty if it is in memory.
const FILE: &str = "SELECT file FROM pragma_database_list WHERE name = 'main'";
/// The steps of a statement between two looks at its [`Interrupt`]. A commit or a rollback has far fewer.
const INTERRUPT_STEPS: i32 = 10_000;
/// The size to which the write-ahead log shrinks when it is reused. It grows beyond 4 MiB only behind a reader or in a large commit.
const LOG_BYTES_KEPT: u64 = 64 << 20;

impl SqlDatabase for Sqlite {
    const DIALECT: Dialect = Dialect {
        index: 1,
        now: "CAST(unixepoch('subsec') * 1000 AS INTEGER)",
        bytes: "BLOB",
        serial: "INTEGER PRIMARY KEY AUTOINCREMENT",
        pad_queue: "",
        commit_function: "",
        numbers: "SELECT value FROM json_each($3)",
        ids: "SELECT unhex(value) AS id FROM json_each($3)",
        schema_lock: "",
        plain_isolation: "",
        packed_rows: "(SELECT value->>0 AS place, value->>1 AS start, value->>2 AS size FROM json_each($3)) AS packed",
        names: "json_each($2) AS names",
        lists: "json_each($3)",
        entries: "(SELECT key AS place, unhex(value) AS entry FROM json_each('[{list}]')) AS entries",
        has_lateral: false,
        beside_tables: "",
        end_batch: "RELEASE projection_batch",
        history_size: "SELECT count(*), coalesce(sum(length(event)), 0) FROM convoke_history",
        skip_locked: "",
        unsynced: None,
    };
    const LABEL: &'static str = "sqlite";
    /// The timeout is long because calls queue for the only writer.
    const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
    const ONE_WRITER: bool = true;
    const SHARED: bool = false;
    const WRITES_IN_WITH: bool = false;

    /// One connection writes: SQLite has one writer at a time, and a queue here is fairer than its own waiting.
    fn shares(_: &Config) -> Option<ConnectionShares> {
        None
    }

    fn pool_options(_: &Pool<Self>, interrupt: &Interrupt) -> SqlitePoolOptions {
        let interrupt = interrupt.clone();
        SqlitePoolOptions::new().after_connect(move |connection, _| {
            let interrupt = interrupt.clone();
            Box::pin(async move { watch(connection, &interrupt).await })
        })
    }

    fn make_interruptible(
        connection: &mut Self::Connection,
    ) -> Option<BoxFuture<'_, Result<Interrupt, sqlx::Error>>> {
        Some(Box::pin(async {
            let interrupt = Interrupt::default();
            watch(connection, &interrupt).await?;
            Ok(interrupt)
        }))
    }

    fn connect_options(options: &SqliteConnectOptions) -> SqliteConnectOptions {
        let options = options.clone().journal_mode(SqliteJournalMode::Wal);
        options.pragma("journal_size_limit", LOG_BYTES_KEPT.to_string())
    }

    fn examine<'a>(pool: &'a Pool<Self>, _: &'a Config) -> BoxFuture<'a, Result<Examined, sqlx::Error>> {
        Box::pin(async {
            let mut connection = pool.acquire().await?;
            let version: String = query_scalar("SELECT sqlite_version()").fetch_one(&mut *connection).await?;
            let version = Finding::fine(Self::LABEL, format!("version {version}"));
            let mut findings = vec![version, examine_tables::<Self>(&mut connection).await?];
            let path: String = query_scalar(FILE).fetch_one(&mut *connection).await?;
            findings.extend(judge_log(&path));
            let file = (!path.is_empty()).then(|| SqliteFile::new(path));
            Ok(Examined { findings, server: Server { file, ..Server::default() } })
        })
    }

    /// SQLite needs no idle timeout, because the locks of a process end with it.
    fn begin(durability: Durability, _: Duration) -> SqlStr {
        match durability {
            Durability::Synced => "PRAGMA synchronous = FULL; BEGIN IMMEDIATE".into_sql_str(),
            Durability::Async => "PRAGMA synchronous = NORMAL; BEGIN IMMEDIATE".into_sql_str(),
        }
    }

    /// SQLite rolls back by itself after some errors. The commit notices that the savepoint is gone.
    fn begin_for_handler(_: Duration, _: bool) -> SqlStr {
        "PRAGMA synchronous = FULL; BEGIN IMMEDIATE; SAVEPOINT a_handler_must_not_end_its_transaction"
            .into_sql_str()
    }

    fn begin_batch(_: Duration, _: bool) -> SqlStr {
        "PRAGMA synchronous = FULL; BEGIN IMMEDIATE; SAVEPOINT projection_batch".into_sql_str()
    }

    fn begin_commit(_: Duration) -> Option<SqlStr> {
        None
    }

    fetching!();
}

fn judge_log(file: &str) -> Option<Finding> {
    let bytes = std::fs::metadata(format!("{file}-wal")).ok()?.len();
    (bytes > LOG_BYTES_KEPT).then(|| {
        Finding::warning(Sqlite::LABEL, format!("the write-ahead log has grown to {} MiB", bytes >> 20))
            .remedy("end any long read transaction, such as that of a backup. The next writes then shrink the log")
    })
}

async fn watch(connection: &mut SqliteConnection, interrupt: &Interrupt) -> Result<(), sqlx::Error> {
    let mut handle = connection.lock_handle().await?;
    handle.set_progress_handler(INTERRUPT_STEPS, interrupt.may_continue());
    // A short statement never calls that handler. One that waited for a lock, or behind an interrupted write, must not commit.
    handle.set_commit_hook(interrupt.may_continue());
    Ok(())
}
