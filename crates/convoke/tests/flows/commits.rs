//! Steps that commit writes and messages, on in-process stores.
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use convoke::{
    BoxError, Context, Fault, Stores,
    backend::{
        outbox::{OutboxCommit, OutboxStore, RelaySettings, RoutingKey, SplitCommit, Writes},
        store::{Claim, ClaimHolder, ClaimKey, Claimed, StoreError},
    },
    in_process::InProcessStores,
};
use convoke_testing::hooks::{Call, Hooks, hooked_stores};
use tokio::{sync::Notify, time::sleep};
use uuid::Uuid;

use crate::lab::{
    Announced, Ended, Flow, JOB_KEY, Lab, ORDER, PERIOD, Paid, Setup, World, crashing_anywhere, flow, minutes,
};

/// A write. Each commit of it is an effect, so a second commit shows.
pub(crate) struct Row(pub(crate) String);

/// Lets the in-process outbox commit [`Row`]s.
struct Database(World);

impl Hooks for Database {
    fn check(&self, _: &dyn OutboxStore, _: &Writes, _: RoutingKey<'_>) -> Result<(), StoreError> {
        Ok(())
    }

    async fn commit(
        &self,
        inner: &dyn OutboxStore,
        outbox: &RelaySettings,
        commit: OutboxCommit<'_>,
    ) -> Result<SplitCommit, StoreError> {
        let committed = inner.commit_by_key(outbox, OutboxCommit { writes: &[], ..commit }).await?;
        if matches!(committed, SplitCommit::Stored(_)) {
            commit
                .writes
                .iter()
                .filter_map(Writes::get)
                .for_each(|Row(row)| self.0.record(row, Uuid::now_v7()));
        }
        Ok(committed)
    }
}

pub(crate) fn with_database(mut setup: Setup) -> Setup {
    let database = Arc::new(Database(setup.world.clone()));
    setup.stores = hooked_stores(Stores::with_outbox(InProcessStores::default()), database);
    setup
}

/// Commits a row and an event that both have the step's name.
pub(crate) async fn book(cx: &Context, name: &str) -> Result<(), Fault> {
    cx.transaction(name, async |()| {
        cx.publish(Announced(name.into()));
        cx.commit_with(Row(name.into()))
    })
    .await
}

pub(crate) fn announced(lab: &Lab) -> Vec<String> {
    let mut texts: Vec<_> = lab.bus().published().into_iter().map(|Announced(text)| text).collect();
    texts.sort();
    texts
}

