//! Storage that does not fit, and findings that the operator has accepted by name.

use convoke_core::backend::transport::{NodeIdentity, Transport as _};
use convoke_testing::servers::{NatsServer, RedisServer};

use crate::support::convoke;

/// A server with room for the streams, but not for the buckets.
async fn small_server() -> Option<NatsServer> {
    NatsServer::builder().config_text("jetstream { max_file_store: 3GB }").start_or_skip("small server").await
}

fn file_with(text: &str) -> (tempfile::NamedTempFile, String) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, text).expect("it is written");
    let path = file.path().display().to_string();
    (file, path)
}

#[tokio::test]
async fn an_accepted_finding_fails_neither_the_doctor_nor_a_node() {
    let Some(nats) = small_server().await else { return };
    let url = nats.url();
    convoke(&["doctor", "--nats", &url]).ended(1).said(&["to accept: add nats.buckets to `accept`"]);

    let (_file, path) =
        file_with(&format!("accept = [\"nats.buckets\", \"nats.typo\"]\nnats.urls = [\"{url}\"]"));
    let ran = convoke(&["doctor", "--config", &path]).ended(0);
    ran.said(&["accepted: nats.buckets", "no finding is named nats.typo", "0 errors, 3 warnings"]);

    let variable = |name: &str| (name == "CONVOKE_CONFIG").then(|| path.clone().into());
    let settings = convoke::Settings::load(variable, &[("namespace", "eu")]).expect("valid settings");
    let node = convoke_nats::Transport::connect_with(settings.nats.expect("it is set")).await.expect("valid");
    let _stores = node.stores();
    let identity = NodeIdentity { namespace: "eu".into(), service: "orders".into(), node: "n1".into() };
    node.open(&identity).await.expect("it opens");
}

#[tokio::test]
async fn a_profiles_finding_about_redis_can_be_accepted_alone() {
    let Some(nats) = NatsServer::start_or_skip("accepted findings").await else { return };
    let lru = RedisServer::builder().option("maxmemory-policy", "allkeys-lru");
    let Some(redis) = lru.start_or_skip("accepted findings").await else { return };
    let (_file, path) = file_with("accept = [\"redis.appendonly\"]\nredis.profile = \"ha\"");
    let arguments = ["doctor", "--config", &path, "--nats", &nats.url(), "--redis", &redis.url()];
    convoke(&arguments).ended(1).said(&[
        "accepted: redis.appendonly",
        "add redis.maxmemory-policy to",
        "1 error, ",
    ]);
}

#[tokio::test]
async fn the_reserved_storage_is_shown_and_buckets_need_no_room_with_another_store() {
    let Some(nats) = small_server().await else { return };
    let Some(redis) = RedisServer::builder().append_only().start_or_skip("buckets").await else { return };
    convoke(&["doctor", "--nats", &nats.url(), "--redis", &redis.url()]).ended(0).said(&["reserve 4.6 GiB"]);
    let (_file, path) = file_with("nats.storage_max = \"3GiB\"\nnats.fsync_confirmed = true");
    convoke(&["doctor", "--nats", &nats.url(), "--config", &path]).ended(0).said(&["0 errors, 0 warnings"]);
}
