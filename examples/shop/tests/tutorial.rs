//! Runs the tutorial's program, commands and test as they are printed.
#![cfg(unix)]
mod orders;

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Command, Stdio},
};

use convoke_testing::{
    eventually,
    servers::{NatsServer, PostgresServer, free_port},
};

const TUTORIAL: &str = include_str!("../../../docs/start/tutorial.md");

/// The lines that start with `prefix`, in page order.
fn commands<'a, const N: usize>(page: &'a str, prefix: &str) -> [&'a str; N] {
    let found: Vec<_> = page.lines().filter(|line| line.starts_with(prefix)).collect();
    found.try_into().unwrap_or_else(|found| panic!("expected {N} `{prefix}` commands, found {found:?}"))
}

/// Runs a `curl` command and returns its output, which is empty if it could not connect.
fn curl(command: &str) -> String {
    let command = format!("{command} --max-time 15");
    let output = Command::new("sh").args(["-c", &command]).output().expect("there is a shell");
    String::from_utf8_lossy(&output.stdout).to_lowercase()
}

async fn eventually_prints(command: &str, expected: &str) {
    let prints = async || Some(curl(command)).filter(|output| output != expected).map_or(Ok(()), Err);
    eventually("the response is the documented one", prints).await;
}

/// Checks that the second `curl -i` command gets the stored reply of the first.
fn assert_replayed(first: &str, second: &str) {
    let [first, second] = [first, second].map(curl);
    assert!(first.starts_with("http/1.1 200") && !first.contains("idempotent-replayed: true"), "{first}");
    assert!(second.contains("idempotent-replayed: true"), "{second}");
    assert_eq!(first.lines().last(), second.lines().last());
}

/// A node's process, which is killed on drop.
struct Node(Child);

impl Node {
    /// Runs a `cargo run` command in the project's folder, and appends its output to the file `output` there.
    fn start(command: &str, folder: &Path, port: u16) -> Self {
        let (variables, _) = command.split_once("cargo run").expect("the command runs the program");
        let command = format!("exec env {variables} '{}'", env!("CARGO_BIN_EXE_shop"));
        let output = File::options().create(true).append(true).open(folder.join("output"));
        let mut shell = Command::new("sh");
        shell.env("CONVOKE_LISTEN", format!("127.0.0.1:{port}")).current_dir(folder);
        shell.stdin(Stdio::null()).stdout(output.expect("the folder is writable"));
        Self(shell.args(["-c", &command]).spawn().expect("there is a shell"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may have exited already
        let _ = self.0.wait();
    }
}

#[test]
fn the_tutorial_shows_the_program_that_is_tested() {
    let files = [
        include_str!("../src/messages.rs"),
        include_str!("../src/handlers.rs"),
        include_str!("../src/lib.rs"),
        include_str!("../src/main.rs"),
        include_str!("orders.rs"),
    ];
    for file in files {
        assert!(TUTORIAL.contains(file), "the tutorial lacks:\n{file}");
    }
}

#[tokio::test]
async fn the_tutorial_gives_the_documented_responses() {
    let Some(nats) = NatsServer::start_or_skip("the tutorial").await else { return };
    let Some(postgres) = PostgresServer::start_or_skip("the tutorial").await else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let [port, second] = [(); 2].map(|()| free_port().expect("a free port"));
    let page = TUTORIAL
        .replace(":8080", &format!(":{port}"))
        .replace(":8081", &format!(":{second}"))
        .replace("nats://127.0.0.1:4222", &nats.url())
        .replace("postgres://localhost/shop", &format!("'{}'", postgres.url()));
    let [tea, list, too_many, coffee_1, coffee_2, list_2] = commands(&page, "curl ");
    let [only_tea, only_coffee] = commands(&page, "[\"");

    let [alone] = commands(&page, "cargo run");
    let node = Node::start(alone, folder.path(), port);
    eventually_prints(list, "[]").await;
    assert_replayed(tea, tea);
    assert_eq!(curl(list), only_tea);
    assert_eq!(curl(&list.replace("ann", "bob")), "[]");
    assert!(curl(&tea.replace("x-user", "x-other")).starts_with("http/1.1 401"));
    let rejected = curl(too_many);
    assert!(rejected.starts_with("http/1.1 422") && rejected.contains("bad-quantity"), "{rejected}");
    drop(node);
    let node = Node::start(alone, folder.path(), port);
    eventually_prints(list, only_tea).await;
    drop(node);

    let output = folder.path().join("output");
    fs::remove_file(&output).expect("the node has written it");
    let _nodes =
        commands::<2>(&page, "DATABASE_URL=").map(|command| Node::start(command, folder.path(), port));
    eventually_prints(list, "[]").await;
    eventually_prints(list_2, "[]").await;
    assert_replayed(coffee_1, coffee_2);
    assert_eq!(curl(list_2), only_coffee);
    let mails = || fs::read_to_string(&output).unwrap_or_default().matches("emailing ann").count();
    eventually("one node sends the mail", async || mails() == 1).await;
}
