//! Two versions of a service share a group, on NATS and in process.
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};

use convoke::{
    App, Event, Failure, Handled, Node, State, dead_letter::DeadLetterFilter, handler, in_process, nats,
};
use convoke_testing::{eventually_within, servers::NatsServer};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::ledger::{PATIENCE, Posted};

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "ledger.counted.v1")]
struct Counted(i64);

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "ledger.moved.v1", key = account)]
struct Moved {
    account: u8,
    number: i64,
}

/// The numbers that the new handlers have seen.
#[derive(Clone, Default)]
struct Seen {
    numbers: Arc<Mutex<Vec<i64>>>,
    is_broken: Arc<AtomicBool>,
}

impl Seen {
    async fn has(&self, count: usize) -> Vec<i64> {
        eventually_within(PATIENCE, "the new handlers have every event", async || {
            let numbers = self.numbers.lock().unwrap().clone();
            if numbers.len() >= count { Ok(numbers) } else { Err(numbers) }
        })
        .await
    }
}

#[handler(group = "books")]
async fn old_keyed(_: Posted) -> Handled {
    Ok(())
}

#[handler(group = "books")]
async fn old_unkeyed(_: Counted) -> Handled {
    Ok(())
}

#[handler(group = "books")]
async fn new_keyed(event: Posted, State(seen): State<Seen>) -> Handled {
    seen.numbers.lock().unwrap().push(event.number);
    Ok(())
}

#[handler(group = "books")]
async fn new_unkeyed(event: Counted, State(seen): State<Seen>) -> Handled {
    seen.numbers.lock().unwrap().push(event.0);
    Ok(())
}

#[handler(group = "books", attempts = 1)]
async fn new_type(event: Moved, State(seen): State<Seen>) -> Handled {
    if seen.is_broken.load(Ordering::SeqCst) {
        return Err(Failure::fault(std::io::Error::other("broken")));
    }
    tokio::task::yield_now().await;
    seen.numbers.lock().unwrap().push(event.number);
    Ok(())
}

/// Runs a scenario on each transport. It starts nodes with the function that it is given.
async fn on_both(
    test: &str,
    scenario: impl AsyncFn(&dyn Fn(&str, App) -> convoke::BoxFuture<'static, Node>),
) {
    let ready = async |app: App| {
        let node = app.function(old_keyed).function(old_unkeyed).start().await.unwrap();
        node.ready(PATIENCE).await.unwrap();
        node
    };
    let (bus, stores) = (in_process::InProcess::new(), in_process::stores_in_process());
    scenario(&|id, app| Box::pin(ready(app.node(id).stores(stores.clone()).transport(bus.another_node()))))
        .await;
    let Some(server) = NatsServer::start_or_skip(test).await else { return };
    scenario(&|id, app| {
        let (url, app) = (server.url(), app.node(id));
        Box::pin(async move {
            let transport = nats::Transport::connect(&url).await.unwrap();
            ready(app.stores(transport.stores()).transport(transport)).await
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_handler_of_a_type_gets_every_event_once_its_node_is_ready() {
    on_both("second handler", async |start| {
        let seen = Seen::default();
        let old = start("old", App::new("ledger")).await;
        let _new =
            start("new", App::new("ledger").state(seen.clone()).function(new_keyed).function(new_unkeyed))
                .await;
        for number in 0..40 {
            old.mediator().publish(Posted { number }).await.unwrap();
            old.mediator().publish(Counted(40 + number)).await.unwrap();
        }
        let mut numbers = seen.has(80).await;
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..80));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_groups_dead_letters_are_replayed_in_order_on_a_node_with_their_handler() {
    on_both("replays", async |start| {
        let seen = Seen::default();
        seen.is_broken.store(true, Ordering::SeqCst);
        let new = || App::new("ledger").state(seen.clone()).function(new_type);
        let old = start("old", App::new("ledger")).await;
        let _new = [start("new-1", new()).await, start("new-2", new()).await];
        for number in 0..30 {
            old.mediator().publish(Moved { account: 1, number }).await.unwrap();
        }
        let (letters, soon) = (old.dead_letters().unwrap(), || Instant::now() + PATIENCE);
        let dead = eventually_within(PATIENCE, "all are dead letters", async || {
            let page = letters.list(&DeadLetterFilter::all(), 0, 100, soon()).await.unwrap();
            if page.letters.len() == 30 { Ok(page.letters) } else { Err(page.letters.len()) }
        })
        .await;
        seen.is_broken.store(false, Ordering::SeqCst);
        for letter in dead {
            assert!(letters.replay(letter.number, soon()).await.unwrap());
        }
        assert_eq!(seen.has(30).await, Vec::from_iter(0..30));
    })
    .await;
}
