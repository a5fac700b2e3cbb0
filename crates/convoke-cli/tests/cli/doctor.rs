//! `convoke doctor`.

use convoke_core::backend::transport::{NodeIdentity, Transport as _};
use convoke_sql::{
    Stores,
    sqlx::{self, PgPool},
};
use convoke_testing::servers::{NatsServer, PostgresServer, RedisServer};
use serde_json::Value;

use crate::{
    describe::description,
    support::{convoke, with_input},
};

const POWER_FAILURE: &str = "nats: a power failure can lose the last 2 min of acknowledged messages";

/// The findings of this severity, as `about: found`.
fn of_severity(report: &Value, severity: &str) -> Vec<String> {
    let findings = report["findings"].as_array().expect("a list");
    let wanted = findings.iter().filter(|finding| finding["severity"] == severity);
    let text = |finding: &Value, key: &str| finding[key].as_str().expect("text").to_owned();
    wanted.map(|finding| format!("{}: {}", text(finding, "about"), text(finding, "found"))).collect()
}

#[tokio::test]
async fn good_servers_are_fine() {
    let Some(nats) = NatsServer::start_or_skip("doctor, fine").await else { return };
    let Some(redis) = RedisServer::builder().append_only().start_or_skip("doctor, fine").await else {
        return;
    };
    let servers = ["--nats", &nats.url(), "--redis", &redis.url()];
    let ran = convoke(&[&["doctor", "--fsync-confirmed"], &servers[..]].concat()).ended(0);
    let ran = ran.said(&[
        "profile fast",
        "JetStream is on",
        "streams\n  fine     CONVOKE_EVENTS",
        "maxmemory-policy is noeviction",
    ]);
    assert!(ran.stdout.contains("\n0 errors, 0 warnings, "), "{}", ran.stdout);
    assert!(ran.stdout.lines().all(|line| line.chars().count() <= 80), "{}", ran.stdout);
    assert!(!ran.stdout.contains('\u{1b}'), "no colours where there is no terminal: {}", ran.stdout);
    let report = convoke(&[&["doctor", "--output", "json"], &servers[..]].concat()).ended(0).json();
    assert_eq!((&report["errors"], &report["profile"]), (&0.into(), &"fast".into()));
}

#[tokio::test]
async fn what_a_node_would_refuse_ends_with_one() {
    let Some(nats) = NatsServer::start_or_skip("doctor, errors").await else { return };
    let lru = RedisServer::builder().option("maxmemory-policy", "allkeys-lru");
    let Some(redis) = lru.start_or_skip("doctor, errors").await else { return };
    let node = convoke_nats::Transport::connect(nats.url()).await.expect("good");
    let identity = NodeIdentity { namespace: "eu".into(), service: "orders".into(), node: "n1".into() };
    node.open(&identity).await.expect("it opens");
    let file = tempfile::NamedTempFile::new().expect("a file");
    let text = format!(
        "namespace = \"eu\"\n[nats]\nurls = [\"{}\"]\n[nats.events]\nmax_age = \"1h\"\n[redis]\nurl = \"{}\"\n",
        nats.url(),
        redis.url()
    );
    std::fs::write(file.path(), text).expect("it is written");
    let path = file.path().to_str().expect("a plain path");

    let report = convoke(&["doctor", "--config", path, "--output", "json"]).ended(0).json();
    let warnings = ["redis: maxmemory-policy is allkeys-lru", "redis: appendonly is no"];
    let tolerated = [POWER_FAILURE, "stream EU_EVENTS: max_age is 604800s"];
    assert_eq!(of_severity(&report, "warning"), [&tolerated[..], &warnings].concat());

    let report =
        convoke(&["doctor", "--config", path, "--output", "json", "--profile", "ha"]).ended(1).json();
    let errors = of_severity(&report, "error");
    for part in [&warnings[..], &["stream EU_EVENTS: num_replicas is 1"]].concat() {
        assert!(errors.iter().any(|error| error == part), "{part}: {errors:?}");
    }
}

