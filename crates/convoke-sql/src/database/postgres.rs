//! The dialect, connections and checks of Postgres.
mod check;
mod pooler;

use sqlx::{
    AssertSqlSafe, ConnectOptions as _, PgConnection, Postgres, SqlSafeStr as _,
    postgres::{PgConnectOptions, PgPoolOptions},
    raw_sql,
};

use super::*;

/// The number of prepared statements on a connection of the stores. They have fewer.
const STATEMENTS_CACHED: usize = 100;

/// A connection that was idle for so long is asked whether it still works before it is used.
pub(crate) const TRUSTED_IDLE: Duration = Duration::from_secs(1);
/// The longest time that a connection may take to show that it works.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The time after which an unused connection is closed, in place of sqlx's ten minutes.
pub(crate) const CLOSE_IDLE_AFTER: Duration = Duration::from_secs(30);

/// The setting with which the server ends a statement within a second after its connection is closed.
///
/// Unlike `pg_cancel_backend`, closing cannot hit another client's statement. A pooler passes it on, because it cannot lend a
/// session whose client has left in the middle of a statement.
pub(crate) const CLIENT_CHECK: &str = "client_connection_check_interval = 1000";

/// Returns `true` if the connection responds and leads to a primary.
async fn can_write(connection: &mut PgConnection) -> bool {
    let read_only = timeout(CHECK_TIMEOUT, raw_sql("SHOW transaction_read_only").fetch_one(connection)).await;
    matches!(read_only, Ok(Ok(row)) if row.try_get(0).is_ok_and(|value: &str| value == "off"))
}

/// Settings that end with the transaction, so that no other client of a pooler gets them.
fn timeouts(idle_max: Duration) -> String {
    format!("{}; SET LOCAL lock_timeout = {}", idle_timeout(idle_max), LOCK_WAIT_MAX.as_millis())
}

fn idle_timeout(idle_max: Duration) -> String {
    let millis = idle_max.as_millis().min(i32::MAX.unsigned_abs().into());
    format!("SET LOCAL idle_in_transaction_session_timeout = {millis}")
}

/// `convoke.transaction` shows `convoke_commit` that the handler has not ended its transaction by a statement.
fn handler_settings(idle_max: Duration, checks_client: bool) -> String {
    let settings = format!("{}; SET LOCAL convoke.transaction = handler", idle_timeout(idle_max));
    if checks_client { format!("{settings}; SET LOCAL {CLIENT_CHECK}") } else { settings }
}

impl ConnectionShares {
    fn of(config: &Config) -> Self {
        let total = config.connections_max.max(5);
        let (health, renewals, batches) = (1, (total / 10).max(1), (total / 7).max(1));
        let outcomes = if total > 5 { batches } else { 0 };
        let rest = total - health - renewals - outcomes - batches;
        Self { statements: rest.div_ceil(2), transactions: rest / 2, outcomes, batches, renewals, health }
    }

    fn total(self) -> u32 {
        self.statements + self.transactions + self.outcomes + self.batches + self.renewals + self.health
    }
}

