//! A workflow that waits and is woken, next to the same workflow without the cost of its job record.
//!
//! The record is what makes a workflow visible and cancellable. The baseline keeps it in memory, so it makes only the
//! calls to NATS that waiting itself needs.

use std::{any::Any, sync::Arc, time::Duration};

use bytes::Bytes;
use convoke::{
    App, BoxFuture, Mediator, Stores,
    backend::store::{InboxStore, StoreError},
    in_process::stores_in_process,
    nats,
};
use convoke_testing::servers::NatsServer;
use tokio::{sync::watch, time::timeout};

use super::{Approved, AwaitApproval, MICROSECONDS, await_approval, latency};
use crate::{
    BoxError, Plan,
    limits::start_with,
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report},
    rounds::{self, Side},
};

const RATIO_MAX: f64 = 1.25;
const REACHED_WITHIN: Duration = Duration::from_secs(20);

/// Keeps job records in memory, and passes all other records on.
struct JobRecordsInMemory {
    memory: Arc<dyn InboxStore>,
    others: Arc<dyn InboxStore>,
}

impl JobRecordsInMemory {
    fn around(stores: Stores) -> Stores {
        let around = |others| Arc::new(Self { memory: stores_in_process().inbox, others });
        Stores { inbox: around(stores.inbox), awaited: around(stores.awaited), ..stores }
    }

    fn of(&self, scope: &str) -> &dyn InboxStore {
        if scope.split(':').nth(1) == Some("job") { &*self.memory } else { &*self.others }
    }
}

#[deny(clippy::missing_trait_methods)]
impl InboxStore for JobRecordsInMemory {
    fn load<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Option<(Bytes, u64)>, StoreError>> {
        self.of(scope).load(scope)
    }

    fn save<'a>(
        &'a self,
        scope: &'a str,
        record: Bytes,
        expected: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        self.of(scope).save(scope, record, expected)
    }

    fn remove<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        self.of(scope).remove(scope)
    }

    fn has_one_writer(&self) -> bool {
        self.others.has_one_writer()
    }

    fn outlives_node(&self) -> bool {
        self.others.outlives_node()
    }

    fn as_any(&self) -> Option<&(dyn Any + Send + Sync)> {
        self.others.as_any()
    }
}

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let servers = [place.run(NatsServer::start())?, place.run(NatsServer::start())?];
    let side = |name, server: &NatsServer, stores: fn(Stores) -> Stores| {
        let (reached, watched) = watch::channel(0_u32);
        let app = App::new("approvals").node("n1").state(Arc::new(reached)).awaits::<Approved>();
        let node =
            place.run(start_with(app.function(await_approval), nats::Config::new(server.url()), stores))?;
        let place = &place;
        Ok::<_, BoxError>(Side::new(name, move |time| {
            let watched = watched.clone();
            place
                .run(latency(node.mediator(), time, move |mediator| wait_and_wake(mediator, watched.clone())))
        }))
    };
    let sides = vec![
        side("with its job record", &servers[0], |stores| stores)?,
        side("without", &servers[1], JobRecordsInMemory::around)?,
    ];
    let sides = rounds::run(&plan.with_goal_rounds(), sides)?;
    report.table("a workflow, from `enqueue` until it has waited and been woken", MICROSECONDS, &sides);
    report.ratio(&sides[0], &sides[1], Goal::AtMost(RATIO_MAX));
    Ok(())
}

/// `reached` counts the returns from `cx.wait`: one when the workflow suspends, and one when it has its event.
async fn wait_and_wake(mediator: Mediator, mut reached: watch::Receiver<u32>) -> Result<(), BoxError> {
    let number = *reached.borrow();
    mediator.enqueue(AwaitApproval { number }).await?;
    timeout(REACHED_WITHIN, reached.wait_for(|reached| *reached > number)).await??;
    mediator.publish(Approved { number }).await?;
    timeout(REACHED_WITHIN, reached.wait_for(|reached| *reached > number + 1)).await??;
    Ok(())
}
