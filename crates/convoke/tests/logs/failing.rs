//! What a node says of events that its handlers could not handle: in its health, and in the log.
use std::{
    fmt::{Debug, Write},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use convoke::{
    App, Event, Handled, MessageKind, Node, State,
    backend::transport::{Envelope, Outgoing, Payload, Transport},
    codec::Codec,
    handler,
    in_process::InProcess,
};
use convoke_testing::eventually;
use serde::{Deserialize, Serialize};
use tracing::{Level, Metadata, Subscriber, field::Field, span};

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "failing.sold.v1")]
struct Sold {
    seats: u32,
}

#[handler(view)]
async fn count(_: Sold) -> Handled {
    Ok(())
}

/// True while the printer has paper.
#[derive(Clone, Default)]
struct Paper(Arc<AtomicBool>);

#[handler(attempts = 1000, backoff = "10ms")]
async fn print(_: Sold, State(paper): State<Paper>) -> Handled {
    if paper.0.load(Ordering::SeqCst) { Ok(()) } else { Err(std::io::Error::other("no paper"))? }
}

/// Keeps the lines of errors and warnings, with their fields and those of the last span, which is theirs.
#[derive(Clone, Default)]
pub(crate) struct Lines(pub(crate) Arc<Mutex<Vec<String>>>, Arc<Mutex<String>>);

struct Line(String);

impl tracing::field::Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        write!(self.0, " {field}={value:?}").expect("a string takes it");
    }
}

impl Subscriber for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN && metadata.target().starts_with("convoke")
    }
    fn new_span(&self, fields: &span::Attributes<'_>) -> span::Id {
        let mut about = Line(String::new());
        fields.record(&mut about);
        *self.1.lock().expect("no test panics here") = about.0;
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = Line(self.1.lock().expect("no test panics here").clone());
        event.record(&mut line);
        self.0.lock().expect("no test panics here").push(line.0);
    }
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// What the node's health says of a handler.
async fn said_of(node: &Node, handler: &str) -> Option<String> {
    let health = node.health().await;
    let entry = health.dependencies.into_iter().find(|one| one.name == format!("handler {handler}"))?;
    assert!(!entry.needed, "the node goes on");
    entry.problem
}

#[tokio::test]
async fn an_event_that_a_view_cannot_read_stands_in_its_health_and_can_be_found_by_the_log() {
    let lines = Lines::default();
    let _listening = tracing::subscriber::set_default(lines.clone());
    let bus = InProcess::new();
    let app = App::new("failing").node("n1").transport(bus.another_node()).function(count);
    let node = app.start().await.expect("it starts");
    assert_eq!(said_of(&node, "count").await, None);
    let envelope = Envelope::default();
    let id = envelope.id().to_string();
    let payload = Payload::Bytes { codec: Codec::Json, bytes: bytes::Bytes::from_static(b"{}") };
    let name = "failing.sold.v1";
    let message = Outgoing { name, kind: MessageKind::Event, partition: 0, payload, envelope };
    let deadline = tokio::time::Instant::now() + Duration::from_secs(1);
    bus.publish(message, deadline).await.expect("it is stored");
    eventually("the health tells", || async { said_of(&node, "count").await.is_some() }).await;
    let said = said_of(&node, "count").await.expect("it stays");
    assert!([&*id, name, "missing field `seats`"].iter().all(|part| said.contains(part)), "{said}");
    node.mediator().publish(Sold { seats: 1 }).await.expect("it is stored");
    node.ready(Duration::from_secs(5)).await.expect("it goes on");
    assert_eq!(said_of(&node, "count").await.as_ref(), Some(&said), "the view still lacks it");
    let lines = lines.0.lock().expect("no test panics here");
    let line = lines.iter().find(|line| line.contains("failed to decode a message")).expect("a line");
    assert!([&*id, name, "node=\"n1\""].iter().all(|part| line.contains(part)), "{line}");
}

#[tokio::test]
async fn a_handler_that_fails_stands_in_the_nodes_health_until_it_works_again() {
    let paper = Paper::default();
    let app = App::new("failing").node("n1").state(paper.clone()).function(print);
    let node = app.start().await.expect("it starts");
    node.mediator().publish(Sold { seats: 1 }).await.expect("it is stored");
    eventually("the health tells", || async { said_of(&node, "print").await.is_some() }).await;
    let said = said_of(&node, "print").await.expect("it still fails");
    assert!(said.ends_with("is being retried: no paper"), "{said}");
    paper.0.store(true, Ordering::SeqCst);
    eventually("it works again", || async { said_of(&node, "print").await.is_none() }).await;
}
