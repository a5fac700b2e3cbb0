// docs/guides/backlogs-and-limits.md:103 of f55da368
use convoke::{Handled, Tick, handler};

#[handler(every = "1m", exclusive = "sync", timeout = "10m")]
async fn sync_catalog(_: Tick) -> Handled {
    Ok(())
}
