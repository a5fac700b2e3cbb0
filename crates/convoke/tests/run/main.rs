//! Whole programs by `convoke::run`, as processes.
#![cfg(unix)]
#[cfg(all(feature = "cluster", feature = "postgres", feature = "sqlite"))]
mod database;
mod program;

use std::{
    fs,
    io::{BufRead as _, BufReader},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use convoke_testing::{eventually, servers::NatsServer};
use futures_util::future::{join_all, join3};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

const GREETER: &str = "program::greeter";
const SERVES: &str = "serves HTTP on ";

/// A running program. It is killed when it is dropped.
struct Running {
    process: Child,
    output: BufReader<std::process::ChildStdout>,
    /// What it said until it served.
    said: String,
    address: String,
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.process.kill(); // it may have ended
        let _ = self.process.wait();
    }
}

fn command(test: &str, variables: &[(&str, &str)]) -> Command {
    let mut program = Command::new(std::env::current_exe().expect("this program has a path"));
    program.args([test, "--exact", "--ignored", "--nocapture"]);
    program.env("CONVOKE_LISTEN", "127.0.0.1:0").envs(variables.iter().copied());
    program.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    program
}

impl Running {
    fn start(variables: &[(&str, &str)]) -> Self {
        Self::wait_for(command(GREETER, variables).spawn().expect("it can be run"))
    }

