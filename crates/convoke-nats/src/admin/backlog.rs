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
    let mut backlog = 0;
    for source in [StreamSource::Events, StreamSource::Jobs, StreamSource::Due] {
        let waiting = unacknowledged(server, &names.stream(source), &names.service).await;
        backlog += waiting.map_err(ApiError::into_unavailable)?.values().sum::<u64>();
    }
    Ok(backlog)
}

/// The number of messages that each consumer of a service has not acknowledged. The consumers of views are left out.
pub(crate) async fn unacknowledged(
    server: &ServerAccess,
    stream: &str,
    service: &str,
) -> Result<BTreeMap<String, u64>, ApiError> {
    let prefix = format!("{service}__");
    // A view has another consumer at each start, which reads everything and keeps nothing.
    let lasting = |name: &str| name.starts_with(&prefix) && !name.contains("__view__");
    // The consumer of a command belongs to every service that handles it.
    let is_own = |name: &str| lasting(name) || server.jobs.command_of(name).is_some();
    let own = consumers(server, stream).await?.into_iter().filter(|consumer| is_own(&consumer.name));
    Ok(own.map(|consumer| (consumer.name.clone(), consumer.waiting())).collect())
}

/// Reads every page, because a backlog without some consumers would be too low.
async fn consumers(server: &ServerAccess, stream: &str) -> Result<Vec<ConsumerInfo>, ApiError> {
    server.requests.list_consumers(&format!("CONSUMER.LIST.{stream}"), usize::MAX).await
}
