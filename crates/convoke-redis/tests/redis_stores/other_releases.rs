//! Claims and key layouts that another release wrote.
use convoke_core::backend::store::{IdempotencyStore, InboxStore, StoreError, StoreErrorKind};
use convoke_redis::{Config, ErrorKind, Stores, redis::cmd};
use convoke_testing::{eventually, servers::RedisServer};

use crate::support::{LONG, claim, connect, done, key, own, run, works};

const LAYOUTS: [(&str, &str); 4] = [
    ("1 partitions=64", "run `convoke migrate`"),
    ("migrating partitions=64 token", "run `convoke migrate`"),
    ("3 shards=4", "a newer release of Convoke"),
    ("2 partitions=16", "the same settings"),
];

#[track_caller]
fn is_newer<T: std::fmt::Debug>(result: Result<T, StoreError>, record: &str) {
    let error = result.expect_err("the form is unknown");
    assert_eq!(error.kind(), StoreErrorKind::NewerFormat, "{error}");
    assert!(error.to_string().contains(&format!("the claim `{record}`")), "{error}");
}

#[tokio::test]
async fn a_claim_in_an_unknown_form_is_neither_absent_nor_changed() {
    let Some(server) = RedisServer::start_or_skip("an unknown claim").await else { return };
    let (stores, key) = (connect(Config::new(server.url())).await, key("k"));
    let (holder, redis) = (own(&stores, &key, LONG).await, stores.connection());
    let record = redis.query::<Vec<String>>(cmd("KEYS").arg("*:claim:*")).await.expect("its key").remove(0);
    let forms =
        [&["SET", "2 done"][..], &["SET", ""], &["SET", "paused o 1 1 ab m 5 0 "], &["RPUSH", "done"]];
    for form in forms {
        redis.query::<()>(cmd("DEL").arg(&record)).await.expect("it is removed");
        redis.query::<()>(cmd(form[0]).arg(&record).arg(form[1])).await.expect("it is written");
        let dump = async || redis.query::<Vec<u8>>(cmd("DUMP").arg(&record)).await.expect("it is there");
        let before = dump().await;
        is_newer(stores.claim(&key, claim(LONG)).await, &record);
        is_newer(stores.look(&key).await, &record);
        is_newer(stores.renew(&key, holder, LONG).await, &record);
        is_newer(stores.complete(&key, holder, done(), LONG).await, &record);
        is_newer(stores.release(&key, holder, LONG).await, &record);
        assert_eq!(dump().await, before);
    }
}

#[tokio::test]
async fn another_layout_ends_the_start_with_its_remedy_and_changes_nothing() {
    let Some(server) = RedisServer::start_or_skip("another layout").await else { return };
    let config = Config::new(server.url());
    let redis = connect(config.clone()).await.connection();
    for (layout, remedy) in LAYOUTS {
        redis.query::<()>(cmd("SET").arg("convoke:layout").arg(layout)).await.expect("it is set");
        let error = Stores::connect_with(config.clone()).await.expect_err("it is another layout");
        assert!(error.kind() == ErrorKind::Unsupported && error.to_string().contains(remedy), "{error}");
        let findings = convoke_redis::check(&config).await.expect("it responds");
        assert!(
            findings.iter().any(|one| one.is_error() && one.to_string().contains(remedy)),
            "{findings:?}"
        );
        assert!(run(&server, "GET convoke:layout").await.contains(layout));
        assert_eq!(run(&server, "DBSIZE").await.trim(), ":1");
    }
    redis
        .query::<()>(cmd("SET").arg("convoke:layout").arg("2 partitions=64 added=7"))
        .await
        .expect("it is set");
    works(&connect(config).await, "an-addition-is-compatible").await;
}

#[tokio::test]
async fn a_running_node_stops_while_the_layout_is_another() {
    let Some(server) = RedisServer::start_or_skip("a changed layout").await else { return };
    let stores = connect(Config::new(server.url())).await;
    let redis = stores.connection();
    works(&stores, "before").await;
    for (layout, remedy) in &LAYOUTS[1..3] {
        redis.query::<()>(cmd("SET").arg("convoke:layout").arg(layout)).await.expect("it is set");
        let is_told = |error: StoreError| error.to_string().contains(remedy);
        eventually("it notices", async || stores.load("n1").await.is_err_and(is_told)).await;
        let size = run(&server, "DBSIZE").await;
        assert!(stores.claim(&key("new"), claim(LONG)).await.is_err_and(is_told));
        assert!(stores.save("n1", "x".into(), None).await.is_err_and(is_told));
        assert!(stores.ping().await.is_err_and(is_told));
        assert_eq!(run(&server, "DBSIZE").await, size);
    }
    redis.query::<()>(cmd("SET").arg("convoke:layout").arg("2 partitions=64")).await.expect("it is set");
    eventually("it goes on", || stores.ping()).await;
    works(&stores, "after").await;
}
