//! The dialect, connections and checks of Postgres.
use sqlx::{AssertSqlSafe, PgConnection, Postgres, postgres::PgPoolOptions, query_scalar};
use tokio::time::timeout;

use super::*;
use crate::{
    claims::{final_state, stored_fence},
    outbox_append::{RESERVE_AND_INSERT_ALL, rows_max},
    stores::DatabaseCall,
};

/// The most connections for commits and checkpoints that no transaction of a handler stores.
const TRANSACTION_CONNECTIONS: u32 = 8;
/// The most connections for outcomes that are stored with nothing else.
const OUTCOME_CONNECTIONS: u32 = 6;
/// The most connections for claims and leases.
const STATEMENT_CONNECTIONS: u32 = 8;

/// A connection that was idle for so long is asked whether it still works before it is used.
const TRUSTED_IDLE: Duration = Duration::from_secs(1);
/// The longest time that a connection may take to show that it works.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Stores a batch of outcomes, and returns the indexes of those that it stored. It skips a claim that another transaction has
/// locked, because waiting for it would hold up the batch.
///
/// The `INSERT` always conflicts, and so updates. An upsert always uses the primary key, whereas an `UPDATE .. FROM` that was planned
/// while the table was small reads the whole table.
static STORE_OUTCOMES: Statement = Statement::new(
    "WITH held AS (
        SELECT o.*, c.* FROM unnest($1, $2, $3, $4, $5, $6, $7) WITH ORDINALITY
            AS o (scope, key, owner, fence, state, answer, retention, position),
        LATERAL (
            SELECT attempt, message_id, fingerprint FROM convoke_claims
            WHERE scope = o.scope AND key = o.key AND owner = o.owner AND fence = o.fence AND state = 0
            FOR UPDATE SKIP LOCKED
        ) c
    ), stored AS (
        INSERT INTO convoke_claims
            (scope, key, state, owner, fence, attempt, message_id, fingerprint, answer, lease_until, keep_until)
        SELECT scope, key, state, owner, fence, attempt, message_id, fingerprint, answer, 0, {now} + retention FROM held
        ON CONFLICT (scope, key) DO UPDATE SET
            state = excluded.state, answer = excluded.answer, lease_until = 0, keep_until = excluded.keep_until
    )
    SELECT position - 1 FROM held",
);

/// One value of each outcome, for an array parameter.
fn column<'a, T>(outcomes: &'a [BatchedOutcome], value: impl Fn(&'a BatchedOutcome) -> T) -> Vec<T> {
    outcomes.iter().map(value).collect()
}

/// Checks a connection. One that is open and carries nothing would else keep its place in the pool for as long as the
/// system believes in it, which is a quarter of an hour; and one to a replica for as long as it is used.
async fn can_write(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    let can_write = "SELECT current_setting('transaction_read_only') = 'off'";
    let can_write = query_scalar::<_, bool>(can_write).fetch_one(connection);
    timeout(CHECK_TIMEOUT, can_write).await.map_err(|_| sqlx::Error::PoolTimedOut)?
}

/// The oldest version that the statements are written for.
const VERSION_MIN: i32 = 14;

fn judge(
    (version, number, read_only, fsync, synchronous_commit): &(String, i32, String, String, String),
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let about = Postgres::LABEL;
    findings.push(if number / 10_000 < VERSION_MIN {
        Finding::error(about, format!("version {version}"))
            .expected(format!("{VERSION_MIN} or newer"))
            .remedy("update the server")
    } else {
        Finding::fine(about, format!("version {version}"))
    });
    if read_only == "on" {
        findings.push(
            Finding::warning(about, "the server is read-only")
                .expected("a primary")
                .remedy("point the URL at the primary: until then nodes are not ready"),
        );
    }
    for (setting, value) in [("fsync", fsync), ("synchronous_commit", synchronous_commit)] {
        if value == "off" {
            findings.push(
                Finding::warning(about, format!("{setting} is off"))
                    .expected("on")
                    .remedy("a crash of the server loses the last outcomes, and their commands run again"),
            );
        }
    }
    findings
}

