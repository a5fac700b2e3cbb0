//! Schedules: periodic work that runs on one node, however many are up.
//!
//! ```sh
//! cargo run -p convoke --features run --example schedule
//! ```
use std::time::UNIX_EPOCH;

use convoke::{App, Context, Event, Handled, Tick, handler};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "reports.written.v1")]
struct ReportWritten {
    file: String,
}

#[handler(every = "10s")]
async fn report(tick: Tick, cx: &Context) -> Handled {
    // Named after the scheduled time, so a retry overwrites the same file.
    let file = format!("report-{}.csv", tick.due.duration_since(UNIX_EPOCH)?.as_secs());
    println!("{} writes {file} ({} earlier runs were missed)", cx.node(), tick.missed);
    cx.publish(ReportWritten { file });
    Ok(())
}

/// Runs at 08:00 on weekdays. A late reminder is useless, so missed runs are skipped.
#[handler(cron = "0 8 * * 1-5", zone = "Europe/Berlin", missed = "skip")]
async fn remind(_: Tick, cx: &Context) -> Handled {
    println!("{} sends the morning reminder", cx.node());
    Ok(())
}

fn app() -> App {
    App::new("reports").edition(2027).discover()
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    convoke::run(app()).await
}

#[tokio::test(start_paused = true)]
async fn two_nodes_write_each_report_once() {
    let one = convoke_testing::TestApp::start(app().node("one")).await;
    let _two = one.start_beside(app().node("two")).await;
    tokio::time::sleep(std::time::Duration::from_secs(65)).await;
    one.settled().await;
    let files: Vec<_> = one.published::<ReportWritten>().into_iter().map(|event| event.file).collect();
    assert!(files.len() >= 6 && files.is_sorted_by(|a, b| a < b), "{files:?}");
}
