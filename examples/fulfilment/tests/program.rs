//! The program as a person runs it: alone, and as two nodes of which one is killed.
#![cfg(unix)]
use std::{process::Command, time::Duration};

use convoke_testing::{
    TestProgram,
    servers::{NatsServer, RedisServer},
};

const SOON: Duration = Duration::from_secs(60);

fn start(node: &str, nats: Option<&str>) -> TestProgram {
    let mut program = Command::new(env!("CARGO_BIN_EXE_fulfilment"));
    program.env_remove("REDIS_URL");
    program.env_remove("NATS_URL").env("CONVOKE_NODE", node).envs(nats.map(|url| ("NATS_URL", url)));
    TestProgram::start(program)
}

#[tokio::test]
async fn alone_it_sends_one_order_and_gives_up_the_other() {
    let mut program = start("n1", None);
    for text in [
        "order 1: the label is printed",
        "order 1: sent as",
        "order 2: cancelled",
        "order 2: 2 packets released",
    ] {
        program.prints(text, SOON).await;
    }
    assert!(program.ended(SOON).await.success());
}

#[tokio::test]
async fn a_second_node_ends_the_orders_of_one_that_is_killed() {
    let Some(nats) = NatsServer::start_or_skip("fulfilment").await else { return };
    let first = start("n1", Some(&nats.url()));
    for order in [1, 2] {
        first.prints(&format!("order {order}: 2 packets reserved"), SOON).await;
    }
    let second = start("n2", Some(&nats.url()));
    second.prints("order 2: 2 packets reserved", SOON).await;
    drop(first);
    for text in ["order 1: sent as", "order 2: cancelled", "order 2: 2 packets released, 8 are left"] {
        second.prints(text, SOON).await;
    }
}

#[tokio::test]
async fn the_standard_variables_choose_the_namespace_and_the_store() {
    let Some(nats) = NatsServer::start_or_skip("fulfilment on Redis").await else { return };
    let Some(redis) = RedisServer::start_or_skip("fulfilment on Redis").await else { return };
    let mut program = Command::new(env!("CARGO_BIN_EXE_fulfilment"));
    program.env("NATS_URL", nats.url()).env("REDIS_URL", redis.url()).env("CONVOKE_NAMESPACE", "eu");
    TestProgram::start(program).prints("order 1: 2 packets reserved", SOON).await;
    let key = redis.ask("RANDOMKEY").await.expect("it responds");
    assert!(key.contains("eu:"), "{key}");
}