impl SqlDatabase for Postgres {
    const DIALECT: Dialect = Dialect {
        index: 0,
        now: "(date_part('epoch', clock_timestamp()) * 1000)::bigint",
        bytes: "BYTEA",
        numbers: "SELECT value::bigint FROM json_array_elements_text($3::json)",
        schema_lock: "SELECT pg_advisory_xact_lock(7306934801);",
        skip_locked: "FOR UPDATE SKIP LOCKED",
        unsynced: Some([
            "WITH unsynced AS MATERIALIZED (SELECT set_config('synchronous_commit', 'off', true)) ",
            ", (SELECT count(*) FROM unsynced)",
        ]),
    };
    const LABEL: &'static str = "postgres";
    /// Shorter than a caller's attempt, so that it learns why.
    const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
    const ONE_WRITER: bool = false;
    const SHARED: bool = true;
    const WRITES_IN_WITH: bool = true;

    fn pools(pool: &Pool<Self>) -> StorePools<Self> {
        // The stores' pools copy the application's options and connection hooks.
        let own = |connections_max| {
            let options = pool.options().clone().max_connections(connections_max).min_connections(0);
            let options = options.acquire_timeout(ACQUIRE_TIMEOUT).test_before_acquire(false);
            options.before_acquire(|connection, metadata| {
                Box::pin(async move { Ok(metadata.idle_for < TRUSTED_IDLE || can_write(connection).await?) })
            })
        };
        let connect = |options: PgPoolOptions| options.connect_lazy_with((*pool.connect_options()).clone());
        let statements = connect(own(STATEMENT_CONNECTIONS));
        let outcomes = connect(own(OUTCOME_CONNECTIONS));
        // A transaction that got no answer cannot close its connection.
        let transactions =
            own(TRANSACTION_CONNECTIONS).after_release(|connection, _| Box::pin(can_write(connection)));
        StorePools { handlers: pool.clone(), transactions: connect(transactions), outcomes, statements }
    }

    fn examine(connection: &mut PgConnection) -> BoxFuture<'_, Result<Vec<Finding>, sqlx::Error>> {
        Box::pin(async {
            let settings = sqlx::query_as(
                "SELECT current_setting('server_version'), current_setting('server_version_num')::int,
                    current_setting('transaction_read_only'), current_setting('fsync'),
                    current_setting('synchronous_commit')",
            );
            settings.fetch_one(connection).await.map(|settings| judge(&settings))
        })
    }

    /// The settings end with the transaction, so that nobody else gets them from a pool of connections in between.
    fn begin(
        pool: &Pool<Self>,
        durability: Durability,
        idle_max: Duration,
    ) -> BoxFuture<'_, Result<Transaction<'static, Self>, sqlx::Error>> {
        let idle = format!("BEGIN; SET LOCAL idle_in_transaction_session_timeout = {}", idle_max.as_millis());
        Box::pin(pool.begin_with(AssertSqlSafe(match durability {
            Durability::Synced => idle,
            Durability::Async => idle + "; SET LOCAL synchronous_commit = off",
        })))
    }

    fn store_outcomes<'a>(
        pool: &'a Pool<Self>,
        outcomes: &'a [BatchedOutcome],
    ) -> BoxFuture<'a, Result<Vec<usize>, sqlx::Error>> {
        let query = query_scalar::<_, i64>(STORE_OUTCOMES.text(&Self::DIALECT))
            .bind(column(outcomes, |each| &*each.key.scope))
            .bind(column(outcomes, |each| &*each.key.key))
            .bind(column(outcomes, |each| &each.holder.owner.as_bytes()[..]))
            .bind(column(outcomes, |each| stored_fence(&each.holder)))
            .bind(column(outcomes, |each| final_state(&each.outcome)))
            .bind(column(outcomes, |each| &each.outcome.answer[..]))
            .bind(column(outcomes, |each| millis(each.retention)));
        Box::pin(async move {
            let mut call = DatabaseCall::acquire(pool).await?;
            let stored = query.fetch_all(&mut *call.connection).await;
            Ok(call.release(stored)?.into_iter().flat_map(usize::try_from).collect())
        })
    }

    fn append_rows<'a>(
        connection: &'a mut PgConnection,
        outbox: &'a RelaySettings,
        slots: &'a RowsBySlot,
    ) -> BoxFuture<'a, Result<Vec<StoredRow>, sqlx::Error>> {
        // Most commits have one row, and its statement needs no arrays.
        if slots.values().map(Vec::len).sum::<usize>() == 1 {
            return Box::pin(append_slot_by_slot::<Self>(connection, outbox, slots));
        }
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
        let query = sqlx::query::<Self>(RESERVE_AND_INSERT_ALL.text(&Self::DIALECT))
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