#[tokio::test]
async fn a_database_is_looked_at_as_well() {
    let Some(nats) = NatsServer::start_or_skip("doctor, database").await else { return };
    let Some(postgres) =
        PostgresServer::builder().option("synchronous_commit", "off").start_or_skip("doctor, database").await
    else {
        return;
    };
    let looked_at = |url: &str| convoke(&["doctor", "--nats", &nats.url(), "--database", url]);
    let url = postgres.url();
    let without_tables =
        looked_at(&url).ended(1).said(&["postgres\n  fine     version 1", "tables are missing"]);
    without_tables.said(&["--database postgres` prints", "synchronous_commit is off"]);
    let pool = PgPool::connect(&url).await.expect("it connects");
    Stores::migrate(&pool).await.expect("the tables are made");
    looked_at(&url).ended(0).said(&["Convoke's tables have version 1"]);
    convoke(&["doctor", "--nats", &nats.url(), "--database", &url, "--profile", "strict"])
        .said(&["error    synchronous_commit is off"]);
    sqlx::raw_sql("CREATE ROLE few LOGIN CONNECTION LIMIT 20 IN ROLE convoke")
        .execute(&pool)
        .await
        .expect("a role");
    looked_at(&url.replace("convoke@", "few@")).ended(1).said(&["role allows 20 connections"]);
    sqlx::query("UPDATE convoke_schema SET version = 2").execute(&pool).await.expect("it is written");
    looked_at(&url).ended(1).said(&["tables have version 2", "expected: 1"]);
    postgres.stop().await.expect("it stops");
    looked_at(&url).ended(1).soon().said(&["failed to check the database"]);
    looked_at("mysql://127.0.0.1").ended(2).said(&["`postgres://..` or `sqlite:FILE`"]);
    looked_at("sqlite:nowhere.db").ended(1).said(&["unable to open"]);
}

#[tokio::test]
async fn a_read_only_database_and_a_url_with_several_hosts_are_errors() {
    let Some(nats) = NatsServer::start_or_skip("doctor, read-only").await else { return };
    let Some(postgres) = PostgresServer::start_or_skip("doctor, read-only").await else { return };
    let (nats_url, url) = (nats.url(), postgres.url());
    let pool = PgPool::connect(&url).await.expect("it connects");
    Stores::migrate(&pool).await.expect("the tables are made");
    let read_only = sqlx::raw_sql("ALTER DATABASE convoke SET default_transaction_read_only = on");
    read_only.execute(&pool).await.expect("the setting");
    let doctor = |url: &str| convoke(&["doctor", "--nats", &nats_url, "--database", url]);
    doctor(&url).ended(1).said(&["error    the server is read-only", "postgres.read_only", "1 error"]);
    doctor("postgres://127.0.0.1:1,127.0.0.1:2/app").ended(2).said(&["several hosts is not supported"]);
}

/// A server whose only user may do this.
async fn permitting(permissions: &str) -> Option<NatsServer> {
    let user = format!("{{ user: ann, password: secret\n{permissions}\n}}");
    let builder = NatsServer::builder().config_text(&format!("authorization: {{ users: [ {user} ] }}"));
    builder.start_or_skip("doctor, permissions").await
}

const ANN: [&str; 4] = ["--nats-user", "ann", "--nats-password", "secret"];

