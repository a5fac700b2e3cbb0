//! Compares a Postgres server with what nodes need.
use std::time::Duration;

use convoke_core::{Profile, health::Finding};
use sqlx::{
    ConnectOptions as _, Connection as _, FromRow as _, PgPool, Postgres, Row as _, postgres::PgRow, raw_sql,
};
use tokio::time::timeout;

use super::{
    CLIENT_CHECK, ConnectionShares,
    pooler::{self, Pooling},
};
use crate::{
    base::{
        config::Config,
        error::{NO_RESPONSE, code_of, unavailable},
    },
    database::{
        SqlDatabase,
        check::{Examined, Server, examine_tables},
        interrupt::Interrupt,
        row_security::{judge_unprotected, unprotected_tables},
    },
};

const ABOUT: &str = Postgres::LABEL;
/// The oldest version that the statements are written for.
const VERSION_MIN: i64 = 14;
/// The time after which a server that does not accept the first connection counts as unreachable.
const REACHED_WITHIN: Duration = Duration::from_secs(4);
/// The SQLSTATE for too many connections.
const TOO_MANY: &str = "53300";
/// The number of later transactions at which a snapshot counts as old. Each command takes a few.
const SNAPSHOT_AGE_MAX: i64 = 100_000;
/// Fails on a server whose system cannot check its clients.
const TRY_CLIENT_CHECK: &str = "SELECT set_config('client_connection_check_interval', '1000', true)";

const SETTINGS: &str = "SELECT current_setting('server_version') AS version,
    current_setting('server_version_num')::bigint / 10000 AS major,
    current_setting('transaction_read_only') AS read_only,
    current_setting('fsync') AS fsync,
    current_setting('synchronous_commit') AS synchronous_commit,
    current_setting('synchronous_standby_names') AS standbys,
    current_setting('default_transaction_isolation') AS isolation,
    EXISTS (SELECT FROM pg_settings WHERE name = 'client_connection_check_interval' AND reset_val <> '0') AS checks_all_clients,
    (SELECT string_agg(name, ', ') FROM unnest('{convoke_claims,convoke_checkpoints,convoke_calls,convoke_outbox}'::text[]) AS name
        WHERE NOT has_table_privilege(to_regclass(name), 'DELETE')) AS undeletable,
    EXISTS (SELECT FROM pg_proc p JOIN pg_class c ON relnamespace = pronamespace WHERE c.oid = to_regclass('convoke_claims')
        AND proname = 'convoke_commit' AND has_function_privilege(p.oid, 'EXECUTE')) AS has_commit_function,
    (SELECT relnamespace::regnamespace::text FROM pg_class WHERE oid = to_regclass('convoke_claims')) AS schema";

/// The lowest limit on this user's connections, its name, and the connections that count against it.
const LIMIT: &str = "WITH me AS (SELECT rolsuper, rolconnlimit FROM pg_roles WHERE rolname = session_user),
    clients AS (SELECT usename, datname FROM pg_stat_activity WHERE usename IS NOT NULL AND datname IS NOT NULL)
    SELECT current_setting('max_connections')::bigint - CASE WHEN rolsuper THEN 0
            ELSE current_setting('superuser_reserved_connections')::int
                + coalesce(current_setting('reserved_connections', true)::int, 0) END,
        'max_connections', (SELECT count(*) FROM clients) FROM me
    UNION ALL SELECT rolconnlimit, 'the CONNECTION LIMIT of the role', (SELECT count(*) FROM clients WHERE usename = session_user)
        FROM me WHERE rolconnlimit >= 0 AND NOT rolsuper
    UNION ALL SELECT datconnlimit, 'the CONNECTION LIMIT of the database', (SELECT count(*) FROM clients WHERE datname = d.datname)
        FROM me, pg_database d WHERE datname = current_database() AND datconnlimit >= 0 AND NOT rolsuper
    ORDER BY 1 LIMIT 1";

/// The age of the oldest snapshot that keeps this database's dead rows, and what holds it. Vacuum's own keeps none.
const OLDEST_SNAPSHOT: &str = "SELECT greatest(age(backend_xmin), age(backend_xid))::bigint, 'the session with pid ' || pid, xact_start
        FROM pg_stat_activity WHERE coalesce(datname = current_database(), true)
            AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
    UNION ALL SELECT age(xmin), 'the replication slot ' || slot_name, NULL FROM pg_replication_slots
    UNION ALL SELECT age(transaction), 'the prepared transaction ' || gid, prepared FROM pg_prepared_xacts WHERE database = current_database()
    ORDER BY 1 DESC NULLS LAST, 3 LIMIT 1";

