//! In edition 2027, a shutdown lets slow jobs finish, and still ends within 30 s.
use std::time::Duration;

use convoke::{App, Command, Outcome, handler};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

/// Takes this many seconds.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "slow-jobs.export.v1")]
struct Export(u64);

#[handler]
async fn export(Export(seconds): Export) -> Outcome<Export> {
    sleep(Duration::from_secs(seconds)).await;
    Ok(())
}

/// Stops a node during a job, after the longest default HTTP drain. Returns the number of cancelled jobs, and the total time.
async fn stop_during(job: Export) -> (u64, Duration) {
    let node = App::new("slow-jobs").edition(2027).function(export).start().await.expect("it starts");
    node.mediator().enqueue(job).await.expect("it is stored");
    let signalled = Instant::now();
    node.stop_notice().give();
    sleep(Duration::from_secs(11)).await;
    (node.stop().await.lost, signalled.elapsed())
}

#[tokio::test(start_paused = true)]
async fn in_the_edition_a_job_of_24_s_outlasts_a_shutdown() {
    assert_eq!(stop_during(Export(24)).await.0, 0);
}

#[tokio::test(start_paused = true)]
async fn in_the_edition_the_http_drain_does_not_lengthen_a_shutdown() {
    let (lost, took) = stop_during(Export(29)).await;
    assert!(lost == 1 && took <= Duration::from_secs(27), "{lost} lost after {took:?}");
}
