//! A node meets what other releases, other settings and operators have declared.

mod formats;
mod settings;

use std::{sync::Arc, time::Duration};

use async_nats::Client;
use convoke_core::backend::transport::{Transport as _, TransportError, TransportHealth};
use convoke_nats::{Auth, Config, Transport};
use convoke_testing::{eventually_within, servers::NatsServer};
use serde_json::{Value, json};

use crate::support::{config, identity};

const PLACE: &str = "orders.place.v1";
const PLACED: &str = "orders.placed.v1";
const EVENTS: &str = "CONVOKE_EVENTS";
/// Longer than the interval at which a running node checks its streams.
const PATIENCE: Duration = Duration::from_secs(60);

/// A server, with a client that may do everything.
struct Operator {
    server: NatsServer,
    client: Client,
}

impl Operator {
    async fn start() -> Option<Self> {
        Self::restricting("").await
    }

    /// These permissions apply to the user of [`config`](Self::config).
    async fn restricting(permissions: &str) -> Option<Self> {
        let users = format!(
            "{{ user: op, password: op }}, {{ user: node, password: node, permissions: {{ {permissions} }} }}"
        );
        let text = format!("authorization: {{ users: [ {users} ] }}\nno_auth_user: op");
        let server = NatsServer::builder().config_text(&text).start_or_skip("upgrades").await?;
        let client = async_nats::connect(server.url()).await.expect("a client");
        Some(Self { server, client })
    }

    fn config(&self) -> Config {
        config(&self.server.url()).auth(Auth::UserPassword { user: "node".into(), password: "node".into() })
    }

    async fn api(&self, verb: &str, body: Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let asked = async || self.client.request(format!("$JS.API.{verb}"), body.clone().into()).await;
        let answer = eventually_within(PATIENCE, "JetStream answers", asked).await;
        let answer: Value = serde_json::from_slice(&answer.payload).expect("JSON");
        assert!(answer["error"].is_null(), "{verb}: {answer}");
        answer
    }

    async fn stream(&self, name: &str) -> Value {
        self.api(&format!("STREAM.INFO.{name}"), json!({})).await["config"].take()
    }

    async fn edit_stream(&self, name: &str, changes: Value) {
        self.api(&format!("STREAM.UPDATE.{name}"), changed(self.stream(name).await, &changes)).await;
    }

    async fn consumer(&self, stream: &str, name: &str) -> Value {
        let verb = format!("$JS.API.CONSUMER.INFO.{stream}.{name}");
        eventually_within(PATIENCE, "the consumer exists", async || {
            let answer = self.client.request(verb.clone(), "".into()).await.ok()?;
            let mut answer: Value = serde_json::from_slice(&answer.payload).ok()?;
            Some(answer["config"].take()).filter(Value::is_object)
        })
        .await
    }

    async fn edit_consumer(&self, stream: &str, name: &str, changes: Value) {
        let config = changed(self.consumer(stream, name).await, &changes);
        let body = json!({"stream_name": stream, "config": config, "action": "update"});
        self.api(&format!("CONSUMER.CREATE.{stream}.{name}"), body).await;
    }

    /// Every stream's configuration, last sequence number and number of consumers.
    async fn snapshot(&self) -> Vec<Value> {
        let streams = self.api("STREAM.LIST", json!({})).await["streams"].take();
        let streams = streams.as_array().into_iter().flatten();
        streams.map(|s| json!([s["config"], s["state"]["last_seq"], s["state"]["consumer_count"]])).collect()
    }
}

fn changed(mut config: Value, changes: &Value) -> Value {
    for (name, value) in changes.as_object().expect("an object") {
        config[name] = value.clone();
    }
    config
}

/// The metadata that the invented format 9 writes.
fn format_9(usable_from: u32) -> Value {
    json!({"convoke-format": "9", "convoke-format-min": usable_from.to_string()})
}

/// Opens a node with the NATS stores, and waits until it is up or has failed.
async fn start(config: Config, id: &str) -> Result<Arc<Transport>, String> {
    let node = Transport::connect_with(config).await.expect("a valid configuration");
    let _stores = node.stores();
    node.open(&identity(id)).await.map_err(|error: TransportError| error.to_string())?;
    let settled = async || match node.health() {
        TransportHealth::Up => Ok(Ok(())),
        TransportHealth::Failed(why) => Ok(Err(why)),
        other => Err(other),
    };
    eventually_within(PATIENCE, "the node is up or has failed", settled).await.map(|()| Arc::new(node))
}

async fn stops(node: &Transport) -> String {
    eventually_within(
        PATIENCE / if convoke_conformance::is_soak() { 1 } else { 3 },
        "the node stops",
        async || match node.health() {
            TransportHealth::Failed(why) => Ok(why),
            other => Err(other),
        },
    )
    .await
}

#[track_caller]
fn mentions(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} is not in: {text}");
}
