//! Does what `nats stream backup` and `nats stream restore` do.
use bytes::Bytes;
use convoke::nats::async_nats::Client;
use futures_util::StreamExt as _;
use serde_json::{Value, json};

pub(crate) struct StreamSnapshot {
    stream: String,
    about: Value,
    chunks: Vec<Bytes>,
}

impl StreamSnapshot {
    pub(crate) async fn take(client: &Client, stream: &str) -> Self {
        let inbox = client.new_inbox();
        let (mut snapshot, mut chunks) = (client.subscribe(inbox.clone()).await.unwrap(), Vec::new());
        let about = api(client, "SNAPSHOT", stream, json!({"deliver_subject": inbox})).await;
        while let Some(chunk) = snapshot.next().await.filter(|chunk| !chunk.payload.is_empty()) {
            if let Some(reply) = chunk.reply {
                client.publish(reply, "".into()).await.unwrap();
            }
            chunks.push(chunk.payload);
        }
        Self { stream: stream.to_owned(), about, chunks }
    }

    pub(crate) async fn restore(self, client: &Client) {
        let about = json!({"config": self.about["config"], "state": self.about["state"]});
        let restore = api(client, "RESTORE", &self.stream, about).await;
        for chunk in self.chunks.into_iter().chain(["".into()]) {
            client.request(restore["deliver_subject"].as_str().unwrap().to_owned(), chunk).await.unwrap();
        }
    }
}

async fn api(client: &Client, verb: &str, stream: &str, body: Value) -> Value {
    let reply = client.request(format!("$JS.API.STREAM.{verb}.{stream}"), body.to_string().into()).await;
    let reply: Value = serde_json::from_slice(&reply.unwrap().payload).unwrap();
    assert!(reply["error"].is_null(), "{verb} {stream}: {reply}");
    reply
}
