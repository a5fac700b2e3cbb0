//! The end of a program whose messages exist only in its memory.
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::InProcess;
use crate::backend::transport::LeaveReport;

/// The interval at which the backlog is counted.
const BACKLOG_PAUSE: Duration = Duration::from_millis(10);

impl InProcess {
    /// Returns `true` if no other node could take this node's messages.
    pub(crate) fn is_last_node(&self) -> bool {
        self.bus.node_count() == 1
    }

    /// Waits until the service has handled its events and its due jobs, or until the deadline.
    pub(crate) async fn finish_backlog(&self, service: &str, deadline: Instant) {
        // What is in the table waits for the next start.
        let safe = || self.table().map_or(0, |table| table.in_flight.count() as u64);
        while self.bus.backlog(service) > safe() && Instant::now() < deadline {
            sleep(BACKLOG_PAUSE).await;
        }
    }

    /// Counts the messages that are left on the bus as lost.
    pub(crate) fn count_losses(&self, service: &str, report: &mut LeaveReport) {
        let (jobs, events) = self.bus.unsettled(service);
        // The cancelled ones are among them, and so are the requeued ones unless they are in the table.
        report.lost = report.lost.max(jobs + events);
        if self.table().is_none() {
            report.handed_back = 0;
        }
    }
}