#[tokio::test]
async fn what_nodes_may_not_do_is_found_and_what_is_printed_is_enough() {
    let printed = with_input(&["describe", "--format", "nats-permissions"], &description()).ended(0).stdout;
    let Some(nats) = permitting(&printed).await else { return };
    let url = nats.url();
    let asked = [&["doctor", "--nats", &url], &ANN[..]].concat();
    convoke(&asked).ended(1).said(&["may not subscribe to", "_INBOX.", "set `inbox_prefix`"]);
    let asked = [&asked[..], &["--nats-inbox-prefix", "_INBOX.convoke.orders"]].concat();
    convoke(&asked).ended(0).said(&["fine     the NATS user has the permissions that every node needs"]);

    let Some(nats) = permitting(r#"permissions: { publish: { deny: "$KV.>" } }"#).await else { return };
    let url = nats.url();
    let asked = [&["doctor", "--nats", &url], &ANN[..]].concat();
    convoke(&asked).ended(1).said(&["error    the NATS user may not publish to $KV."]);
}

#[tokio::test]
async fn trying_what_nodes_do_changes_nothing() {
    let Some(nats) = NatsServer::start_or_skip("doctor, no change").await else { return };
    let node = convoke_nats::Transport::connect(nats.url()).await.expect("good");
    let identity = NodeIdentity { namespace: "convoke".into(), service: "orders".into(), node: "n1".into() };
    node.open(&identity).await.expect("it opens");
    let stored = ["job.64.a.b", "sched.a", "replay.s.node.n.a", "dead.s.a", "park.wait.s.a.k", "evt.64.a.b"];
    for subject in stored {
        let sent = node.jetstream().publish(format!("convoke.{subject}"), "x".into()).await.expect("sent");
        sent.await.expect("it is stored");
    }
    let streams = async || {
        let mut states = Vec::new();
        for name in ["JOBS", "SCHEDULE", "REPLAY", "DEAD", "PARKED", "EVENTS", "MAX_DELIVER"] {
            let stream = node.jetstream().get_stream(format!("CONVOKE_{name}")).await.expect("it is there");
            let state = &stream.cached_info().state;
            states.push((name, state.messages, state.last_sequence));
        }
        states
    };
    let before = streams().await;
    convoke(&["doctor", "--nats", &nats.url()]).ended(0);
    assert_eq!(streams().await, before);
}

#[tokio::test]
async fn a_nats_without_jetstream_ends_with_one() {
    let Some(nats) = NatsServer::builder().no_jetstream().start_or_skip("doctor, no JetStream").await else {
        return;
    };
    let ran = convoke(&["doctor", "--nats", &nats.url()]).ended(1);
    ran.said(&["error    JetStream is off", "to do: start the server with `-js`", "1 error, 1 warning"]);
}

#[tokio::test]
async fn servers_that_are_away_are_told_within_five_seconds() {
    let Some(nats) = NatsServer::start_or_skip("doctor, away").await else { return };
    let Some(redis) = RedisServer::start_or_skip("doctor, away").await else { return };
    let (nats_url, redis_url) = (nats.url(), redis.url());
    let asked = ["doctor", "--nats", &nats_url, "--redis", &redis_url];
    nats.pause();
    redis.pause();
    convoke(&asked).ended(1).soon().said(&["is not responding", "2 errors"]);
    nats.kill();
    redis.kill();
    let ran = convoke(&asked).ended(1).soon();
    ran.said(&["NATS cannot be reached", "2 errors", "is not responding"]);
}

#[tokio::test]
async fn what_cannot_be_seen_is_confirmed_by_a_flag() {
    let Some(nats) = NatsServer::start_or_skip("doctor, confirmed").await else { return };
    let asked = ["doctor", "--output", "json", "--profile", "strict", "--nats", &nats.url()];
    let unseen =
        |report: &Value| of_severity(report, "error").iter().any(|error| error.contains("sync_interval"));
    assert!(unseen(&convoke(&asked).ended(1).json()));
    let confirmed = convoke(&[&asked[..], &["--fsync-confirmed"]].concat()).ended(1).json();
    assert!(!unseen(&confirmed), "the cluster alone is missing: {confirmed}");
}

#[tokio::test]
async fn a_user_of_redis_who_may_not_do_what_nodes_do_is_an_error() {
    let Some(nats) = NatsServer::start_or_skip("doctor, rights").await else { return };
    let redis = RedisServer::builder().append_only().option("user", "small on >pw ~convoke:* &* +@all -xadd");
    let Some(redis) = redis.start_or_skip("doctor, rights").await else { return };
    let asked = ["doctor", "--nats", &nats.url(), "--redis", &redis.url_as("small", "pw")];
    convoke(&asked).ended(1).said(&["error    this user may not", "`+xadd`", "1 error"]);
}

#[tokio::test]
async fn a_default_nats_gets_one_warning_about_power_failures_until_it_is_accepted() {
    let Some(nats) = NatsServer::start_or_skip("doctor, power failure").await else { return };
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("a plain path");
    for (settings, expected) in [
        ("", &[POWER_FAILURE][..]),
        ("accept = [\"nats.sync_interval\"]", &[]),
        ("nats.accept = [\"nats.sync_interval\"]", &[]),
    ] {
        std::fs::write(path, settings).expect("it is written");
        let report =
            convoke(&["doctor", "--output", "json", "--config", path, "--nats", &nats.url()]).ended(0).json();
        assert_eq!(of_severity(&report, "warning"), expected, "{settings}");
    }
}
