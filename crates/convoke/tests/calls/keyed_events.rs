//! Events that are published under an idempotency key.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::{Arc, Mutex};

use convoke::{App, Command, Context, Event, Handled, Outcome, SendError, handlers};
use convoke_testing::TestApp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "keyed.receive.v1", reply = Uuid)]
struct Receive;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "keyed.paid.v1", key = account)]
struct Paid {
    account: u8,
    cents: u32,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "keyed.refunded.v1")]
struct Refunded;

/// The kind of handler, the cents and the event's ID.
type Run = (&'static str, u32, Uuid);

#[derive(Clone, Default)]
struct Books(Arc<Mutex<Vec<Run>>>);

#[handlers]
impl Books {
    #[handler]
    async fn receive(&self, _: Receive, cx: &Context) -> Outcome<Receive> {
        Ok(cx.publish(paid(1)).idempotency_key("k").header("tenant", "acme").id())
    }

    #[handler]
    async fn plain(&self, paid: Paid, cx: &Context) -> Handled {
        self.0.lock().unwrap().push(("plain", paid.cents, cx.id()));
        Ok(())
    }

    #[handler(group = "mail")]
    async fn group(&self, paid: Paid, cx: &Context) -> Handled {
        self.0.lock().unwrap().push(("group", paid.cents, cx.id()));
        Ok(())
    }

    #[handler(view)]
    async fn view(&self, paid: Paid, cx: &Context) -> Handled {
        self.0.lock().unwrap().push(("view", paid.cents, cx.id()));
        Ok(())
    }
}

impl Books {
    fn app(&self) -> App {
        App::new("books").node("n1").tenant("tenant").service(self.clone())
    }

    /// The cents that the plain handler, the group and the view have seen.
    fn cents(&self) -> [Vec<u32>; 3] {
        let runs = self.0.lock().unwrap();
        ["plain", "group", "view"]
            .map(|kind| runs.iter().filter(|run| run.0 == kind).map(|run| run.1).collect())
    }
}

fn paid(cents: u32) -> Paid {
    Paid { account: 1, cents }
}

#[tokio::test(start_paused = true)]
async fn an_events_key_is_scoped_to_its_type_and_tenant() {
    let books = Books::default();
    let app = TestApp::start(books.app()).await;
    for (tenant, key, cents, duplicate) in
        [("acme", "k", 1, false), ("acme", "k", 2, true), ("globex", "k", 3, false), ("acme", "l", 4, false)]
    {
        let receipt = app.publish(paid(cents)).idempotency_key(key).header("tenant", tenant).await.unwrap();
        assert_eq!(receipt.duplicate, duplicate, "{cents}");
        app.settled().await;
    }
    assert!(!app.publish(Refunded).idempotency_key("k").header("tenant", "acme").await.unwrap().duplicate);
    assert_eq!(books.cents(), [[1, 3, 4]; 3]);
    assert!(matches!(app.publish(Refunded).idempotency_key("two words").await, Err(SendError::Invalid(_))));
}

#[tokio::test(start_paused = true)]
async fn a_staged_event_shares_its_key_with_a_published_one() {
    let books = Books::default();
    let app = TestApp::start(books.app()).await;
    let id = app.send(Receive).header("tenant", "system").await.unwrap();
    assert_eq!(app.send(Receive).header("tenant", "other").await.unwrap(), id);
    app.settled().await;
    assert!(app.publish(paid(2)).header("tenant", "acme").idempotency_key("k").await.unwrap().duplicate);
    assert_eq!(books.cents(), [[1]; 3]);
    assert!(books.0.lock().unwrap().iter().all(|run| run.2 == id));
}

#[cfg(feature = "nats")]
#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_after_the_duplicate_window_is_skipped_by_every_kind_of_handler() {
    use std::time::Duration;

    use convoke::{Node, nats};
    use convoke_testing::{eventually, servers::NatsServer};

    let Some(server) = NatsServer::start_or_skip("repeat after the window").await else { return };
    let start = async |books: &Books| {
        let config = nats::Config::new(server.url());
        let config = config.events(|events| events.duplicate_window = Duration::from_millis(200));
        let transport = nats::Transport::connect_with(config).await.unwrap();
        let node = books.app().stores(transport.stores()).transport(transport).start().await.unwrap();
        node.ready(Duration::from_secs(30)).await.unwrap();
        node
    };
    // The last event has the same ordering key, so it is handled after the repeat.
    let repeat_and_publish = async |node: &Node, books: &Books, last: u32| {
        let mediator = node.mediator();
        eventually("the stream stores the repeat", async || {
            !mediator.publish(paid(1)).idempotency_key("k").await.unwrap().duplicate
        })
        .await;
        mediator.publish(paid(last)).await.unwrap();
        eventually("all have the last event", async || {
            books.cents().iter().all(|cents| cents.contains(&last))
        })
        .await;
    };

    let books = Books::default();
    let node = start(&books).await;
    node.mediator().publish(paid(1)).idempotency_key("k").await.unwrap();
    repeat_and_publish(&node, &books, 2).await;
    assert_eq!(books.cents(), [[1, 2]; 3]);
    node.stop().await;

    let books = Books::default();
    let restarted = start(&books).await;
    repeat_and_publish(&restarted, &books, 3).await;
    assert_eq!(books.cents(), [vec![3], vec![3], vec![1, 2, 3]]);
    restarted.stop().await;
}
