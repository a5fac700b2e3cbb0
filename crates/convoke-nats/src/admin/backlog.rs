//! The messages that wait in the streams for the consumers of a service.
mod by_handler;

use std::collections::BTreeMap;

use convoke_core::backend::transport::TransportError;

pub(crate) use by_handler::BacklogReader;

use crate::{
    base::subjects::{NodeSubjects, StreamSource},
    consumer::ConsumerInfo,
    jetstream::api::ApiError,
    server::ServerAccess,
};

/// The number of events and enqueued commands that a service has not handled yet. An event counts once for each consumer.
pub(crate) async fn backlog(server: &ServerAccess, names: &NodeSubjects) -> Result<u64, TransportError> {
    Ok(by_consumer(server, names).await.map_err(ApiError::into_unavailable)?.values().sum())
}

/// The number of messages that each consumer of a service has not acknowledged. The consumers of views are left out.
pub(crate) async fn by_consumer(
    server: &ServerAccess,
    names: &NodeSubjects,
) -> Result<BTreeMap<String, u64>, ApiError> {
    let prefix = format!("{}__", names.service);
    // A view has another consumer at each start, which reads everything and keeps nothing.
    let lasting = |name: &str| name.starts_with(&prefix) && !name.contains("__view__");
    // The consumer of a command belongs to every service that handles it.
    let is_own = |name: &str| lasting(name) || server.jobs.command_of(name).is_some();
    let mut waiting = BTreeMap::new();
    for stream in
        [StreamSource::Events, StreamSource::Jobs, StreamSource::Due].map(|source| names.stream(source))
    {
        for info in server.listings.consumers::<ConsumerInfo>(&server.requests, &stream, is_own).await? {
            // A command's consumers have one name in the streams of jobs and of schedules.
            *waiting.entry(info.name.clone()).or_default() += info.waiting();
        }
    }
    Ok(waiting)
}
