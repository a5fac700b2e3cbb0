//! `orders node` as a process, and a caller of it.
use std::{
    path::Path,
    process::{Command, ExitStatus},
    time::Duration,
};

use convoke_testing::{
    TestProgram, eventually_within,
    servers::{NatsServer, RedisServer},
};
use reqwest::{Client, Method, RequestBuilder, header::HeaderMap};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::timing::soak_limit;

/// How long a node may take until it is ready, on a busy machine.
const READY_WITHIN: Duration = Duration::from_secs(20);

/// A running node. It is killed when dropped.
pub(crate) struct Node {
    program: TestProgram,
    arguments: Vec<String>,
    pub(crate) url: String,
    pub(crate) client: Client,
}

/// What came back.
#[derive(Debug, Clone)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
}

/// How a node ended, and what it said.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) status: ExitStatus,
    pub(crate) complaint: String,
}

fn launch(arguments: &[String]) -> TestProgram {
    launch_with(crate::faults::program, arguments)
}

fn launch_with(program: impl FnOnce(&[String]) -> Command, arguments: &[String]) -> TestProgram {
    let mut arguments = arguments.to_vec();
    if !arguments.iter().any(|argument| argument == "--listen") {
        arguments.extend(["--listen".to_owned(), "127.0.0.1:0".to_owned()]);
    }
    let mut program = program(&arguments);
    program.env_remove("NATS_URL").env_remove("REDIS_URL").env_remove("DATABASE_URL");
    TestProgram::start(program)
}

impl Node {
    /// Starts a node and waits until it listens.
    pub(crate) async fn start(arguments: &[&str]) -> Self {
        Self::start_with(arguments.iter().map(|&argument| argument.to_owned()).collect()).await
    }

    /// Starts the `orders` in a release's folder of programs. [`start_again`](Self::start_again) starts the current one.
    pub(crate) async fn start_release(programs: &Path, arguments: &[&str]) -> Self {
        let arguments: Vec<_> = arguments.iter().map(|&argument| argument.to_owned()).collect();
        let program = |arguments: &[String]| {
            let mut program = Command::new(programs.join("orders"));
            program.arg("node").args(arguments);
            program
        };
        Self::listening(launch_with(program, &arguments), arguments).await
    }

    async fn start_with(arguments: Vec<String>) -> Self {
        Self::listening(launch(&arguments), arguments).await
    }

    async fn listening(program: TestProgram, arguments: Vec<String>) -> Self {
        let client = Client::builder().timeout(Duration::from_secs(20)).build().expect("a client");
        let line = program.prints(" listens on ", soak_limit(READY_WITHIN)).await;
        let (_, address) = line.split_once(" listens on ").expect("it was looked for");
        let address = address.split(' ').next().expect("a first word");
        Self { program, arguments, url: format!("http://{address}"), client }
    }

    /// Three nodes on these servers, all ready.
    pub(crate) async fn three(nats: &NatsServer, redis: Option<&RedisServer>) -> [Self; 3] {
        let [a, b, c] = ["node1", "node2", "node3"].map(|id| Self::one(id, nats, redis));
        let nodes = tokio::join!(a, b, c);
        let nodes = [nodes.0, nodes.1, nodes.2];
        for node in &nodes {
            node.ready().await;
        }
        nodes
    }

    pub(crate) async fn one(id: &str, nats: &NatsServer, redis: Option<&RedisServer>) -> Self {
        let (nats, redis) = (nats.url(), redis.map(RedisServer::url));
        let mut arguments = vec!["--node", id, "--nats", &nats];
        arguments.extend(redis.iter().flat_map(|url| ["--redis", url]));
        Self::start(&arguments).await
    }

    /// Starts it again as it was started, under its id.
    pub(crate) async fn start_again(&self) -> Self {
        let node = Self::start_with(self.arguments.clone()).await;
        node.ready().await;
        node
    }

    pub(crate) async fn ready(&self) {
        let ready = async || {
            let answer = self.get("/readyz").await;
            if answer.status == 200 { Ok(()) } else { Err((answer, self.lines())) }
        };
        eventually_within(soak_limit(READY_WITHIN), "the node is ready", ready).await;
    }

    /// The first line it said that holds this.
    pub(crate) fn said(&self, part: &str) -> Option<String> {
        self.lines().into_iter().find(|line| line.contains(part))
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        self.program.stdout()
    }

    /// What it wrote to its standard error, panics included.
    pub(crate) fn complaints(&self) -> Vec<String> {
        self.program.stderr()
    }

    pub(crate) fn kill(&mut self) {
        self.program.kill();
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.program.signal(signal);
    }

    /// Waits until it ended by itself, and all it said was read.
    pub(crate) async fn ended(&mut self, within: Duration) -> ExitStatus {
        self.program.ended(within).await
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.client.request(method, format!("{}{path}", self.url))
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        answer(self.request(Method::GET, path)).await.expect("an answer")
    }

    /// Tries to place the order of the README under a key.
    pub(crate) async fn place(&self, key: &str) -> reqwest::Result<Answer> {
        answer(self.request(Method::POST, "/orders").header("Idempotency-Key", key).json(&order())).await
    }

    pub(crate) async fn ship(&self, id: &str) -> Answer {
        answer(self.request(Method::POST, &format!("/orders/{id}/ship"))).await.expect("an answer")
    }

    pub(crate) async fn events(&self) -> Vec<Value> {
        self.get("/events").await.json().as_array().expect("a list").clone()
    }

    /// The ids of all orders, page by page.
    pub(crate) async fn orders(&self) -> Vec<String> {
        let (mut ids, mut path) = (Vec::new(), "/orders?limit=100".to_owned());
        loop {
            let page = self.get(&path).await.json();
            let orders = page["orders"].as_array().unwrap_or_else(|| panic!("{page}"));
            ids.extend(orders.iter().map(|order| order["orderId"].as_str().expect("an id").to_owned()));
            let Some(next) = page["next"].as_str() else { return ids };
            path = format!("/orders?limit=100&after={next}");
        }
    }
}

impl Answer {
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    #[track_caller]
    pub(crate) fn text_of(&self, member: &str) -> String {
        self.json()[member].as_str().unwrap_or_else(|| panic!("no {member}: {self:?}")).to_owned()
    }
}

/// Runs a node that cannot start, until it gives up.
pub(crate) async fn refused(arguments: &[&str]) -> Ended {
    let arguments: Vec<_> = arguments.iter().map(|&argument| argument.to_owned()).collect();
    let mut program = launch(&arguments);
    let status = program.ended(soak_limit(Duration::from_secs(5))).await;
    println!("{}", program.stdout().join("\n"));
    Ended { status, complaint: program.stderr().join("\n") }
}

async fn answer(request: RequestBuilder) -> reqwest::Result<Answer> {
    let response = request.send().await?;
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    Ok(Answer { status, headers, text: response.text().await? })
}

pub(crate) fn order() -> Value {
    json!({
        "customerId": "CUST-001",
        "items": [{ "productId": "PROD-001", "productName": "Laptop", "quantity": 1, "unitPrice": 999.99 }],
    })
}