#[test]
fn a_transaction_commits_its_writes_and_messages_once_wherever_the_node_crashes() {
    async fn transfer(cx: &Context, world: &World) -> Ended {
        cx.publish(Announced("end".into()));
        book(cx, "debit").await?;
        world.hiccup("between")?;
        book(cx, "credit").await?;
        Ok("booked".into())
    }
    crashing_anywhere(async |crash| {
        let lab = with_database(flow!(transfer)).crashing(crash).start().await;
        minutes(31).await;
        lab.assert_ended("booked", &["debit", "credit"]).await;
        assert_eq!(announced(&lab), ["credit", "debit", "end"], "{crash:?}");
        lab
    });
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_fails_commits_nothing() {
    async fn body(cx: &Context, _: &World) -> Ended {
        let failed = cx.transaction("debit", async |()| {
            cx.publish(Announced("debit".into()));
            cx.commit_with(Row("debit".into()))?;
            Err::<(), BoxError>("the account is frozen".into())
        });
        Ok(failed.await.unwrap_err().chain().join(": "))
    }
    let lab = with_database(flow!(body)).start().await;
    lab.assert_ended("step `debit` has no result: the account is frozen", &[]).await;
    assert!(announced(&lab).is_empty());
}

#[tokio::test(start_paused = true)]
async fn what_a_closure_of_once_staged_is_never_lost_silently() {
    async fn stage(cx: &Context) -> Result<(), Fault> {
        cx.once("debit", async |_| cx.commit_with(Row("debit".into()))).await
    }
    async fn waiting(cx: &Context, _: &World) -> Ended {
        stage(cx).await?;
        Ok(format!("{:?}", cx.wait::<Paid>(ORDER, PERIOD).await?))
    }
    async fn retried(cx: &Context, world: &World) -> Ended {
        cx.once("debit", async |_| Ok::<_, BoxError>(cx.publish(Announced("debit".into())).id())).await?;
        world.hiccup("end").map(|()| "done".into())
    }
    async fn undisturbed(cx: &Context, _: &World) -> Ended {
        stage(cx).await.map(|()| "done".into())
    }
    for setup in [flow!(waiting), flow!(retried)] {
        let end = with_database(setup).start().await.end().await;
        assert!(end.starts_with("gave up: step `debit`") && end.contains("`cx.transaction`"), "{end}");
    }
    with_database(flow!(undisturbed)).start().await.assert_ended("done", &["debit"]).await;
}

/// Holds the first read of a workflow's steps until it is released, as a pause of the process would.
#[derive(Default)]
struct PausedAfterLoad {
    is_armed: AtomicBool,
    resumed: Notify,
    holder: Mutex<Option<ClaimHolder>>,
}

impl Hooks for PausedAfterLoad {
    async fn claim(
        &self,
        _: &ClaimKey,
        claim: Claim,
        call: Call<'_, Claimed>,
    ) -> Result<Claimed, StoreError> {
        let claimed = call.await?;
        if let Claimed::Owned { fence, .. } = claimed {
            self.holder.lock().unwrap().get_or_insert(ClaimHolder { owner: claim.owner, fence });
        }
        Ok(claimed)
    }

    async fn load<T: Send>(&self, call: Call<'_, T>) -> Result<T, StoreError> {
        let loaded = call.await;
        if self.is_armed.swap(false, Ordering::SeqCst) {
            self.resumed.notified().await;
        }
        loaded
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_was_paused_until_the_workflow_ended_commits_nothing() {
    async fn body(cx: &Context, _: &World) -> Ended {
        book(cx, "debit").await.map(|()| "booked".into())
    }
    let (mut setup, pause) = (with_database(flow!(body)), Arc::new(PausedAfterLoad::default()));
    setup.config.lease = Duration::from_mins(1);
    let (successor, stores) = (setup.app().node("successor"), setup.stores.clone());
    setup.stores = hooked_stores(setup.stores, pause.clone());
    let lab = setup.nodes().await;
    pause.is_armed.store(true, Ordering::SeqCst);
    lab.begin().await;
    sleep(Duration::from_secs(1)).await;

    // Ends the paused attempt's lease without its noticing, and runs the workflow to its end elsewhere.
    let key = ClaimKey { scope: "convoke:lab.flow.v1".into(), key: JOB_KEY.into() };
    let holder = pause.holder.lock().unwrap().unwrap();
    stores.idempotency.release(&key, holder, Duration::ZERO).await.unwrap();
    let successor = successor.on(lab.place.another_node(), stores).start().await.unwrap();
    assert_eq!(successor.mediator().send(Flow {}).idempotency_key(JOB_KEY).local().await.unwrap(), "booked");
    pause.resumed.notify_one();
    minutes(1).await;
    lab.assert_ended("booked", &["debit"]).await;
}

async fn ask(cx: &Context, _: &World) -> Ended {
    cx.publish(Announced("end".into()));
    cx.publish_now(Announced("question".into())).await?;
    Ok(format!("{:?}", cx.wait::<Paid>(ORDER, PERIOD).await?.map(|paid| paid.cents)))
}

#[test]
fn publish_now_publishes_before_the_wait_and_once_wherever_the_node_crashes() {
    crashing_anywhere(async |crash| {
        let lab = flow!(ask).crashing(crash).start().await;
        assert_eq!(announced(&lab), ["question"], "{crash:?}");
        lab.pay(7).await;
        minutes(1).await;
        lab.assert_ended("Some(7)", &[]).await;
        assert_eq!(announced(&lab), ["end", "question"], "{crash:?}");
        lab
    });
}

#[tokio::test(start_paused = true)]
async fn publish_now_goes_through_an_outbox() {
    let lab = with_database(flow!(ask)).start().await;
    assert_eq!(announced(&lab), ["question"]);
    minutes(10).await;
    lab.assert_ended("None", &[]).await;
    assert_eq!(announced(&lab), ["end", "question"]);
}