impl SqlDatabase for Postgres {
    const DIALECT: Dialect = Dialect {
        index: 0,
        now: "(date_part('epoch', clock_timestamp()) * 1000)::bigint",
        bytes: "BYTEA",
        serial: "BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY",
        pad_queue: include_str!("pad_queue.sql"),
        commit_function: include_str!("commit_function.sql"),
        numbers: "SELECT value::bigint FROM json_array_elements_text($3::json)",
        ids: "SELECT decode(value, 'hex') AS id FROM json_array_elements_text($3::json)",
        schema_lock: "SELECT pg_advisory_xact_lock(7306934801);",
        plain_isolation: "SET TRANSACTION ISOLATION LEVEL read committed;",
        packed_rows:
            "(SELECT (value->>0)::bigint AS place, (value->>1)::int AS start, (value->>2)::int AS size
            FROM json_array_elements($3::json)) AS packed",
        // The planner expects 10 elements of an array, and 100 of a JSON list.
        names: "unnest(ARRAY(SELECT json_array_elements_text($2::json))) AS names (value)",
        lists: "json_array_elements($3::json) AS lists (value)",
        entries: "(SELECT number - 1 AS place, decode(hex, 'hex') AS entry
            FROM json_array_elements_text('[{list}]') WITH ORDINALITY AS list (hex, number)) AS entries",
        has_lateral: true,
        beside_tables: "SELECT set_config('search_path', relnamespace::regnamespace::text, true)
            FROM pg_class WHERE oid = to_regclass('convoke_schema');",
        end_batch: "CLOSE projection_batch",
        // Small tables are counted, because the statistics lag.
        history_size: "SELECT greatest(reltuples::bigint, (SELECT count(*) FROM (SELECT FROM convoke_history LIMIT 100000) AS head)),
            pg_total_relation_size(oid) FROM pg_class WHERE oid = to_regclass('convoke_history')",
        skip_locked: "FOR UPDATE SKIP LOCKED",
        unsynced: Some([
            "WITH unsynced AS MATERIALIZED (SELECT set_config('synchronous_commit', 'off', true)) ",
            ", (SELECT count(*) FROM unsynced) AS unsynced",
        ]),
    };
    const LABEL: &'static str = "postgres";
    /// Shorter than a caller's attempt, so that it learns why.
    const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
    const ONE_WRITER: bool = false;
    const SHARED: bool = true;
    const WRITES_IN_WITH: bool = true;

    fn shares(config: &Config) -> Option<ConnectionShares> {
        Some(ConnectionShares::of(config))
    }

    /// The stores' pools copy the application's options and connection hooks.
    fn pool_options(pool: &Pool<Self>, _: &Interrupt) -> PgPoolOptions {
        let mut options = pool.options().clone().min_connections(0).test_before_acquire(false);
        if options.get_idle_timeout() == PgPoolOptions::new().get_idle_timeout() {
            options = options.idle_timeout(CLOSE_IDLE_AFTER);
        }
        options.before_acquire(|connection, metadata| {
            Box::pin(async move { Ok(metadata.idle_for < TRUSTED_IDLE || can_write(connection).await) })
        })
    }

    /// Without a cache, sqlx uses the unnamed statement, which poolers do not track. Slow statements are not logged one by one.
    fn connect_options(options: &PgConnectOptions) -> PgConnectOptions {
        options.clone().statement_cache_capacity(STATEMENTS_CACHED).disable_statement_logging()
    }

    fn host(options: &PgConnectOptions) -> Option<&str> {
        options.get_socket().is_none().then(|| options.get_host())
    }

    fn has_cached_statements(connection: &PgConnection) -> bool {
        connection.cached_statements_size() > 0
    }

    fn examine<'a>(pool: &'a Pool<Self>, config: &'a Config) -> BoxFuture<'a, Result<Examined, sqlx::Error>> {
        Box::pin(check::examine(pool, config))
    }

    fn begin(durability: Durability, idle_max: Duration) -> SqlStr {
        let unsynced = match durability {
            Durability::Synced => "",
            Durability::Async => "; SET LOCAL synchronous_commit = off",
        };
        AssertSqlSafe(format!("BEGIN ISOLATION LEVEL read committed; {}{unsynced}", timeouts(idle_max)))
            .into_sql_str()
    }

    /// Asking for `READ WRITE` in a savepoint fails in a read-only transaction. Unlike a query, it takes no snapshot, so the
    /// handler can still choose its isolation level.
    fn begin_for_handler(idle_max: Duration, checks_client: bool) -> SqlStr {
        let writable = "SAVEPOINT writable; SET TRANSACTION READ WRITE; RELEASE writable";
        let settings = handler_settings(idle_max, checks_client);
        AssertSqlSafe(format!("BEGIN; {writable}; {settings}")).into_sql_str()
    }

    /// A commit runs the cursor's query, which fails. Only the store closes the cursor first, so a handler cannot commit.
    fn begin_batch(idle_max: Duration, checks_client: bool) -> SqlStr {
        let guard = "DECLARE projection_batch NO SCROLL CURSOR WITH HOLD FOR
            SELECT current_setting('the handler of a projection must not commit')";
        let settings = handler_settings(idle_max, checks_client);
        AssertSqlSafe(format!("BEGIN ISOLATION LEVEL read committed; {settings}; {guard}")).into_sql_str()
    }

    /// The query takes a snapshot. The chained transaction has none yet, so the handler can still choose its isolation level.
    fn identify_session(idle_max: Duration, checks_client: bool) -> Option<SqlStr> {
        let settings = handler_settings(idle_max, checks_client);
        let identify = format!("SELECT pg_backend_pid()::bigint; END AND CHAIN; {settings}");
        Some(AssertSqlSafe(identify).into_sql_str())
    }

    fn begin_commit(idle_max: Duration) -> Option<SqlStr> {
        Some(AssertSqlSafe(format!("{}; SAVEPOINT convoke", timeouts(idle_max))).into_sql_str())
    }

    fn fetch_batch<'a>(
        connection: &'a mut PgConnection,
        sql: &'static str,
        columns: Vec<SqlColumn<'a>>,
    ) -> BoxFuture<'a, Result<Vec<StoredRow>, sqlx::Error>> {
        let query = columns.into_iter().fold(sqlx::query::<Self>(sql), |query, column| match column {
            SqlColumn::Numbers(numbers) => query.bind(numbers),
            SqlColumn::Texts(texts) => query.bind(texts),
            SqlColumn::Bytes(bytes) => query.bind(bytes),
        });
        Box::pin(async move { query.fetch_all(connection).await?.iter().map(stored_row::<Self>).collect() })
    }

    fn append_rows<'a>(
        connection: &'a mut PgConnection,
        sql: &'static str,
        outbox: &'a RelaySettings,
        slots: &'a RowsBySlot,
    ) -> BoxFuture<'a, Result<Vec<StoredRow>, sqlx::Error>> {
        let (mut numbers, mut followers, mut ids, mut messages) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (&slot, rows) in slots {
            for (following, row) in (0_i64..).zip(rows.iter().rev()) {
                numbers.push(i64::from(slot));
                followers.push(following);
                ids.push(&row.id.as_bytes()[..]);
                messages.push(&row.bytes[..]);
            }
        }
        let query = sqlx::query::<Self>(sql)
            .bind(&outbox.scope)
            .bind(numbers)
            .bind(followers)
            .bind(&outbox.relay.as_bytes()[..])
            .bind(millis(outbox.lease))
            .bind(rows_max(outbox))
            .bind(ids)
            .bind(messages);
        Box::pin(async move { query.fetch_all(connection).await?.iter().map(stored_row::<Self>).collect() })
    }

    fetching!();
}
