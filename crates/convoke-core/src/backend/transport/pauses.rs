use std::{fmt, sync::Arc};

use tokio::sync::watch;

use crate::backend::store::InboxStore;

/// The place in which a broker keeps a service's paused handlers, which [`Transport::pauses`](super::Transport::pauses)
/// returns.
#[derive(Clone)]
pub struct BrokerPauses {
    pub(crate) records: Arc<dyn InboxStore>,
    /// Announces each write if all writers are in this process. Nodes then do not poll.
    pub(crate) changes: Option<watch::Sender<()>>,
}

impl BrokerPauses {
    /// `records` holds one record, which all nodes of the service must reach. Each node reads it every two seconds.
    pub fn new(records: impl InboxStore) -> Self {
        Self { records: Arc::new(records), changes: None }
    }
}

impl fmt::Debug for BrokerPauses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerPauses").finish_non_exhaustive()
    }
}
