//! Runs the commands that the manual prints for `hello`, and the order service without a database.
#![cfg(unix)]
use std::{
    collections::BTreeSet,
    process::{Child, Command, Stdio},
};

use convoke_testing::{
    eventually,
    servers::{NatsServer, free_port},
};

const EXAMPLES: &str = include_str!("../../../docs/start/examples.md");
/// A session with the program `tutorial`, and the two lists that it expects.
const SESSION: &str = r#"
cargo run
curl -i localhost:8080/orders -H 'idempotency-key: basket-1' -H 'content-type: application/json' -d '{"item":"tea","quantity":2}'
curl localhost:8080/orders
["2 x tea"]
curl -i localhost:8080/orders -H 'content-type: application/json' -d '{"item":"tea","quantity":50}'
NATS_URL=nats://127.0.0.1:4222 CONVOKE_NODE=shop-1 cargo run
NATS_URL=nats://127.0.0.1:4222 CONVOKE_NODE=shop-2 CONVOKE_LISTEN=127.0.0.1:8081 cargo run
curl -i localhost:8080/orders -H 'idempotency-key: basket-2' -H 'content-type: application/json' -d '{"item":"coffee","quantity":1}'
curl -i localhost:8081/orders -H 'idempotency-key: basket-2' -H 'content-type: application/json' -d '{"item":"coffee","quantity":1}'
curl localhost:8080/orders
curl localhost:8081/orders
curl localhost:8080/orders -H 'idempotency-key: basket-3' -H 'content-type: application/json' -d '{"item":"cocoa","quantity":3}'
curl localhost:8081/orders
["1 x coffee","3 x cocoa"]
"#;

/// A page's commands, with free ports in place of the printed ones.
struct Page {
    text: String,
    /// The port that replaces 8080, the default.
    port: u16,
    /// The program that `cargo run` would build.
    program: &'static str,
}

impl Page {
    fn new(text: &str, program: &'static str, nats: &NatsServer) -> Self {
        let [port, second] = [(); 2].map(|()| free_port().expect("a free port"));
        let text = text
            .replace("nats://127.0.0.1:4222", &nats.url())
            .replace(":8080", &format!(":{port}"))
            .replace(":8081", &format!(":{second}"));
        Self { text, port, program }
    }

    /// The lines that start with `prefix`, in page order.
    fn commands<const N: usize>(&self, prefix: &str) -> [&str; N] {
        let found: Vec<_> = self.text.lines().filter(|line| line.starts_with(prefix)).collect();
        found.try_into().unwrap_or_else(|found| panic!("expected {N} `{prefix}` commands, found {found:?}"))
    }

    fn start(&self, command: &str) -> Node {
        let (variables, _) = command.split_once("cargo run").expect("the command runs the program");
        let mut shell = Command::new("sh");
        shell.env("CONVOKE_LISTEN", format!("127.0.0.1:{}", self.port)).stdin(Stdio::null());
        let command = format!("exec env {variables} '{}'", self.program);
        Node(shell.args(["-c", &command]).spawn().expect("there is a shell"))
    }
}

/// Runs a `curl` command and returns its output, which is empty if it could not connect.
fn curl(command: &str) -> String {
    let command = format!("{command} --max-time 15");
    let output = Command::new("sh").args(["-c", &command]).output().expect("there is a shell");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

async fn eventually_prints(command: &str, expected: &str) {
    let prints = async || {
        let output = curl(command);
        if output == expected { Ok(()) } else { Err(output) }
    };
    eventually("the response is the documented one", prints).await;
}

/// Checks that the second `curl -i` command gets the stored reply of the first.
fn assert_replayed(first: &str, second: &str) {
    let [first, second] = [first, second].map(|command| curl(command).to_lowercase());
    assert!(first.starts_with("http/1.1 200") && !first.contains("idempotent-replayed: true"), "{first}");
    assert!(second.contains("idempotent-replayed: true"), "{second}");
    assert_eq!(first.lines().last(), second.lines().last());
}

/// A node's process, which is killed on drop.
struct Node(Child);

impl Node {
    async fn press_ctrl_c(mut self) {
        let kill = format!("kill -INT {}", self.0.id());
        assert!(Command::new("sh").args(["-c", &kill]).status().expect("there is a shell").success());
        let exited = eventually("the node exits", || std::future::ready(self.0.try_wait().ok().flatten()));
        assert!(exited.await.success());
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may have exited already
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn both_nodes_greet() {
    let Some(nats) = NatsServer::start_or_skip("two nodes of hello").await else { return };
    let page = Page::new(EXAMPLES, env!("CARGO_BIN_EXE_hello"), &nats);
    let _nodes = page.commands::<2>("NATS_URL=").map(|command| page.start(command));
    let [greet] = page.commands("curl ");
    let replies = async || {
        let replies: BTreeSet<_> = (0..8).map(|_| curl(greet)).collect();
        let expected = ["one", "two"].map(|node| format!("\"hello, world, says {node}\""));
        if replies == expected.into() { Ok(()) } else { Err(replies) }
    };
    eventually("both nodes greet", replies).await;
}

#[tokio::test]
async fn a_restarted_node_rebuilds_its_view_of_the_orders() {
    let Some(nats) = NatsServer::start_or_skip("orders in a view").await else { return };
    let page = Page::new(SESSION, env!("CARGO_BIN_EXE_tutorial"), &nats);
    let [tea, list, too_many, coffee_1, coffee_2, list_1, list_2, cocoa, list_again] = page.commands("curl ");
    let [only_tea, coffee_and_cocoa] = page.commands("[\"");

    let [alone] = page.commands("cargo run");
    let node = page.start(alone);
    eventually_prints(list, "[]").await;
    assert_replayed(tea, tea);
    eventually_prints(list, only_tea).await;
    let rejected = curl(too_many);
    assert!(rejected.starts_with("HTTP/1.1 422") && rejected.contains("too-many"), "{rejected}");
    node.press_ctrl_c().await;

    let [start_1, start_2] = page.commands("NATS_URL=");
    let (_one, two) = (page.start(start_1), page.start(start_2));
    eventually_prints(list_1, "[]").await;
    eventually_prints(list_2, "[]").await;
    assert_replayed(coffee_1, coffee_2);
    eventually_prints(list_1, r#"["1 x coffee"]"#).await;
    eventually_prints(list_2, r#"["1 x coffee"]"#).await;

    two.press_ctrl_c().await;
    curl(cocoa);
    let _two = page.start(start_2);
    eventually_prints(list_again, coffee_and_cocoa).await;
}

#[test]
fn the_program_describes_itself_and_starts_no_node() {
    let output = Command::new(env!("CARGO_BIN_EXE_hello")).args(["describe", "--output", "json"]).output();
    let output = output.expect("the program is built");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("hello.greet.v1"), "{output:?}");
}
