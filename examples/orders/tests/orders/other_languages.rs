//! What others know of the service: the contracts that the repository keeps, and the document that a Python program reads.
use std::{path::Path, process::Stdio, sync::Arc, time::Duration};

use axum::Router;
use convoke::{
    backend::transport::{Envelope, partition_of},
    description::Description,
    nats::async_nats::{self, HeaderMap, jetstream},
};
use convoke_cli::{
    asyncapi,
    cli::{ContractsFlags, DescriptionSource},
    contracts::{self, ContractChanges},
};
use convoke_testing::{
    eventually,
    servers::{Error, NatsServer, started_or_skipped},
};
use futures_util::StreamExt;
use orders::{Effects, EventFeed, app, node, repository::InProcessOrders, settings::Settings};
use tempfile::TempDir;
use tokio::{process::Command, time::timeout};

const GUIDE: &str = include_str!("../../../../docs/guides/other-languages.md");
/// Where `scripts/get-servers.sh python` puts what the program imports.
const PACKAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/tools/python");
const PATIENCE: Duration = Duration::from_secs(60);

fn description() -> Description {
    let app = app(Arc::new(InProcessOrders::default()), EventFeed::default(), Effects::default());
    app.describe().expect("it is wired")
}

/// Compares a description with the contracts of this repository.
async fn changes(description: &Description, directory: &TempDir) -> ContractChanges {
    let file = directory.path().join("description.json");
    std::fs::write(&file, serde_json::to_vec(description).expect("it is data")).expect("it is written");
    let flags = ContractsFlags {
        source: DescriptionSource { file: Some(file), ..DescriptionSource::default() },
        contracts: concat!(env!("CARGO_MANIFEST_DIR"), "/contracts.json").into(),
        write: false,
    };
    contracts::check(&flags).await.expect("both can be read")
}

#[tokio::test]
async fn the_contracts_are_kept_and_a_field_taken_out_of_an_event_breaks_them() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut described = description();
    let kept = changes(&described, &directory).await;
    assert_eq!(kept, ContractChanges::default(), "`make contracts` accepts the changes");

    let placed = described.contracts.components.schemas.get_mut("OrderPlaced").expect("it has a schema");
    placed["properties"].as_object_mut().expect("fields").remove("customerId").expect("it was there");
    let expected = ["`orders.placed.v1` no longer has `customerId`"];
    assert_eq!(changes(&described, &directory).await.breaking, expected);
}

/// The guide's Python programs, in a directory with the service's document.
struct Python {
    directory: TempDir,
    server: NatsServer,
    client: async_nats::Client,
}

impl Python {
    async fn set_up(test: &str) -> Option<Self> {
        let missing = || Error::missing("packages of Python are missing: run scripts/get-servers.sh python");
        started_or_skipped(test, Path::new(PACKAGES).is_dir().then_some(()).ok_or_else(missing))?;
        let server = NatsServer::start_or_skip(test).await?;
        let directory = tempfile::tempdir().expect("a directory");
        for (file, rest) in ["client.py", "publisher.py"].into_iter().zip(GUIDE.split("```python\n").skip(1))
        {
            let code = rest.split("```").next().unwrap_or_default();
            std::fs::write(directory.path().join(file), code).expect("it is written");
        }
        let api = asyncapi::document(&description()).expect("good names");
        std::fs::write(directory.path().join("orders.json"), api.to_string()).expect("it is written");
        let client = async_nats::connect(server.url()).await.expect("it connects");
        Some(Self { directory, server, client })
    }

    fn settings(&self) -> Settings {
        Settings::of(&[("listen", "127.0.0.1:0"), ("node", "node1"), ("nats.url", &self.server.url())])
            .expect("they are right")
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut python = Command::new("python3");
        python.args(arguments).current_dir(self.directory.path()).stdin(Stdio::null()).kill_on_drop(true);
        python.env("PYTHONPATH", PACKAGES).env("NATS_URL", self.server.url());
        python
    }

