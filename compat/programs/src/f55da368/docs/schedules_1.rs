// docs/guides/schedules.md:5 of f55da368
use convoke::{Handled, Tick, handler};

#[handler(every = "1d", at = "00:10", zone = "Europe/Berlin")]
async fn nightly_report(tick: Tick) -> Handled {
    println!("report for {:?}; {} earlier runs were missed", tick.due, tick.missed);
    Ok(())
}
