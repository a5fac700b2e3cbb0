use std::ops::RangeInclusive;
use std::time::SystemTime;
use std::{collections::HashMap, sync::Arc};

use convoke_core::{
    BoxFuture,
    backend::{
        sync::Mutex,
        transport::{Consume, GroupProgress, InFlightWindow, Incoming, ResumePoint, Settled, StreamNotice},
    },
    dead_letter::Replay,
};
use tokio::{
    sync::oneshot::{self, error::TryRecvError},
    time::sleep,
};

use super::{
    FaultPlan,
    plan::{DeliveryFault, RepeatedDelivery},
};

/// One of the two methods through which a transport delivers an event.
type ConsumeMethod = fn(&dyn Consume, Incoming) -> BoxFuture<'static, Settled>;

/// A consumer as a bus with faults reaches it.
pub(crate) struct FaultyDeliveries {
    inner: Arc<dyn Consume>,
    plan: Arc<FaultPlan>,
    /// True if all of it is one line: a view.
    in_order: bool,
    /// Of each partition, what the handing over of its last delivery will wake.
    tails: Mutex<HashMap<u8, oneshot::Receiver<()>>>,
}

/// A place in the order of a partition. Its drop lets the next one be handed over.
struct DeliveryPlace {
    before: Option<oneshot::Receiver<()>>,
    handed_over: Option<oneshot::Sender<()>>,
}

impl FaultyDeliveries {
    pub(crate) fn new(inner: Arc<dyn Consume>, plan: Arc<FaultPlan>, in_order: bool) -> Self {
        Self { inner, plan, in_order, tails: Mutex::default() }
    }

    fn place(&self, incoming: &Incoming) -> DeliveryPlace {
        let partition = match (self.in_order, self.plan.keeps_keys()) {
            (true, _) => Some(0),
            (false, true) => self.plan.partition(incoming.envelope.id()),
            (false, false) => None,
        };
        let Some(partition) = partition else { return DeliveryPlace { before: None, handed_over: None } };
        let (handed_over, wakes) = oneshot::channel();
        let mut tails = self.tails.lock();
        let before = tails.insert(partition, wakes).and_then(|mut before| {
            let is_waiting = matches!(before.try_recv(), Err(TryRecvError::Empty));
            is_waiting.then_some(before)
        });
        DeliveryPlace { before, handed_over: Some(handed_over) }
    }

    fn deliver(&self, incoming: Incoming, consume: ConsumeMethod) -> BoxFuture<'static, Settled> {
        let DeliveryFault { hold, again } = self.plan.arrival(&incoming.name);
        let DeliveryPlace { before, handed_over } = self.place(&incoming);
        let inner = self.inner.clone();
        let inner = move |incoming| consume(&*inner, incoming);
        if before.is_none() && hold.is_zero() {
            return hand_over(inner, incoming, again); // now: the order of the calls is the order of the stream
        }
        Box::pin(async move {
            if let Some(before) = before {
                let _ = before.await; // dropped is handed over, too
            }
            sleep(hold).await;
            let settling = hand_over(inner, incoming, again);
            drop(handed_over);
            settling.await
        })
    }
}

#[deny(clippy::missing_trait_methods)]
impl Consume for FaultyDeliveries {
    fn consume(&self, incoming: Incoming) -> BoxFuture<'static, Settled> {
        self.deliver(incoming, Consume::consume)
    }

    fn consume_before_checkpoint(&self, incoming: Incoming) -> BoxFuture<'static, Settled> {
        self.deliver(incoming, Consume::consume_before_checkpoint)
    }

    fn save_checkpoint(&self) -> BoxFuture<'static, Settled> {
        self.inner.save_checkpoint()
    }

    fn replay(&self, incoming: Incoming, replay: Replay) -> BoxFuture<'static, Settled> {
        self.inner.replay(incoming, replay)
    }

    fn begins_at(&self, oldest: SystemTime) {
        self.inner.begins_at(oldest);
    }

    fn passed_over(&self, epoch: u64, places: RangeInclusive<u64>) {
        self.inner.passed_over(epoch, places);
    }

    fn caught_up(&self) {
        self.inner.caught_up();
    }

    fn resume_point(&self) -> BoxFuture<'static, Option<ResumePoint>> {
        self.inner.resume_point()
    }

    fn handlers(&self) -> Vec<String> {
        self.inner.handlers()
    }

    fn live_names(&self) -> Vec<&'static str> {
        self.inner.live_names()
    }

    fn window(&self) -> Option<InFlightWindow> {
        self.inner.window()
    }

    fn job_window(&self, name: &str) -> Option<InFlightWindow> {
        self.inner.job_window(name)
    }

    fn job_room(&self, name: &str) -> Option<usize> {
        self.inner.job_room(name)
    }

    fn stands_by(&self) -> bool {
        self.inner.stands_by()
    }

    fn needs_resume(&self) -> bool {
        self.inner.needs_resume()
    }

    fn with_progress(&self, part: &str) -> Option<(Arc<GroupProgress>, Arc<dyn Consume>)> {
        let (progress, inner) = self.inner.with_progress(part)?;
        let (plan, in_order) = (self.plan.clone(), self.in_order);
        Some((progress, Arc::new(Self { inner, plan, in_order, tails: Mutex::default() })))
    }

    fn notice(&self, notice: StreamNotice) {
        self.inner.notice(notice);
    }
}

fn hand_over(
    inner: impl Fn(Incoming) -> BoxFuture<'static, Settled> + Send + 'static,
    incoming: Incoming,
    again: Option<RepeatedDelivery>,
) -> BoxFuture<'static, Settled> {
    let first = inner(incoming.clone());
    match again {
        None => first,
        Some(RepeatedDelivery::AtOnce) => {
            let second = inner(incoming);
            Box::pin(async move {
                let (first, second) = tokio::join!(first, second);
                if first == Settled::Done { second } else { first }
            })
        }
        Some(RepeatedDelivery::WhenSettled) => Box::pin(async move {
            let settled = first.await;
            if settled == Settled::Done { inner(incoming).await } else { settled }
        }),
    }
}
