//! The parts by which a node talks to its server.

use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;

use crate::{
    base::{config::Config, error::Error, work_in_flight::WorkInFlight},
    connection::lame_duck,
    connection::{
        ServerConnection,
        health::{ServerStanding, TransportVitals},
        pull_budget::PullBudget,
        request::RequestInbox,
    },
    consumer::GroupStarts,
    jetstream::{clock::BrokerClock, consumers::ConsumerListings, stream_limits::StreamLimits},
    jobs::JobState,
    publisher::StreamPublisher,
};

/// The connection with what is sent over it, shared by everything that talks to the server. Cloning it is cheap.
#[derive(Debug, Clone)]
pub(crate) struct ServerAccess {
    pub(crate) link: Arc<ServerConnection>,
    pub(crate) requests: Arc<RequestInbox>,
    pub(crate) publisher: Arc<StreamPublisher>,
    pub(crate) health: Arc<TransportVitals>,
    pub(crate) work: Arc<WorkInFlight>,
    pub(crate) jobs: Arc<JobState>,
    pub(crate) limits: Arc<StreamLimits>,
    pub(crate) clock: Arc<BrokerClock>,
    pub(crate) starts: GroupStarts,
    pub(crate) listings: Arc<ConsumerListings>,
    /// In an `Arc`, because a clone of the budget takes a share of it.
    pub(crate) pulls: Arc<PullBudget>,
    _lame_duck: Arc<AbortOnDropHandle<()>>,
}

impl ServerAccess {
    pub(crate) async fn connect(config: &Config) -> Result<Self, Error> {
        let link = ServerConnection::connect(config).await?;
        let requests = Arc::new(RequestInbox::open(Arc::clone(&link)).await?);
        let health = Arc::new(TransportVitals::default());
        let publisher = StreamPublisher::new(
            Arc::clone(&link),
            Arc::clone(&requests),
            Arc::clone(&health),
            config.publish_window,
        );
        Ok(Self {
            _lame_duck: Arc::new(lame_duck::follow(&link, &requests)),
            link,
            requests,
            publisher: Arc::new(publisher),
            health,
            work: Arc::default(),
            jobs: Arc::new(JobState::new()),
            limits: Arc::default(),
            clock: Arc::default(),
            starts: GroupStarts::new(),
            listings: Arc::default(),
            pulls: Arc::new(PullBudget::new()),
        })
    }

    /// Waits until the streams are there. `false` when the node leaves or cannot go on.
    pub(crate) async fn streams_ready(&self) -> bool {
        let mut standing = self.health.watch();
        let mut link = self.link.watch();
        loop {
            match &*standing.borrow_and_update() {
                ServerStanding::Ready if self.link.is_connected() => return true,
                ServerStanding::Failed(_) => return false,
                _ => {}
            }
            let changed = tokio::select! {
                changed = standing.changed() => changed,
                changed = link.changed() => changed,
                () = self.work.leaving.cancelled() => return false,
            };
            if changed.is_err() {
                return false;
            }
        }
    }

    /// Stops the node's work and writes if a check of the storage format has failed for good. Returns the same error.
    pub(crate) fn stop_at_format(&self, error: Error) -> Error {
        if error.is_permanent() {
            self.health.hold_writes(true);
            self.health.set(ServerStanding::Failed(error.to_string()));
            self.work.leaving.cancel();
        }
        error
    }
}