/// Only the test of the pooler prepares a statement.
pub(super) async fn examine(pool: &PgPool, config: &Config) -> Result<Examined, sqlx::Error> {
    let pooling = pooling(pool).await?;
    // The application's hooks may set `search_path` and other settings, so this connection has to pass them.
    let hooked = Postgres::pool_options(pool, &Interrupt::default())
        .connect_lazy_with(Postgres::connect_options(&pool.connect_options()));
    let mut connection = hooked.acquire().await?.detach();
    let settings = raw_sql(SETTINGS).fetch_one(&mut connection).await?;
    let isolation: String = settings.try_get("isolation")?;
    let checks_clients = match raw_sql(TRY_CLIENT_CHECK).execute(&mut connection).await {
        Err(sqlx::Error::Database(_)) => false,
        tried => tried.map(|_| true)?,
    };
    let server = Server {
        checks_clients,
        schema: settings.try_get::<Option<String>, _>("schema")?.map(Into::into),
        has_snapshots: !isolation.starts_with("read "),
        is_pooled: pooling != Pooling::None,
        has_commit_function: settings.try_get::<bool, _>("has_commit_function")?.into(),
        file: None,
    };
    let mut findings = vec![judge_version(&settings)?];
    findings.extend(judge_durability(&settings, config.profile)?);
    findings.extend(server.has_snapshots.then(|| judge_isolation(&isolation)));
    let snapshot = raw_sql(OLDEST_SNAPSHOT).fetch_one(&mut connection).await.ok(); // the user may not see the views
    findings.extend(judge_cleanup(&settings, snapshot)?);
    let unprotected =
        raw_sql(sqlx::AssertSqlSafe(unprotected_tables())).fetch_one(&mut connection).await.ok(); // as above
    findings.extend(unprotected.and_then(|row| judge_unprotected(ABOUT, row.try_get(0).ok()?)));
    // No setting of a session reaches a statement outside a transaction there.
    let checks_all: bool = settings.try_get("checks_all_clients")?;
    if pooling == Pooling::Transactions && checks_clients && !checks_all {
        let found = "behind a pooler in transaction mode, a handler's timeout does not end a statement outside its `Tx`";
        let remedy =
            format!("run `ALTER ROLE CURRENT_USER SET {CLIENT_CHECK}`, and have the pooler reconnect");
        findings.push(Finding::warning(ABOUT, found).remedy(remedy));
    }
    findings.push(match pooling {
        Pooling::None => judge_limit(&raw_sql(LIMIT).fetch_one(&mut connection).await?, pool, config)?,
        Pooling::Transactions => Finding::fine(ABOUT, "a pooler in transaction mode supports prepared statements"),
        Pooling::Unsupported => {
            Finding::error(ABOUT, "a pooler in transaction mode does not support prepared statements").remedy(
                "in PgBouncer 1.21 or newer, set `max_prepared_statements = 200`. Otherwise set `pool_mode = session`, or \
                 connect to Postgres directly",
            )
        }
    });
    findings.push(examine_tables::<Postgres>(&mut connection).await?);
    connection.close().await?;
    Ok(Examined { findings, server })
}

/// Connects without a pool, which would hide the cause of a failure behind its timeout.
async fn pooling(pool: &PgPool) -> Result<Pooling, sqlx::Error> {
    let options = Postgres::connect_options(&pool.connect_options());
    let mut first =
        timeout(REACHED_WITHIN, options.connect()).await.map_err(|_| unavailable(NO_RESPONSE))??;
    let pooling = match options.connect().await {
        Ok(mut second) => {
            let pooling = pooler::detect(&mut first, &mut second).await?;
            let _ = second.close().await; // a pooler may have closed it already
            pooling
        }
        Err(error) if code_of(&error) == TOO_MANY => Pooling::None,
        Err(error) => return Err(error),
    };
    let _ = first.close().await;
    Ok(pooling)
}

