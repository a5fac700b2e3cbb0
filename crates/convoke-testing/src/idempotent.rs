//! Whether a handler that runs again, after a death at any of its awaits, leaves the same behind.

mod constructors;
mod diff;
mod effects;
mod run;
mod subject;

use std::{fmt::Write, panic::resume_unwind, thread};

use convoke_core::{Message, MessageKind, wiring::Kind};

use crate::outside::{CrashPoint, each_crash_point};
use effects::RunEffects;
use run::{RunTrial, TrialEnd, run};
pub use subject::Subject;

/// Asserts that handling a message has the same effects despite duplicates and crashes.
///
/// The message is handled once normally and once with a duplicate delivery. It is then handled with a crash
/// at each await in a handler, and before and after each external call. External calls are those to the bus
/// and the stores, and each [`step`](crate::outside::step) of a test double.
///
/// After a crash, the node restarts with the same bus, stores and external state, and runs until it is idle.
/// Commands that are due within a week run, and workflows that wait for an event time out.
///
/// The function compares the IDs of published and enqueued messages, the stored outcomes, the dead letters,
/// and the output of the subject's probe. It enqueues a command and publishes an event.
///
/// Call it from a plain `#[test]`. It creates its own runtimes with paused time, so test doubles must not use
/// the network.
///
/// ```
/// # use std::{collections::BTreeMap, sync::{Arc, Mutex}};
/// # use convoke_core::{App, Command, Context, Message, Never, wiring::kind};
/// # use convoke_core::{Failure, Handler, wiring::{HandlerSpec, Handlers, Options, Registry}};
/// # use serde::{Deserialize, Serialize};
/// # use uuid::Uuid;
/// # #[derive(Debug, Clone, Serialize, Deserialize)]
/// # struct PlaceOrder { tea: u32 }
/// # impl Message for PlaceOrder {
/// #     const NAME: &'static str = "orders.place.v1";
/// #     type Kind = kind::Command;
/// #     type Reply = Uuid;
/// #     type Error = Never;
/// # }
/// use convoke_testing::{Subject, assert_idempotent};
///
/// #[derive(Clone, Default)]
/// struct Orders(Arc<Mutex<BTreeMap<Uuid, u32>>>);
/// # struct Service(Orders);
/// # impl Handler<PlaceOrder> for Service {
/// #     async fn handle(&self, cmd: PlaceOrder, cx: &Context) -> Result<Uuid, Failure<Never>> {
/// #         let put = async { self.0.0.lock().unwrap().insert(cx.id(), cmd.tea) };
/// #         convoke_testing::outside::step("put order", put).await;
/// #         Ok(cx.id())
/// #     }
/// # }
/// # impl Handlers for Service {
/// #     fn register(self: Arc<Self>, registry: &mut Registry) {
/// #         registry.add::<PlaceOrder, _, _>(self, HandlerSpec::new("Service", "place", Options::DEFAULT));
/// #     }
/// # }
/// # fn app(orders: &Orders) -> App { App::new("orders").service(Service(orders.clone())) }
///
/// // What outlives a node is made anew for each run, and handed to each node of the run.
/// let subject = Subject::new(async || Orders::default(), async |orders| app(orders));
/// let subject = subject.probe(async |orders| orders.0.lock().unwrap().clone());
/// assert_idempotent(subject, PlaceOrder { tea: 3 });
/// ```
///
/// # Panics
/// Panics if the effects differ, and reports the crash point and the difference. It also panics if the
/// message has no handler or is a query, if the handler fails without a crash, or if the probe's output is
/// not deterministic.
#[track_caller]
pub fn assert_idempotent<W, M>(subject: Subject<W>, message: M)
where
    W: 'static,
    M: Message,
{
    assert!(
        M::Kind::KIND != MessageKind::Query,
        "`{}` is a query, so it has no side effects to check",
        M::NAME
    );
    // A thread of its own: the caller's may have a runtime already.
    let found = thread::scope(|scope| {
        let name = thread::current().name().unwrap_or("assert_idempotent").to_owned();
        let tried = thread::Builder::new().name(name).spawn_scoped(scope, || try_all(&subject, &message));
        tried.expect("a thread can be made").join().unwrap_or_else(|panic| resume_unwind(panic))
    });
    if let Err(text) = found {
        panic!("{text}");
    }
}

/// All trials of one message. An error is what a person reads.
fn try_all<W: 'static, M: Message>(subject: &Subject<W>, message: &M) -> Result<(), String> {
    let (expected, other) = (run(subject, message, RunTrial::Plain), run(subject, message, RunTrial::Plain));
    if !expected.handled {
        return Err(format!("nothing handled `{}`: is its handler registered with the app?", M::NAME));
    }
    let expected = expected.effects.sound(M::NAME)?;
    let stable = expected.stable_beside(&other.effects)?;
    let mut found = Vec::new();
    let mut look = |trial: RunTrial, ran: TrialEnd| {
        let diff = stable.diff(&ran.effects);
        found.extend(diff.map(|diff| (trial, ran.calls, diff)));
    };
    look(RunTrial::Twice, run(subject, message, RunTrial::Twice));
    each_crash_point(|point| {
        let ran = run(subject, message, RunTrial::Death(point));
        let died = ran.died;
        if died {
            look(RunTrial::Death(point), ran);
        }
        died
    });
    // A death after a call and one before the next are neighbours.
    found.sort_by_key(|(trial, ..)| match trial {
        RunTrial::Death(CrashPoint { call, side }) => (*call, *side as usize),
        RunTrial::Plain | RunTrial::Twice => (0, 0),
    });
    if found.is_empty() { Ok(()) } else { Err(report(M::NAME, &found)) }
}

fn report(name: &str, found: &[(RunTrial, Vec<String>, String)]) -> String {
    let places: Vec<_> = found.iter().map(|(trial, calls, _)| place(*trial, calls)).collect();
    let mut text = format!("`{name}` is not idempotent: its side effects differ {}\n", places[0]);
    let (trial, calls, diff) = &found[0];
    if matches!(trial, RunTrial::Death(_)) {
        let _ = writeln!(text, "calls before the crash: {}", calls.join(", "));
    }
    let _ = write!(text, "- in the baseline run\n+ in this run\n\n{diff}");
    if found.len() > 1 {
        let _ = write!(text, "\nIt differs in {} runs: {}", found.len(), places.join("; "));
    }
    text
}

fn place(trial: RunTrial, calls: &[String]) -> String {
    match trial {
        RunTrial::Plain => "without any fault".to_owned(),
        RunTrial::Twice => "when it is delivered twice".to_owned(),
        RunTrial::Death(point) => {
            let call = calls.get(point.call - 1).map_or("unknown", |call| call);
            format!("when the node crashes {point}, `{call}`")
        }
    }
}
