use std::sync::Arc;

use super::recent_runs::RecentRuns;
use crate::{backend::report::HandlerReport, base::clock::unix_ms, runtime::dispatch::HandlerEndpoint};

/// A node's handlers and their recent attempts.
pub(crate) struct NodeActivity {
    /// All handlers, including event handlers.
    pub(crate) handlers: Vec<Arc<HandlerEndpoint>>,
    pub(crate) recent_runs: RecentRuns,
    pub(crate) started_unix_ms: u64,
}

impl NodeActivity {
    /// The activity of a node that starts now.
    pub(crate) fn of(handlers: Vec<Arc<HandlerEndpoint>>) -> Self {
        Self { handlers, recent_runs: RecentRuns::default(), started_unix_ms: unix_ms() }
    }

    pub(crate) fn handler_reports(&self) -> Vec<HandlerReport> {
        self.handlers.iter().map(|handler| handler.counters.report(&handler.info, &handler.gate)).collect()
    }
}
