use std::{sync::Arc, time::Duration};

use convoke_core::{
    Message, MessageKind, Stores,
    backend::transport::{Envelope, Outgoing, PARTITION_UNKEYED, Payload, Transport, partition_of},
    in_process::{Bus, InProcess, stores_in_process},
    wiring::Kind,
};
use tokio::{
    runtime::Builder,
    time::{Instant, sleep, timeout},
};
use uuid::Uuid;

use super::{RunEffects, Subject};
use crate::outside::{CrashPoint, Ledger, Life};

/// The id of the message, the same in each run: what is made of it is the same as well.
const ID: Uuid = Uuid::from_u128(0x0190_0000_0000_7000_8000_0000_0000_0001);
/// The longest time that coming to rest may take, in paused time.
const REST_TIMEOUT: Duration = Duration::from_secs(600);
/// The time for which a run goes on while commands are to run later.
const LATER_MAX: Duration = Duration::from_hours(7 * 24);
/// The pause before the next look whether one of them is due.
const LOOK_AGAIN: Duration = Duration::from_mins(1);
/// The longest time that the bus may take to store the message.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// What happens in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RunTrial {
    /// Nothing.
    Plain,
    /// All is delivered twice at once, and once more when it is settled.
    Twice,
    /// The node dies there in its first life.
    Death(CrashPoint),
}

/// How a run ended.
pub(super) struct TrialEnd {
    pub(super) effects: RunEffects,
    /// The calls of the first life, and whether it ended with a death.
    pub(super) calls: Vec<String>,
    pub(super) died: bool,
    /// True if any handler ran in it.
    pub(super) handled: bool,
}

/// What outlives a node.
struct TrialWorld<'a, W> {
    subject: &'a Subject<W>,
    own: W,
    place: InProcess,
    stores: Stores,
    ledger: Arc<Ledger>,
}

/// In a runtime of its own, with paused time: nothing of one run reaches into the next.
pub(super) fn run<W: 'static, M: Message>(subject: &Subject<W>, message: &M, trial: RunTrial) -> TrialEnd {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("a runtime can be made").block_on(run_to_rest(subject, message, trial))
}

async fn run_to_rest<W: 'static, M: Message>(subject: &Subject<W>, message: &M, trial: RunTrial) -> TrialEnd {
    let (place, ledger) = (InProcess::new(), Arc::default());
    let bus = place.bus();
    bus.encode_always();
    bus.faults().deliver_twice(trial == RunTrial::Twice);
    bus.faults().redeliver(trial == RunTrial::Twice);
    let world =
        TrialWorld { subject, own: (subject.world)().await, place, stores: stores_in_process(), ledger };
    let last = if let RunTrial::Death(point) = trial { Some(point) } else { None };
    let first = Arc::new(Life::new(world.ledger.clone()).until(last));
    world.live(&first, message).await;
    if first.has_ended() {
        world.live(&Arc::new(Life::new(world.ledger.clone())), message).await;
    }
    let shown = (subject.probe)(&world.own).await;
    let effects = RunEffects::of(&world.ledger.record(), &bus, shown);
    TrialEnd { effects, calls: first.calls(), died: first.has_ended(), handled: first.has_handled() }
}

impl<W: 'static> TrialWorld<'_, W> {
    /// A life, to its death or its end.
    async fn live<M: Message>(&self, life: &Arc<Life>, message: &M) {
        tokio::select! {
            biased;
            () = life.ended() => {} // the other branch is dropped, and the node with it
            () = self.live_on(life, message) => {}
        }
    }

    async fn live_on<M: Message>(&self, life: &Arc<Life>, message: &M) {
        let app = (self.subject.app)(&self.own).await.behavior(life.watch());
        let app = app.transport(life.transport(self.place.another_node()));
        let node = app.stores(life.stores(&self.stores)).start().await;
        let node = node.unwrap_or_else(|error| panic!("{error}"));
        self.ask(message).await;
        rest(&self.place.bus()).await;
        node.stop().await;
    }

    /// Stores the message; whoever does not know whether he did does it again, under its id.
    async fn ask<M: Message>(&self, message: &M) {
        let message = Outgoing {
            name: M::NAME,
            kind: M::Kind::KIND,
            partition: message.key().map_or(PARTITION_UNKEYED, |key| partition_of(&key)),
            payload: Payload::Message(Arc::new(message.clone())),
            envelope: Envelope::with_id(ID),
        };
        let by = Instant::now() + STORE_TIMEOUT;
        let stored = match message.kind {
            MessageKind::Event => self.place.publish(message, by).await,
            _ => self.place.enqueue(message, None, by).await,
        };
        stored.expect("the in-process bus takes one message");
    }
}

/// Returns when nothing is under way, now or later.
async fn rest(bus: &Bus) {
    let begun = Instant::now();
    loop {
        let rests = timeout(REST_TIMEOUT, bus.settled()).await;
        assert!(rests.is_ok(), "the app did not become idle within {REST_TIMEOUT:?}");
        if !bus.has_scheduled() || begun.elapsed() >= LATER_MAX {
            return;
        }
        sleep(LOOK_AGAIN).await;
    }
}
