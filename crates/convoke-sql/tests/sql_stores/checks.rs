//! What the stores require of a server at startup, and what their health check notices later.
use std::time::Duration;

use convoke_core::{
    Profile,
    backend::store::{IdempotencyStore as _, StoreErrorKind},
    health::Severity,
};
use convoke_sql::{
    Config, ErrorKind, SqlDatabase, Stores,
    sqlx::{
        AssertSqlSafe, PgPool, Pool, Postgres, SqlitePool,
        postgres::{PgConnectOptions, PgPoolOptions, PgSslMode},
        raw_sql,
    },
};
use convoke_testing::{
    eventually, eventually_within,
    servers::{Certificates, PostgresServer},
};

use crate::support::{SqliteFile, claim, migrated, stores};

/// A role that is no superuser, and may use the tables.
const APP_ROLE: &str = "CREATE ROLE app LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO app";

fn options(server: &PostgresServer, user: &str) -> PgConnectOptions {
    server.url().parse::<PgConnectOptions>().expect("a URL").username(user)
}

async fn refusal(pool: &PgPool, config: Config) -> String {
    let findings = Stores::check_with(pool, &config).await.expect("the server responds");
    assert!(findings.iter().any(|finding| finding.is_error()), "{findings:?}");
    let error = Stores::connect_with(pool, config).await.expect_err("the server falls short");
    assert_eq!(error.kind(), ErrorKind::Unprepared, "{error}");
    error.to_string()
}

async fn unhealthy<D: SqlDatabase>(stores: &Stores<D>) -> String {
    let problem = async || stores.ping().await.err();
    eventually_within(Duration::from_secs(30), "the health check fails", problem).await.to_string()
}

#[tokio::test]
async fn the_strict_profile_refuses_a_server_without_fsync_unless_that_is_accepted() {
    let server = PostgresServer::builder().option("fsync", "off").start_or_skip("the strict profile");
    let Some(server) = server.await else { return };
    let (pool, strict) = (migrated(&server).await, Config::default().profile(Profile::Strict));
    let refusal = refusal(&pool, strict.clone()).await;
    assert!(refusal.contains("fsync is off"), "{refusal}");
    Stores::connect_with(&pool, strict.accept("postgres.fsync")).await.expect("it is accepted");
    Stores::connect(&pool).await.expect("the default profile only warns");
}

#[tokio::test]
async fn a_connection_limit_below_the_needs_of_a_node_fails_at_startup() {
    let Some(server) = PostgresServer::start_or_skip("a connection limit").await else { return };
    let admin = migrated(&server).await;
    raw_sql(APP_ROLE).execute(&admin).await.expect("the role");
    let pool = PgPoolOptions::new().connect_lazy_with(options(&server, "app"));
    for (limit, name) in [
        ("ALTER ROLE app CONNECTION LIMIT 25", "role allows 25"),
        ("ALTER DATABASE convoke CONNECTION LIMIT 20", "database allows 20"),
    ] {
        raw_sql(limit).execute(&admin).await.expect("the limit");
        let refusal = refusal(&pool, Config::default()).await;
        assert!(
            [name, "may open 32", "connections_max"].iter().all(|part| refusal.contains(part)),
            "{refusal}"
        );
    }
    let smaller = Stores::connect_with(&pool, Config::default().connections_max(5)).await.expect("it fits");
    eventually("claims work", || claim(&smaller, "k")).await;
}

#[tokio::test]
async fn the_check_warns_if_other_clients_leave_no_room_for_a_node() {
    let server =
        PostgresServer::builder().option("max_connections", "36").start_or_skip("no room for a node");
    let Some(server) = server.await else { return };
    let others = PgPoolOptions::new().min_connections(8).connect(&server.url()).await.expect("it responds");
    let findings = Stores::check(&migrated(&server).await).await.expect("it responds");
    let limit = findings.iter().find(|finding| finding.found.contains("max_connections")).expect("a finding");
    assert_eq!(limit.severity, Severity::Warning, "{limit}");
    drop(others);
}

#[tokio::test]
async fn the_stores_connect_with_the_credentials_that_the_pool_has_now() {
    let Some(server) = PostgresServer::start_or_skip("rotated credentials").await else { return };
    let admin = migrated(&server).await;
    raw_sql(APP_ROLE).execute(&admin).await.expect("the role");
    let pool = PgPoolOptions::new().connect_lazy_with(options(&server, "app"));
    let stores = Stores::connect(&pool).await.expect("the tables are there");
    stores.ping().await.expect("it is healthy");

    let rotate = "CREATE ROLE next LOGIN IN ROLE app; ALTER ROLE app NOLOGIN";
    raw_sql(rotate).execute(&admin).await.expect("the rotation");
    let disconnect = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = 'app'";
    let rejected = async || {
        // A session that logged in just before the rotation may not be listed yet, and works until it is ended.
        raw_sql(disconnect).execute(&admin).await.expect("the old sessions end");
        let Err(error) = claim(&stores, "k").await else { return false };
        assert_eq!(error.kind(), StoreErrorKind::Unavailable, "no message may fail for good: {error}");
        error.to_string().contains("not permitted to log in")
    };
    eventually("the error names the cause", rejected).await;

    pool.set_connect_options(options(&server, "next"));
    eventually("claims work", || claim(&stores, "k")).await;
    eventually("it is healthy", || stores.ping()).await;
}

