//! Counts a service's waiting workflows by their timers, which are in the broker and so outlast its store.
use std::{collections::HashSet, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::continuation::{first_run, is_wait_timer};
use crate::backend::transport::Transport;

/// The delayed commands that are examined in one call to the broker.
const PAGE: usize = 64;
/// The longest time that a count takes. It delays the start of a node whose store has changed.
const COUNT_FOR: Duration = Duration::from_secs(1);

/// The timers of the commands that a node handles.
pub(crate) struct WaitTimers {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) commands: HashSet<&'static str>,
}

impl WaitTimers {
    /// Returns the number of waiting workflows, and `false` if there may be more.
    pub(crate) async fn count(&self) -> (usize, bool) {
        let (mut workflows, mut next, by) = (HashSet::new(), Some(0), Instant::now() + COUNT_FOR);
        while let Some(after) = next.filter(|_| Instant::now() < by)
            && let Ok(page) = self.transport.delayed(after, PAGE, by).await
        {
            let timers = page
                .commands
                .iter()
                .filter(|one| is_wait_timer(&one.envelope) && self.commands.contains(&*one.name));
            workflows.extend(timers.map(|timer| first_run(&timer.envelope, 0).0));
            next = page.next;
        }
        (workflows.len(), next.is_none())
    }
}
