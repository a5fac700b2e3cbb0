//! Workflows that nodes of storage formats 2 and 3 stored, or still read and write.
use std::{any::Any, collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use convoke::{
    BoxFuture, Context,
    backend::store::{InboxStore, StoreError},
    codec::{Codec, Limits, fingerprint},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

use crate::{
    lab::{Ended, JOB_ID, Lab, ORDER, PERIOD, Paid, Setup, Withdrawn, World, flow, minutes},
    races::with_join,
    repeated_waits::{collect, remind},
};

const WAIT_PAID: &str = "wait lab.paid.v1 1";

// The records of both formats. Never change these types.
type OldSteps = BTreeMap<String, OldStep>;

#[derive(Serialize, Deserialize)]
struct OldStep {
    command: Vec<u128>,
    answer: Bytes,
}

#[derive(Serialize, Deserialize)]
struct OldAwaited {
    content: Option<Bytes>,
    waiting: Vec<OldWaiter>,
}

#[derive(Serialize, Deserialize)]
struct OldWaiter {
    first_run: Uuid,
    until: u64,
    id: Uuid,
    row: Bytes,
}

fn encode(value: &impl Serialize) -> Bytes {
    Codec::MessagePack.encode(value).unwrap()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    Codec::MessagePack.decode(bytes, &Limits::default()).ok()
}

pub(crate) fn steps_scope() -> String {
    format!("convoke:lab:steps:lab.flow.v1:{JOB_ID}")
}

/// Starts a workflow whose steps an older node has stored, and optionally the first payment.
async fn resume(setup: Setup, steps: &[(&str, Bytes)], paid: Option<&Bytes>) -> Lab {
    let step = |(name, answer): &(&str, Bytes)| {
        (name.to_string(), OldStep { command: Vec::new(), answer: answer.clone() })
    };
    let steps: OldSteps = steps.iter().map(step).collect();
    setup.stores.inbox.save(&steps_scope(), encode(&steps), None).await.unwrap();
    let scope = format!("convoke:lab:waits:lab.paid.v1:{:032x}", fingerprint("lab.paid.v1", b"1"));
    let awaited = OldAwaited { content: paid.cloned(), waiting: Vec::new() };
    setup.stores.awaited.save(&scope, encode(&awaited), None).await.unwrap();
    setup.start().await
}

fn payment(cents: u32) -> Bytes {
    encode(&Paid { order: ORDER, cents })
}

#[tokio::test(start_paused = true)]
async fn an_event_that_an_older_node_consumed_does_not_answer_the_next_wait() {
    let first = payment(25);
    let lab = resume(flow!(collect), &[(WAIT_PAID, encode(&Some(&first)))], Some(&first)).await;
    lab.pay(75).await;
    minutes(1).await;
    lab.assert_ended("[25, 75]", &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_an_older_node_began_continues_with_real_waits() {
    let lab = resume(flow!(remind), &[(WAIT_PAID, encode(&())), ("reminder 1", encode(&()))], None).await;
    lab.assert_ended("waits for lab.paid.v1", &[]).await;
    lab.pay(100).await;
    minutes(1).await;
    lab.assert_ended("paid", &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_an_older_node_left_is_not_entered_again() {
    let steps =
        [WAIT_PAID, "reminder 1", "reminder 2", "reminder 3", "cancel"].map(|name| (name, encode(&())));
    resume(flow!(remind), &steps, Some(&payment(100))).await.assert_ended("cancelled", &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_branch_that_an_older_node_took_stays_taken() {
    let withdrawn = encode(&Some(encode(&Withdrawn { order: ORDER, cents: 0 })));
    let steps = [("wait lab.withdrawn.v1 1", withdrawn), ("refund", encode(&()))];
    let lab = resume(flow!(with_join), &steps, Some(&payment(100))).await;
    minutes(6).await;
    lab.assert_ended("Some(false)", &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_step_that_was_removed_from_the_handler_does_not_block_a_wait() {
    let lab = resume(flow!(with_join), &[("removed", encode(&()))], None).await;
    lab.pay(100).await;
    minutes(1).await;
    lab.assert_ended("Some(true)", &["ship"]).await;
}

/// Stores each record as an older node would leave it after reading and writing it.
struct RewrittenByOlderNode(Arc<dyn InboxStore>);

#[deny(clippy::missing_trait_methods)]
impl InboxStore for RewrittenByOlderNode {
    fn load<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Option<(Bytes, u64)>, StoreError>> {
        self.0.load(scope)
    }
    fn save<'a>(
        &'a self,
        scope: &'a str,
        record: Bytes,
        old: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        let record = match scope.split(':').nth(2) {
            Some("steps") => encode(&decode::<OldSteps>(&record).expect("an older node can read the steps")),
            Some("waits") => {
                encode(&decode::<OldAwaited>(&record).expect("an older node can read the event"))
            }
            _ => record,
        };
        self.0.save(scope, record, old)
    }
    fn remove<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        self.0.remove(scope)
    }
    fn has_one_writer(&self) -> bool {
        self.0.has_one_writer()
    }
    fn outlives_node(&self) -> bool {
        self.0.outlives_node()
    }
    fn as_any(&self) -> Option<&(dyn Any + Send + Sync)> {
        self.0.as_any()
    }
}

#[tokio::test(start_paused = true)]
async fn workflows_of_the_older_api_can_share_their_records_with_older_nodes() {
    let mut setup = flow!(with_join);
    setup.stores.inbox = Arc::new(RewrittenByOlderNode(setup.stores.inbox));
    let lab = setup.start().await;
    lab.withdraw(0).await;
    minutes(1).await;
    lab.pay(100).await;
    minutes(6).await;
    lab.assert_ended("Some(false)", &["refund"]).await;
}

#[tokio::test(start_paused = true)]
async fn an_older_node_cannot_read_a_result_that_it_would_misread() {
    async fn cancelled(cx: &Context, _: &World) -> Ended {
        Ok(format!("{:?}", cx.wait::<Paid>(ORDER, PERIOD).await?))
    }
    let is_readable = async |lab: &Lab| {
        let (record, _) = lab.stores.inbox.load(&steps_scope()).await.unwrap().unwrap();
        decode::<OldSteps>(&record).is_some()
    };
    let lab = flow!(remind).start().await;
    minutes(10).await;
    assert!(is_readable(&lab).await, "after the first wait");
    minutes(10).await;
    assert!(!is_readable(&lab).await, "after the second wait");

    let lab = flow!(cancelled).start().await;
    lab.job().cancel().await.unwrap();
    minutes(1).await;
    assert!(!is_readable(&lab).await, "an older node would take the cancellation for a timeout");
}