#[tokio::test]
async fn a_transaction_timeout_is_an_outage() {
    let Some(server) = PostgresServer::start_or_skip("a transaction timeout").await else { return };
    let pool = migrated(&server).await;
    // Postgres 17 has this error. A trigger raises it in every version.
    let times_out = "CREATE FUNCTION time_out() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE SQLSTATE ''25P04''; END';
        CREATE TRIGGER time_out BEFORE INSERT ON convoke_claims EXECUTE FUNCTION time_out()";
    raw_sql(times_out).execute(&pool).await.expect("the trigger");
    let error = claim(&stores(&pool).await, "k").await.expect_err("it times out");
    assert_eq!(error.kind(), StoreErrorKind::Unavailable, "{error}");
}

#[tokio::test]
async fn a_standby_is_unhealthy_until_it_is_promoted() {
    let Some(primary) = PostgresServer::start_or_skip("a standby is unhealthy").await else { return };
    migrated(&primary).await;
    let standby = PostgresServer::builder().standby_of(&primary).start().await.expect("it starts");
    let pool = PgPool::connect(&standby.url()).await.expect("it responds");
    let stores: Stores<Postgres> = stores(&pool).await;
    let problem = unhealthy(&stores).await;
    assert!(problem.contains("read-only"), "{problem}");
    raw_sql("SELECT pg_promote()").execute(&pool).await.expect("the promotion");
    eventually("it is healthy", || stores.ping()).await;
}

#[tokio::test]
async fn a_primary_whose_commits_wait_for_a_missing_standby_is_unhealthy() {
    let Some(server) = PostgresServer::start_or_skip("a missing standby").await else { return };
    let pool = migrated(&server).await;
    let stores = stores(&pool).await;
    eventually("it is healthy", || stores.ping()).await;
    raw_sql("ALTER SYSTEM SET synchronous_standby_names = '*'").execute(&pool).await.expect("the setting");
    raw_sql("SELECT pg_reload_conf()").execute(&pool).await.expect("the reload");
    unhealthy(&stores).await;
}

#[tokio::test]
async fn a_read_only_sqlite_file_is_unhealthy() {
    let file = SqliteFile::new();
    let pool = file.pool().await;
    let writable = stores(&pool).await;
    writable.ping().await.expect("it is healthy");
    let read_only: SqlitePool = Pool::connect_lazy_with((*pool.connect_options()).clone().read_only(true));
    let problem = unhealthy(&stores(&read_only).await).await;
    assert!(problem.contains("readonly"), "{problem}");
}

#[tokio::test]
async fn a_certificate_of_an_unknown_issuer_fails_at_startup() {
    let Some(server) = PostgresServer::start_or_skip("an unknown issuer").await else { return };
    let (admin, certificates) = (migrated(&server).await, Certificates::generate().expect("certificates"));
    // The server writes the files itself, because it must own its key.
    for (name, path) in [("server.crt", certificates.server()), ("server.key", certificates.server_key())] {
        let pem = std::fs::read_to_string(path).expect("a PEM file");
        let copy = format!("COPY (SELECT string_to_table('{pem}', chr(10))) TO PROGRAM 'cat > {name}'");
        raw_sql(AssertSqlSafe(copy)).execute(&admin).await.expect("the file is written");
    }
    raw_sql("ALTER SYSTEM SET ssl = on").execute(&admin).await.expect("the setting");
    raw_sql("SELECT pg_reload_conf()").execute(&admin).await.expect("the reload");
    let verifying = options(&server, "convoke").ssl_mode(PgSslMode::VerifyFull);
    let trusting =
        PgPoolOptions::new().connect_lazy_with(verifying.clone().ssl_root_cert(certificates.authority()));
    eventually("the server speaks TLS", || Stores::check(&trusting)).await;

    let error =
        Stores::connect(&PgPoolOptions::new().connect_lazy_with(verifying)).await.expect_err("no trust");
    assert_eq!(error.kind(), ErrorKind::Refused, "{error}");
    assert!(error.to_string().contains("`sslrootcert`"), "{error}");
}

#[tokio::test]
async fn a_url_with_several_hosts_is_rejected() {
    let pool = PgPool::connect_lazy("postgres:///app?host=127.0.0.1,127.0.0.1").expect("sqlx sees one host");
    let errors = [
        Stores::migrate(&pool).await.err(),
        Stores::connect(&pool).await.err(),
        convoke_sql::check_single_host("postgres://app:hunter2@127.0.0.1:1,127.0.0.1:2/app").err(),
        convoke_sql::check_single_host("postgresql://[::1],[::1]").err(),
    ];
    for error in errors {
        let error = error.expect("there are several hosts");
        assert_eq!(error.kind(), ErrorKind::Refused, "{error}");
        assert!(
            error.to_string().contains("several hosts") && !error.to_string().contains("hunter2"),
            "{error}"
        );
    }
    for url in ["postgres://app:a,b@db/c,d", "postgres://db?options=a,b", "postgres://%2Fa,b", "sqlite://a,b"]
    {
        convoke_sql::check_single_host(url).expect(url);
    }
}
