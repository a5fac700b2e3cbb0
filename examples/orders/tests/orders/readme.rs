//! Runs the commands of the repository's README, on free ports.
use std::{future::ready, process::Command, time::Duration};

use convoke_testing::{
    TestProgram, eventually_within,
    servers::{NatsServer, RedisServer, free_port},
};

const README: &str = include_str!("../../../../README.md");
const ORDERS: &str = env!("CARGO_BIN_EXE_orders");
const WITHIN: Duration = Duration::from_secs(60);

/// Returns the first command that starts with `prefix`.
fn command(prefix: &str) -> String {
    README.replace("\\\n", "").lines().find(|line| line.starts_with(prefix)).expect(prefix).to_owned()
}

fn shell(script: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).env_remove("DATABASE_URL").env("ORDERS_PROGRAM", ORDERS);
    shell
}

/// Runs a `cargo run` command with the program that is already built.
fn start(exports: &str, command: &str) -> TestProgram {
    let command = command.replace(" -- ", " ").replace("cargo run -p orders", "\"$ORDERS_PROGRAM\"");
    TestProgram::start(shell(&format!("{exports}\nexec env {command}")))
}

async fn printed_addresses(program: &TestProgram, part: &str) -> Vec<String> {
    let line = program.prints(part, WITHIN).await;
    line.split("http://").skip(1).map(|address| address.trim().to_owned()).collect()
}

/// Sends the README's order to each node, and compares the log with the README's.
async fn is_handled_once(programs: &[TestProgram], addresses: &[String]) {
    assert_eq!(addresses.len(), 3);
    for address in addresses {
        let is_ready = async || reqwest::get(format!("http://{address}/readyz")).await?.error_for_status();
        eventually_within(WITHIN, "the node is ready", is_ready).await;
    }
    for (n, address) in addresses.iter().enumerate() {
        let curl = command("curl -i").replace("127.0.0.1:5001", address) + " --max-time 60";
        let reply = String::from_utf8(shell(&curl).output().expect("it runs").stdout).expect("text");
        assert!(reply.starts_with("HTTP/1.1 201"), "{reply}");
        assert_eq!(reply.to_lowercase().contains("idempotent-replayed: true"), n > 0, "{reply}");
    }
    let count =
        |part: &str| programs.iter().flat_map(TestProgram::stdout).filter(|line| line.contains(part)).count();
    let received = (1..=3).map(|n| command(&format!("node{n} received")));
    for line in received.chain([command("node1 handles").replace("node1", "")]) {
        eventually_within(WITHIN, &line, || ready(count(&line) > 0)).await;
        assert_eq!(count(&line), 1, "{line}");
    }
}

#[tokio::test]
async fn the_first_command_runs_three_nodes_that_handle_an_order_once() {
    let demo = start("export ORDERS_PORT=0", &command("cargo run"));
    let addresses = printed_addresses(&demo, "Three nodes run").await;
    is_handled_once(&[demo], &addresses).await;
}

#[tokio::test]
async fn three_nodes_on_nats_and_redis_handle_an_order_once() {
    let Some(nats) = NatsServer::start_or_skip("the README's nodes").await else { return };
    let Some(redis) = RedisServer::builder().append_only().start_or_skip("the README's nodes").await else {
        return;
    };
    let exports = command("export").replace("nats://127.0.0.1:4222", &nats.url());
    let exports = exports.replace("redis://127.0.0.1:6379", &redis.url());
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port().expect("a free port")));
    let nodes = [1, 2, 3].map(|n| {
        let node = command(&format!("CONVOKE_NODE=node{n}"));
        start(&exports, &node.replace(&format!("127.0.0.1:500{n}"), &addresses[n - 1]))
    });
    is_handled_once(&nodes, &addresses).await;
    assert!(redis.ask("INFO keyspace").await.expect("it responds").contains("db0"), "Redis is the store");
}

/// Stops the script gracefully also if the test fails, because a killed script would leave its processes running.
struct Demo([TestProgram; 1]);

impl Drop for Demo {
    fn drop(&mut self) {
        let is_stopped = || self.0[0].stdout().iter().any(|line| line == "demo: stopped");
        self.0[0].signal(rustix::process::Signal::TERM);
        let deadline = std::time::Instant::now() + WITHIN;
        while !is_stopped() && std::time::Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

#[tokio::test]
async fn the_demo_script_runs_three_nodes_that_handle_an_order_once() {
    // The script would download a server that is missing.
    let Some(_) = NatsServer::start_or_skip("make demo").await else { return };
    let Some(_) = RedisServer::start_or_skip("make demo").await else { return };
    let [nats, redis, nodes @ ..] = [(); 5].map(|()| free_port().expect("a free port").to_string());
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/demo.sh"));
    script.env("DEMO_NATS_PORT", nats).env("DEMO_REDIS_PORT", redis);
    script.env("DEMO_PORTS", nodes.join(" ")).env("DEMO_PROGRAM", ORDERS);
    let demo = Demo([TestProgram::start(script)]);
    is_handled_once(&demo.0, &printed_addresses(&demo.0[0], "Three nodes are up").await).await;
}
