//! Likely mistakes fail the build in edition 2027, and are logged without it.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod keys;
#[cfg(feature = "sqlite")]
mod transactions;

use convoke::{App, Command, Event, Failure, Handled, Outcome, Rejection, SendError, handler};
use convoke_testing::TestApp;
use serde::{Deserialize, Serialize};
use tracing::subscriber::{DefaultGuard, set_default};

use crate::near::Told;

/// The warnings of this thread.
struct Log {
    told: Told,
    _subscriber: DefaultGuard,
}

impl Log {
    fn new() -> Self {
        let told = Told::default();
        Self { _subscriber: set_default(told.clone()), told }
    }

    /// Removes all lines, and returns those that contain `part`.
    fn take(&self, part: &str) -> Vec<String> {
        self.told.take().into_iter().filter(|line| line.contains(part)).collect()
    }
}

fn app() -> App {
    App::new("mistakes").node("n1")
}

/// Returns what the edition rejects, after checking that the app starts without it and logs the same.
async fn mistakes_of(app: impl Fn() -> App) -> Vec<String> {
    let rejected = app().edition(2027).build().map_or_else(|error| error.problems().to_vec(), |_| Vec::new());
    let log = Log::new();
    let _app = TestApp::start(app()).await;
    assert_eq!(log.take("mistakes/"), rejected);
    rejected
}

#[track_caller]
fn assert_one_with(texts: &[String], parts: &[&str]) {
    assert!(matches!(texts, [text] if parts.iter().all(|part| text.contains(part))), "{texts:?}");
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "mistakes.sold.v1", key = order)]
struct Sold {
    order: u64,
}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "mistakes.buy.v1")]
struct Buy {
    is_meant: bool,
}

#[handler]
async fn buy(Buy { is_meant }: Buy) -> Outcome<Buy> {
    let sold_out = Rejection::conflict("sold-out", "no stock is left");
    Err(if is_meant { Failure::fault(sold_out) } else { sold_out.into() })
}

#[handler(attempts = 1)]
async fn object(_: Sold) -> Handled {
    Err(Rejection::new("late", "the shop is closed"))?
}

#[tokio::test(start_paused = true)]
async fn an_undeclared_rejection_names_the_attribute_in_the_error_and_the_log() {
    let log = Log::new();
    let app = TestApp::start(app().function(buy)).await;
    let parts = ["no stock is left", "`mistakes.buy.v1`", "`error = Rejection`"];
    let mediator = app.node().mediator();
    for sent in
        [mediator.send(Buy { is_meant: false }).await, mediator.send(Buy { is_meant: false }).remote().await]
    {
        assert_one_with(&[sent.unwrap_err().to_string()], &parts);
    }
    assert_one_with(&log.take("`buy` at"), &parts[1..]);
}

#[tokio::test(start_paused = true)]
async fn a_rejection_that_is_meant_as_a_fault_or_fails_an_event_gets_no_hint() {
    let app = TestApp::start(app().function(buy).function(object)).await;
    let error = app.send(Buy { is_meant: true }).await.unwrap_err();
    assert!(matches!(&error, SendError::Faulted(text) if text == "no stock is left"), "{error}");
    app.publish(Sold { order: 1 }).await.unwrap();
    app.settled().await;
    assert_eq!(app.dead_letters()[0].errors, ["the shop is closed"]);
}

#[cfg(feature = "nats")]
#[tokio::test]
async fn a_node_on_nats_warns_if_its_plain_handlers_depend_on_the_host_name() {
    use convoke::nats::Transport;
    use convoke_testing::servers::NatsServer;

    let Some(server) = NatsServer::start_or_skip("a node without an ID").await else { return };
    let (log, unnamed) = (Log::new(), || App::new("mistakes").edition(2027));
    let warnings = async |app: App| {
        let app = app.transport(Transport::connect(&server.url()).await.unwrap());
        app.start().await.unwrap().stop().await;
        log.take("host name")
    };
    assert_one_with(&warnings(unnamed().function(object)).await, &["`object` at", "`CONVOKE_NODE`"]);
    assert_eq!(warnings(app().function(object)).await, [""; 0]);
    assert_eq!(warnings(unnamed().function(buy).live::<Sold>()).await, [""; 0]);
    unnamed().function(object).start().await.unwrap().stop().await;
    assert_eq!(log.take("host name"), [""; 0], "no other process shares the in-process bus");
}

#[cfg(feature = "nats")]
#[tokio::test]
async fn in_the_edition_a_view_on_nats_warns_before_the_stream_drops_an_event() {
    use convoke::nats::Transport;
    use convoke_testing::servers::NatsServer;

    #[handler(view)]
    async fn list(_: Sold) -> Handled {
        Ok(())
    }

    let Some(server) = NatsServer::start_or_skip("a view that will forget").await else { return };
    let log = Log::new();
    let warnings = async |app: App| {
        let app = app.function(list).transport(Transport::connect(&server.url()).await.unwrap());
        app.start().await.unwrap().stop().await;
        log.take("once the stream")
    };
    assert_one_with(&warnings(app().edition(2027)).await, &["views_may_forget"]);
    assert_eq!(warnings(app().edition(2027).views_may_forget()).await, [""; 0]);
    assert_eq!(warnings(app()).await, [""; 0]);
}
