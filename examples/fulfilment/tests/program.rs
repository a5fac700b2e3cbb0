//! The program as a person runs it: alone, and as two nodes of which one is killed.
#![cfg(unix)]
use std::{
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use convoke_testing::{eventually_within, servers::NatsServer};
use tokio::time::timeout;

const SOON: Duration = Duration::from_secs(60);

/// The program, and what it has printed. It is killed when dropped.
struct Program {
    process: Child,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Program {
    fn start(node: &str, nats: Option<&str>) -> Self {
        let mut program = Command::new(env!("CARGO_BIN_EXE_fulfilment"));
        program.env_remove("NATS_URL").env("CONVOKE_NODE", node).envs(nats.map(|url| ("NATS_URL", url)));
        let mut process = program.stdout(Stdio::piped()).spawn().expect("it runs");
        let output = BufReader::new(process.stdout.take().expect("it is piped"));
        let lines = Arc::<Mutex<Vec<String>>>::default();
        let to = lines.clone();
        thread::spawn(move || {
            output.lines().map_while(Result::ok).for_each(|line| to.lock().expect("no panic").push(line));
        });
        Self { process, lines }
    }

    async fn says(&self, text: &str) {
        eventually_within(SOON, "it is printed", async || {
            let lines = self.lines.lock().expect("no panic").clone();
            if lines.iter().any(|line| line.contains(text)) {
                Ok(())
            } else {
                Err(format!("{text:?} in {lines:#?}"))
            }
        })
        .await;
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.process.kill(); // it may have ended
        let _ = self.process.wait();
    }
}

#[tokio::test]
async fn alone_it_sends_one_order_and_gives_up_the_other() {
    let mut program = Program::start("n1", None);
    for text in [
        "order 1: the label is printed",
        "order 1: sent as",
        "order 2: cancelled",
        "order 2: 2 packets released",
    ] {
        program.says(text).await;
    }
    let ended = tokio::task::spawn_blocking(move || program.process.wait());
    let ended = timeout(SOON, ended).await.expect("it ends").expect("no panic");
    assert!(ended.expect("it is ours").success());
}

#[tokio::test]
async fn a_second_node_ends_the_orders_of_one_that_is_killed() {
    let Some(nats) = NatsServer::start_or_skip("fulfilment").await else { return };
    let first = Program::start("n1", Some(&nats.url()));
    for order in [1, 2] {
        first.says(&format!("order {order}: 2 packets reserved")).await;
    }
    let second = Program::start("n2", Some(&nats.url()));
    second.says("order 2: 2 packets reserved").await;
    drop(first);
    for text in ["order 1: sent as", "order 2: cancelled", "order 2: 2 packets released, 8 are left"] {
        second.says(text).await;
    }
}
