//! Steps, awaited events and job records.
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use convoke::{
    App, BoxError, Command, Config, Context, Node, Outcome, State, Stores,
    backend::store::InboxStore,
    codec::{Codec, fingerprint},
    handler,
    job::JobState,
};
use convoke_testing::eventually_within;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use super::{on_stores, reports_newer, start};
use crate::{
    lab::{Lab, PATIENCE, publish},
    service::Added,
};

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "newer.order.v1", reply = String, idempotent)]
struct Order {}

/// The ID of the command at each charge.
type Charges = Arc<Mutex<Vec<Uuid>>>;

/// Swallows the error of its first step, which must not end the workflow on a wrong branch.
#[handler]
async fn order(_: Order, cx: &Context, State(charges): State<Charges>) -> Outcome<Order> {
    let charge = async |_| {
        charges.lock().unwrap().push(cx.id());
        Ok::<_, BoxError>(())
    };
    if cx.once("charge", charge).await.is_err() {
        return Ok("declined".to_owned());
    }
    for key in 1..3 {
        cx.wait::<Added>(key, PATIENCE).await?;
    }
    Ok("shipped".to_owned())
}

struct Waiting {
    node: Node,
    charges: Charges,
    /// The kind, store and scope of the workflow's records.
    records: [(&'static str, Arc<dyn InboxStore>, String); 3],
}

impl Waiting {
    async fn start(lab: &Lab) -> Self {
        let (charges, mut config) = (Charges::default(), Config::default());
        (config.attempts_max, config.patience) = (1, Duration::from_secs(1));
        let app = App::new("newer").config(config).state(charges.clone()).function(order).awaits::<Added>();
        let (node, Stores { inbox, awaited, .. }) = start(lab, app).await;
        node.mediator().enqueue(Order {}).idempotency_key("o").await.unwrap();
        waits_for(&node, "1").await;
        let (id, print) = (charges.lock().unwrap()[0], fingerprint("reads.added.v1", b"1"));
        let records = [
            ("steps", inbox.clone(), format!("convoke:newer:steps:newer.order.v1:{id}")),
            ("job record", inbox, format!("convoke:job:newer.order.v1:{id}")),
            ("awaited events", awaited, format!("convoke:newer:waits:reads.added.v1:{print:032x}")),
        ];
        Self { node, charges, records }
    }

    async fn ships_with_one_charge(&self) {
        publish(&self.node.mediator(), 2..3).await;
        let job = self.node.mediator().job::<Order>("o");
        eventually_within(PATIENCE, "it is done", async || {
            matches!(job.state().await, Ok(JobState::Done(_)))
        })
        .await;
        assert_eq!(job.state().await.unwrap(), JobState::Done(Ok("shipped".to_owned())));
        assert_eq!(self.charges.lock().unwrap().len(), 1);
    }
}

async fn waits_for(node: &Node, expected: &str) {
    eventually_within(PATIENCE, "the workflow waits", async || {
        match node.mediator().job::<Order>("o").state().await {
            Ok(JobState::Waiting { key, .. }) if key == expected => Ok(()),
            other => Err(other),
        }
    })
    .await;
}

async fn each_newer_record_makes_the_workflow_wait(lab: Lab) {
    let waiting = Waiting::start(&lab).await;
    let later = Codec::MessagePack.encode(&json!({"format": 2, "entries": [1]})).unwrap();
    let mut replaced = Vec::new();
    for (kind, store, scope) in &waiting.records {
        let (today, version) = store.load(scope).await.unwrap().unwrap();
        let version = store.save(scope, later.clone(), Some(version)).await.unwrap();
        replaced.push((kind, store, scope, today, version));
    }
    publish(&waiting.node.mediator(), 1..2).await;
    // The order in which the node meets them.
    replaced.rotate_right(1);
    for (kind, store, scope, today, version) in replaced {
        reports_newer(&waiting.node, kind).await;
        store.save(scope, today, Some(version)).await.expect("the node has not written or removed it");
    }
    waiting.ships_with_one_charge().await;
}
on_stores!(each_newer_record_makes_the_workflow_wait: nats, redis, postgres, sqlite);

async fn added_fields_survive_a_rewrite(lab: Lab) {
    const FIELD: &[u8] = b"\xa5added\x92\x07\xc4\x01x";
    let waiting = Waiting::start(&lab).await;
    let mut versions = Vec::new();
    for (kind, store, scope) in &waiting.records {
        let (today, version) = store.load(scope).await.unwrap().unwrap();
        let mut later = [&today, FIELD].concat();
        // The field goes into the last map, whose first byte counts its fields.
        later[if *kind == "steps" { b"\x81\xa6charge".len() } else { 0 }] += 1;
        versions.push(store.save(scope, Bytes::from(later), Some(version)).await.unwrap());
    }
    publish(&waiting.node.mediator(), 1..2).await;
    waits_for(&waiting.node, "2").await;
    for ((kind, store, scope), before) in waiting.records.iter().zip(versions) {
        let (record, version) = store.load(scope).await.unwrap().unwrap();
        assert_ne!(version, before, "{kind}");
        assert!(record.windows(FIELD.len()).any(|bytes| bytes == FIELD), "{kind}: {record:?}");
    }
    waiting.ships_with_one_charge().await;
}
on_stores!(added_fields_survive_a_rewrite: sqlite);