fn judge_version(settings: &PgRow) -> Result<Finding, sqlx::Error> {
    let found = format!("version {}", settings.try_get::<&str, _>("version")?);
    if settings.try_get::<i64, _>("major")? >= VERSION_MIN {
        return Ok(Finding::fine(ABOUT, found));
    }
    Ok(Finding::error(ABOUT, found).expected(format!("{VERSION_MIN} or newer")).remedy("update the server"))
}

fn judge_durability(settings: &PgRow, profile: Profile) -> Result<Vec<Finding>, sqlx::Error> {
    let setting = |name| settings.try_get::<&str, _>(name);
    let mut findings = Vec::new();
    if setting("read_only")? == "on" {
        findings.push(
            Finding::warning(ABOUT, "the server is read-only")
                .expected("a primary")
                .remedy("point the URL at the primary: until then nodes are not ready")
                .named("postgres.read_only"),
        );
    }
    // Without fsync, a power failure can corrupt the database. Without synchronous_commit, it only loses the latest commits.
    let rules = [
        ("fsync", "postgres.fsync", Profile::Ha),
        ("synchronous_commit", "postgres.synchronous_commit", Profile::Strict),
    ];
    for (name, finding, weakest) in rules {
        if setting(name)? == "off" {
            findings.push(
                Finding::new(profile.refuses_from(weakest), ABOUT, format!("{name} is off"))
                    .expected("on")
                    .remedy("a crash of the server loses the last outcomes, and their commands run again")
                    .named(finding),
            );
        }
    }
    // Only a warning, because managed services often replicate beneath Postgres.
    let is_local = matches!(setting("synchronous_commit")?, "off" | "local");
    if profile >= Profile::Ha && (is_local || setting("standbys")?.is_empty()) {
        findings.push(Finding::warning(ABOUT, "commits do not wait for a standby").remedy(
            "unless the storage is replicated, a failover loses the last outcomes. Set `synchronous_standby_names`",
        ));
    }
    Ok(findings)
}

/// Finds what keeps expired rows from being deleted, or their space from being reused.
fn judge_cleanup(settings: &PgRow, snapshot: Option<PgRow>) -> Result<Vec<Finding>, sqlx::Error> {
    let undeletable = settings.try_get::<Option<&str>, _>("undeletable")?.map(|tables| {
        Finding::warning(ABOUT, format!("this user may not delete from {tables}, so old rows pile up"))
            .remedy("grant DELETE on Convoke's tables to the nodes' user")
    });
    let oldest = snapshot.and_then(|row| <(i64, String)>::from_row(&row).ok());
    let old = oldest.filter(|(age, _)| *age > SNAPSHOT_AGE_MAX).map(|(age, holder)| {
        Finding::warning(ABOUT, format!("{holder} holds a snapshot that is {age} transactions old"))
            .remedy("end it. Until then, vacuum cannot remove dead rows, and commands get slower")
    });
    Ok(undeletable.into_iter().chain(old).collect())
}

fn judge_isolation(isolation: &str) -> Finding {
    Finding::warning(ABOUT, format!("default_transaction_isolation is {isolation}")).expected("read committed").remedy(
        "if a node crashes, its handlers with a `Tx` are taken over only after their timeout, and event handlers \
         with a `Tx` conflict with each other unless they are in a group",
    )
}

fn judge_limit(limit: &PgRow, pool: &PgPool, config: &Config) -> Result<Finding, sqlx::Error> {
    let (allowed, name, used): (i64, &str, i64) = (limit.try_get(0)?, limit.try_get(1)?, limit.try_get(2)?);
    let (own, of_pool) = (ConnectionShares::of(config).total(), pool.options().get_max_connections());
    let needed = i64::from(own) + i64::from(of_pool);
    let found = format!("{name} allows {allowed} connections, and a node may open {needed}");
    let remedy = format!(
        "raise the limit, or lower the size of the pool ({of_pool}) and `sql::Config::connections_max` ({own})"
    );
    let others = used - i64::from(pool.size()) - 1;
    Ok(if allowed < needed {
        Finding::error(ABOUT, found).remedy(remedy).named("postgres.max_connections")
    } else if allowed < needed + others {
        Finding::warning(ABOUT, format!("{found}, but {others} are in use")).remedy(remedy)
    } else {
        Finding::fine(ABOUT, format!("{found}: enough for {}", allowed / needed))
    })
}