    fn wait_for(mut process: Child) -> Self {
        let mut output = BufReader::new(process.stdout.take().expect("it was asked for"));
        let mut said = String::new();
        let address = loop {
            let from = said.len();
            assert_ne!(output.read_line(&mut said).expect("text"), 0, "it ended: {said}");
            if let Some((_, address)) = said[from..].split_once(SERVES) {
                let (_, address) = address.split_once("://").expect("a URL");
                break address.chars().take_while(|c| c.is_ascii_digit() || ".:".contains(*c)).collect();
            }
        };
        Self { process, output, said, address }
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    async fn get(&self, path: &str) -> String {
        let answer = reqwest::get(self.url(path)).await.expect("it answers");
        answer.text().await.expect("a text")
    }

    async fn greet(client: &reqwest::Client, url: String) -> reqwest::Result<String> {
        let request = client.post(url).header("content-type", "application/json").body("\"world\"");
        request.send().await?.error_for_status()?.json().await
    }

    /// Ends it as Ctrl-C does, and returns what it said since it served.
    fn stop(mut self) -> String {
        let id = Pid::from_child(&self.process);
        kill_process(id, Signal::INT).expect("it runs");
        let status = self.process.wait().expect("it ends");
        let said = std::io::read_to_string(&mut self.output).expect("text");
        assert!(status.success(), "{status}: {said}");
        said
    }
}

#[tokio::test]
async fn a_program_needs_no_server_and_tells_how_it_is() {
    let program = Running::start(&[("CONVOKE_NODE", "n1"), ("CONVOKE_NOD", "n2")]);
    assert!(
        program.said.contains("ignoring the unknown environment variable CONVOKE_NOD"),
        "{}",
        program.said
    );
    let health: Value = serde_json::from_str(&program.get("/health").await).expect("JSON");
    assert_eq!((&health["status"], &health["node"]), (&"Healthy".into(), &"n1".into()), "{health}");
    let greeting = Running::greet(&reqwest::Client::new(), program.url("/greetings")).await;
    assert_eq!(greeting.expect("an answer"), "hello, world");
    assert!(program.get("/metrics").await.contains("convoke_"));
    let said = program.stop();
    assert!(said.contains("greeter stopped: finished"), "{said}");
}

#[tokio::test]
async fn the_admin_port_serves_the_dashboard_and_the_metrics_instead_of_the_public_one() {
    let program = Running::start(&[("CONVOKE_ADMIN_LISTEN", "127.0.0.1:0")]);
    let (_, admin) = program.said.split_once("admin port on ").expect("the log names it");
    let admin: String =
        admin.chars().take_while(|c| c.is_ascii_alphanumeric() || ".:/".contains(*c)).collect();
    let status = async |url: String| reqwest::get(url).await.expect("it responds").status().as_u16();
    for (path, statuses) in [
        ("/metrics", [404, 200]),
        ("/dashboard/workflows", [404, 200]),
        ("/livez", [200, 200]),
        ("/greetings", [405, 404]),
    ] {
        assert_eq!(
            [status(program.url(path)).await, status(format!("{admin}{path}")).await],
            statuses,
            "{path}"
        );
    }
    assert!(program.stop().contains("greeter stopped: finished"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_is_lost_when_one_of_two_nodes_is_stopped_under_load() {
    let Some(nats) = NatsServer::start_or_skip("programs on NATS").await else { return };
    let url = nats.url();
    let [first, second] =
        ["n1", "n2"].map(|node| Running::start(&[("CONVOKE_NODE", node), ("NATS_URL", &url)]));
    eventually("the second node is ready", async || second.get("/readyz").await == "ready").await;
    let (asked, gone) = (AtomicU64::new(0), AtomicBool::new(false));
    let (client, url) = (reqwest::Client::new(), first.url("/greetings"));
    // Clients behind a load balancer, which takes the node out when it says that it is not ready.
    let ask = async || {
        while !gone.load(Ordering::Relaxed) {
            let greeting = Running::greet(&client, url.clone()).await;
            assert_eq!(greeting.expect("no request is lost"), "hello, world");
            asked.fetch_add(1, Ordering::Relaxed);
        }
    };
    let readiness = first.url("/readyz");
    let balance = async {
        let ready = async || reqwest::get(&readiness).await.is_ok_and(|answer| answer.status().is_success());
        eventually("the node says that it stops", async || !ready().await).await;
        gone.store(true, Ordering::Relaxed);
    };
    let stop = async {
        eventually("requests are under way", async || asked.load(Ordering::Relaxed) > 100).await;
        tokio::task::spawn_blocking(|| first.stop()).await.expect("it ended well")
    };
    let (said, ..) = join3(stop, balance, join_all((0..8).map(|_| ask()))).await;
    assert!(said.contains("lost 0") && said.contains("aborted: 0"), "{said}");
    let greeting = Running::greet(&client, second.url("/greetings")).await;
    assert_eq!(greeting.expect("the other node goes on"), "hello, world");
}

#[tokio::test]
async fn the_file_and_the_variables_override_the_program() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("service.toml");
    fs::write(&file, "node = \"of-the-file\"\nnamespace = \"shop\"\n").expect("it is written");
    let file = file.to_str().expect("a path in UTF-8");
    let of_file = Running::start(&[("CONVOKE_CONFIG", file), ("CONVOKE_LOG_FORMAT", "json")]);
    assert!(of_file.get("/health").await.contains("of-the-file"));
    assert!(of_file.stop().lines().any(|line| serde_json::from_str::<Value>(line).is_ok()));
    let of_variable = Running::start(&[("CONVOKE_CONFIG", file), ("CONVOKE_NODE", "of-the-variable")]);
    assert!(of_variable.get("/health").await.contains("of-the-variable"));
}

#[test]
fn the_logged_url_has_the_scheme_that_is_served() {
    let certificates = convoke_testing::servers::Certificates::generate().expect("certificates can be made");
    let (certificate, key) = (certificates.server(), certificates.server_key());
    let file = certificates.directory().join("service.toml");
    fs::write(&file, format!("[http.tls]\ncert_path = {certificate:?}\nkey_path = {key:?}\n"))
        .expect("it is written");
    let with_tls = Running::start(&[("CONVOKE_CONFIG", file.to_str().expect("a path in UTF-8"))]);
    assert!(with_tls.said.contains("serves HTTP on https://"), "{}", with_tls.said);
    let plain = Running::start(&[]);
    assert!(plain.said.contains("serves HTTP on http://"), "{}", plain.said);
}

/// Runs a program that cannot start, and returns what it said.
fn refused(variables: &[(&str, &str)]) -> String {
    let ended = command(GREETER, variables).output().expect("it can be run");
    assert!(!ended.status.success());
    String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned()
}

#[cfg(feature = "postgres")]
#[tokio::test(flavor = "multi_thread")]
async fn the_profile_applies_to_stores_that_the_program_has_created() {
    let server = convoke_testing::servers::PostgresServer::builder().option("fsync", "off");
    let Some(server) = server.start_or_skip("the profile applies to stores").await else { return };
    let variables = [("GREETER_DATABASE", &*server.url()), ("CONVOKE_PROFILE", "strict")];
    let said = tokio::task::block_in_place(|| refused(&variables));
    assert!(said.contains("fsync is off"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_wrong_is_told_and_ends_the_program() {
    let taken = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = taken.local_addr().expect("an address").to_string();
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("service.toml");
    fs::write(&file, "nod = \"n1\"\n").expect("it is written");
    for (variable, value, expected) in [
        ("CONVOKE_LISTEN", &*address, "set CONVOKE_LISTEN to another address"),
        ("CONVOKE_CONFIG", file.to_str().expect("UTF-8"), "unknown key `nod`"),
        ("CONVOKE_CONFIG", "/nowhere", "failed to read /nowhere"),
        ("CONVOKE_PROFILE", "best", "use `fast`, `ha` or `strict`"),
        ("CONVOKE_LOG_FORMAT", "xml", "use `text` or `json`"),
        ("CONVOKE_NATS_USER", "me", "NATS needs both a user and a password"),
    ] {
        let said = tokio::task::block_in_place(|| refused(&[(variable, value)]));
        assert!(said.contains(expected), "{variable}: {said}");
    }
}