    /// Runs a program to its end, and returns what it printed.
    async fn run(&self, arguments: &[&str]) -> String {
        let output = timeout(PATIENCE, self.command(arguments).output()).await;
        let output = output.expect("it ends").expect("python3 runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    async fn stream(&self, name: &str) -> jetstream::stream::Stream {
        jetstream::new(self.client.clone()).get_stream(name).await.expect("it exists")
    }

    /// Listens until the client has acknowledged this many events in all its runs, and returns what it printed.
    async fn listen(&self, events: u64) -> String {
        let listening = self.command(&["client.py", "listen"]).stdout(Stdio::piped()).spawn();
        let (mut listening, stream) = (listening.expect("python3 runs"), self.stream("CONVOKE_EVENTS").await);
        eventually("the client has acknowledged its events", async || {
            stream
                .consumer_info("warehouse")
                .await
                .is_ok_and(|info| info.ack_floor.consumer_sequence >= events)
        })
        .await;
        listening.start_kill().expect("it still listens");
        String::from_utf8_lossy(&listening.wait_with_output().await.expect("it ends").stdout).into_owned()
    }
}

#[tokio::test]
async fn the_python_client_retries_enqueues_and_misses_no_event() {
    let Some(python) = Python::set_up("a client in Python").await else { return };
    // A stand-in fails the first attempt. The service starts only after that.
    let mut attempts = python.client.subscribe("convoke.cmd.orders.place.v1").await.expect("a subscription");
    python.client.flush().await.expect("it is connected");
    let fail_and_start = async {
        let attempt = timeout(PATIENCE, attempts.next()).await.expect("it sends").expect("a request");
        attempts.unsubscribe().await.expect("it is connected");
        let (inbox, mut failed) = (attempt.reply.expect("an inbox"), HeaderMap::new());
        failed.insert("Convoke-Status", "failed");
        let replied = python.client.publish_with_headers(inbox, failed, r#"{"code": "timed-out"}"#.into());
        replied.await.expect("it is sent");
        node::start(&python.settings(), Router::new()).await.expect("it starts")
    };
    let (first, running) = tokio::join!(python.run(&["client.py", "send", "basket-1"]), fail_and_start);
    assert_eq!(python.run(&["client.py", "send", "basket-1"]).await, first);
    assert_eq!(python.listen(1).await, first.replace("placed", "received"));

    for _ in 0..2 {
        python.run(&["client.py", "enqueue", "basket-2"]).await;
    }
    eventually("the jobs are done", async || {
        python.stream("CONVOKE_JOBS").await.cached_info().state.messages == 0
    })
    .await;
    let second = python.run(&["client.py", "send", "basket-2"]).await;
    let third = python.run(&["client.py", "send", "basket-3"]).await;
    assert_eq!(python.listen(3).await, [second, third].concat().replace("placed", "received"));
    running.run_until(std::future::ready(())).await.expect("it stops");
}

#[tokio::test]
async fn the_python_publisher_stores_an_event_once_in_the_partition_of_its_key() {
    const PROGRAM: &str = "import asyncio, os, nats, publisher
async def main():
    client = await nats.connect(os.environ['NATS_URL'])
    for _ in range(2):
        await publisher.publish(client, 'orders.noted.v1', {'order': 17}, 'order-17', 'delivery-1')
    await client.close()
asyncio.run(main())";
    let Some(python) = Python::set_up("a publisher in Python").await else { return };
    let running = node::start(&python.settings(), Router::new()).await.expect("it starts");
    running.node().ready(PATIENCE).await.expect("it is ready");
    python.run(&["-c", PROGRAM]).await;

    let stream = python.stream("CONVOKE_EVENTS").await;
    assert_eq!(stream.cached_info().state.messages, 1);
    let event = stream.get_raw_message(1).await.expect("it is stored");
    assert_eq!(event.subject.as_str(), format!("convoke.evt.{}.orders.noted.v1", partition_of("order-17")));
    let envelope = Envelope::from_text(event.headers.get("Convoke").expect("an envelope").as_str());
    assert!(envelope.expect("it is well formed").idempotency_key.is_some());
    running.run_until(std::future::ready(())).await.expect("it stops");
}
