//! Enqueued commands across deployments: handlers are added, rolled back and moved to another service.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use convoke_core::{
    backend::transport::{ConsumeSpec, NodeIdentity, Outgoing, Subscription, Transport},
    dead_letter::{DeadLetter, DeadLetterFilter, ReplayOutcome},
};
use convoke_testing::eventually;

use super::{COMMAND, Fixture, Listener, OTHER_COMMAND, command, end, node, node_as, numbers, soon};

/// The commands of the old version of a service, and of the new one.
const OLD: &[&str] = &[COMMAND];
const NEW: &[&str] = &[COMMAND, OTHER_COMMAND];
const DELAY: Duration = Duration::from_millis(300);
const IN_FLIGHT_MAX: usize = 32;

/// A running node, and the commands that it got.
struct Deployed {
    transport: Arc<dyn Transport>,
    got: Arc<Listener>,
}

impl Deployed {
    async fn start<F: Fixture>(fixture: &F, service: &str, name: &str, commands: &[&'static str]) -> Self {
        let identity = NodeIdentity { service: service.to_owned(), ..fixture.identity(name) };
        let (transport, got) = (node_as(fixture, &identity).await, Listener::done());
        handle(&*transport, commands, &got).await;
        Self { transport, got }
    }

    /// Stops the node, and returns the sorted contents of its commands.
    async fn stop(self) -> Vec<String> {
        end(&*self.transport).await;
        sorted(&[&self.got])
    }
}

async fn handle(node: &dyn Transport, commands: &[&'static str], listener: &Arc<Listener>) {
    let (subscription, names) = (Subscription::Jobs, commands.to_vec());
    let spec = ConsumeSpec { subscription, names, in_flight_max: IN_FLIGHT_MAX };
    node.consume(spec, listener.clone()).await.expect("the consumer is attached");
}

fn sorted(listeners: &[&Listener]) -> Vec<String> {
    let mut texts: Vec<_> = listeners.iter().flat_map(|listener| listener.texts()).collect();
    texts.sort();
    texts
}

async fn enqueue(node: &dyn Transport, name: &'static str, content: &str, due: Option<SystemTime>) {
    let mut job = Outgoing { name, ..command(content) };
    job.envelope.expiry = None;
    node.enqueue(job, due, soon()).await.expect("it is stored");
}

/// Enqueues `content`, and a delayed `content later`.
async fn enqueue_both(node: &dyn Transport, name: &'static str, content: &str) {
    enqueue(node, name, content, None).await;
    enqueue(node, name, &format!("{content} later"), Some(SystemTime::now() + DELAY)).await;
}

/// Stores a dead letter for the first command that a node got, and returns its number.
async fn dead_letter(of: &Deployed) -> u64 {
    let letter = DeadLetter {
        message: of.got.seen().remove(0),
        handler: "Orders::undo".into(),
        node: "n2".into(),
        subscription: Subscription::Jobs,
        errors: vec!["a bug".into()],
        attempts: 5,
        replays: 0,
        holds: false,
    };
    of.transport.dead_letter(letter, soon()).await.expect("the dead letter is stored")
}

async fn replay(node: &dyn Transport, number: u64) -> ReplayOutcome {
    let letters = node.dead_letters().expect("the transport shows its dead letters");
    letters.replay_on(number, None, soon()).await.expect("it is replayed")
}

async fn has_no_dead_letters(node: &dyn Transport) {
    let letters = node.dead_letters().expect("the transport shows its dead letters");
    eventually("there are no dead letters", || async {
        let page = letters.list(&DeadLetterFilter::all(), 0, 10, soon()).await.expect("they are listed");
        if page.letters.is_empty() { Ok(()) } else { Err(page.letters.len()) }
    })
    .await;
}

pub async fn a_job_stored_before_its_handler_is_deployed_runs_once_it_is<F: Fixture>(fixture: &F) {
    let (caller, old) = (node(fixture, "caller").await, Deployed::start(fixture, "orders", "n1", OLD).await);
    enqueue_both(&*caller, OTHER_COMMAND, "new").await;
    enqueue_both(&*caller, COMMAND, "old").await;
    old.got.has_seen(2).await; // so the old version has read past the new type
    assert_eq!(old.stop().await, ["old", "old later"]);
    let new = Deployed::start(fixture, "orders", "n1", NEW).await;
    new.got.has_seen(2).await;
    assert_eq!(new.stop().await, ["new", "new later"]);
}

pub async fn a_new_type_of_job_runs_after_an_old_node_restarts_next_to_a_new_one<F: Fixture>(fixture: &F) {
    let new = Deployed::start(fixture, "orders", "n2", NEW).await;
    let old = Deployed::start(fixture, "orders", "n1", OLD).await;
    for n in numbers(0..10) {
        enqueue_both(&*old.transport, OTHER_COMMAND, &n).await;
    }
    new.got.has_seen(20).await;
    assert_eq!(old.stop().await, Vec::<String>::new());
    assert_eq!(new.stop().await.len(), 20);
}

pub async fn jobs_wait_during_a_rollback_and_run_when_their_handler_returns<F: Fixture>(fixture: &F) {
    let (caller, new) = (node(fixture, "caller").await, Deployed::start(fixture, "orders", "n1", NEW).await);
    enqueue_both(&*caller, OTHER_COMMAND, "before").await;
    new.got.has_seen(2).await;
    new.stop().await;
    let old = Deployed::start(fixture, "orders", "n1", OLD).await;
    enqueue_both(&*caller, OTHER_COMMAND, "during").await;
    enqueue_both(&*caller, COMMAND, "old").await;
    old.got.has_seen(2).await;
    let new = Deployed::start(fixture, "orders", "n2", NEW).await;
    new.got.has_seen(2).await;
    assert_eq!(new.stop().await, ["during", "during later"]);
    assert_eq!(old.stop().await, ["old", "old later"]);
    has_no_dead_letters(&*caller).await;
}

pub async fn the_last_command_of_a_service_can_move_to_another_service<F: Fixture>(fixture: &F) {
    let (caller, from) = (node(fixture, "caller").await, Deployed::start(fixture, "orders", "n1", OLD).await);
    enqueue_both(&*caller, COMMAND, "before").await;
    from.got.has_seen(2).await;
    from.stop().await;
    enqueue_both(&*caller, COMMAND, "between").await;
    let to = Deployed::start(fixture, "shipping", "n2", OLD).await;
    enqueue_both(&*caller, COMMAND, "after").await;
    to.got.has_seen(4).await;
    assert_eq!(to.stop().await, ["after", "after later", "between", "between later"]);
}

pub async fn each_job_runs_once_while_two_services_handle_its_command<F: Fixture>(fixture: &F) {
    let from = Deployed::start(fixture, "orders", "n1", NEW).await;
    let to = Deployed::start(fixture, "shipping", "n2", OLD).await;
    let mut all = numbers(0..40);
    for n in &all {
        enqueue(&*to.transport, COMMAND, n, None).await;
    }
    eventually("all are handled", || async { sorted(&[&from.got, &to.got]).len() >= all.len() }).await;
    let mut got = [from.stop().await, to.stop().await].concat();
    got.sort();
    all.sort();
    assert_eq!(got, all);
}

pub async fn a_replayed_job_waits_for_a_node_that_has_its_handler<F: Fixture>(fixture: &F) {
    let new = Deployed::start(fixture, "orders", "n2", NEW).await;
    enqueue(&*new.transport, OTHER_COMMAND, "failed", None).await;
    new.got.has_seen(1).await;
    let number = dead_letter(&new).await;
    new.stop().await;
    let old = Deployed::start(fixture, "orders", "n1", OLD).await;
    assert_eq!(replay(&*old.transport, number).await, ReplayOutcome::Waiting);
    let new = Deployed::start(fixture, "orders", "n2", NEW).await;
    new.got.has_seen_text("failed").await;
    has_no_dead_letters(&*new.transport).await;
    assert_eq!(old.stop().await, Vec::<String>::new());
}

pub async fn a_replayed_job_follows_its_command_to_another_service<F: Fixture>(fixture: &F) {
    let from = Deployed::start(fixture, "orders", "n2", OLD).await;
    enqueue(&*from.transport, COMMAND, "failed", None).await;
    from.got.has_seen(1).await;
    let number = dead_letter(&from).await;
    from.stop().await;
    let to = Deployed::start(fixture, "shipping", "n3", OLD).await;
    assert_ne!(replay(&*to.transport, number).await, ReplayOutcome::NotFound);
    to.got.has_seen_text("failed").await;
    has_no_dead_letters(&*to.transport).await;
}

pub async fn a_backlog_of_one_type_of_job_delays_no_other_type<F: Fixture>(fixture: &F) {
    let (only, stuck) = (node(fixture, "n1").await, Listener::stuck());
    handle(&*only, NEW, &stuck).await;
    for name in NEW {
        for n in numbers(0..3 * IN_FLIGHT_MAX) {
            enqueue(&*only, name, &n, None).await;
        }
    }
    stuck.has_seen(2 * IN_FLIGHT_MAX).await;
    for name in NEW {
        assert_eq!(stuck.seen().iter().filter(|job| *job.name == **name).count(), IN_FLIGHT_MAX, "{name}");
    }
}
