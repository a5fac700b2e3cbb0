//! A program without a broker handles its backlog before it ends, and reports the rest as lost.
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use convoke::{App, Event, Handled, State, handler};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "last-node.queued.v1", key = queue)]
struct Queued {
    queue: String,
}

#[handler(group = "clerks")]
async fn serve(_: Queued, State(served): State<Arc<AtomicU64>>) -> Handled {
    tokio::time::sleep(Duration::from_millis(30)).await;
    served.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

/// Stops a node that has this backlog. Returns the numbers of events that were handled and reported as lost.
async fn stop_with(backlog: u64) -> (u64, u64) {
    let served = Arc::new(AtomicU64::new(0));
    let node = App::new("last-node").function(serve).state(served.clone()).start().await.expect("it starts");
    for _ in 0..backlog {
        node.mediator().publish(Queued { queue: "only".into() }).await.expect("it is published");
    }
    let report = node.run_until(async {}).await.expect("it stops");
    assert_eq!(report.handed_back, 0);
    (served.load(Ordering::Relaxed), report.lost)
}

#[tokio::test(start_paused = true)]
async fn the_last_node_of_a_bus_handles_its_backlog_before_it_ends() {
    assert_eq!(stop_with(100).await, (100, 0));
}

#[tokio::test(start_paused = true)]
async fn a_backlog_that_outlasts_the_shutdown_is_reported_as_lost() {
    let (served, lost) = stop_with(1_000).await;
    assert!(served > 100 && lost > 0 && served + lost == 1_000, "{served} served, {lost} lost");
}
