//! Removes the `<service>__jobs` consumers of storage format 2 once no node reads them.
//!
//! Filters of a work queue may not overlap, so such a consumer keeps its commands until it is removed. Removing it
//! earlier would make the nodes that use it fail. The commands stay in the stream, and the consumer of each type starts
//! at the first one, including those that a changing filter had skipped.

use std::{collections::BTreeMap, time::Duration};

use serde::Deserialize;
use tokio::time::Instant;

use super::{JOB_SOURCES, JobQueue};
use crate::{
    base::subjects::{NodeSubjects, StreamSource},
    jetstream::api::ApiError,
    server::ServerAccess,
};

/// How long a service's consumers must be without a pull request. A running node needs less to reconnect, or to notice
/// that a server of a cluster has lost its requests.
const IDLE_MIN: Duration = Duration::from_secs(10);
const SUFFIX: &str = "__jobs";

/// Returns the service of a consumer of storage format 2.
pub(super) fn service_of(consumer: &str) -> Option<&str> {
    consumer.strip_suffix(SUFFIX).filter(|service| !service.contains("__"))
}

#[derive(Deserialize)]
struct ServiceConsumer {
    config: ConsumerFilters,
    #[serde(default)]
    num_waiting: u64,
}

#[derive(Deserialize)]
struct ConsumerFilters {
    #[serde(default)]
    filter_subject: String,
    #[serde(default)]
    filter_subjects: Vec<String>,
}

/// Since when the consumers of each service have been idle.
#[derive(Debug, Default)]
pub(super) struct Takeover(BTreeMap<String, Instant>);

impl Takeover {
    /// Starts counting again, because the other nodes may have been cut off as well.
    pub(super) fn reset(&mut self) {
        self.0.clear();
    }

    /// Checks the consumers of these services. Removes the idle ones that belong to this node's service, or cover a
    /// queue that it wants to read.
    pub(super) async fn advance(
        &mut self,
        server: &ServerAccess,
        names: &NodeSubjects,
        services: impl IntoIterator<Item = &str>,
    ) -> Result<(), ApiError> {
        let (before, covered) = (std::mem::take(&mut self.0), server.jobs.covered());
        for service in services {
            let is_own = service == names.service;
            if !is_own && covered.is_empty() {
                continue;
            }
            let consumers = consumers_of(server, names, service).await?;
            // A node that is full of jobs pulls none, but it still pulls from one of the other streams.
            let idle = !consumers.is_empty() && consumers.iter().all(|consumer| consumer.num_waiting == 0);
            if !idle || !(is_own || covered.iter().any(|queue| covers(service, &consumers, queue, names))) {
                continue;
            }
            let since = before.get(service).copied().unwrap_or_else(Instant::now);
            if since.elapsed() < IDLE_MIN {
                self.0.insert(service.to_owned(), since);
                continue;
            }
            for source in JOB_SOURCES {
                server.requests.delete_consumer(&names.stream(source), &format!("{service}{SUFFIX}")).await?;
            }
            tracing::info!(service, "took over the enqueued commands of an earlier release");
        }
        Ok(())
    }
}

fn covers(service: &str, consumers: &[ServiceConsumer], queue: &JobQueue, names: &NodeSubjects) -> bool {
    if queue.source == StreamSource::Replays {
        return queue.service.as_deref() == Some(service);
    }
    let filter = queue.filter(names);
    let mut all = consumers.iter().map(|consumer| &consumer.config);
    all.any(|config| config.filter_subject == filter || config.filter_subjects.contains(&filter))
}

async fn consumers_of(
    server: &ServerAccess,
    names: &NodeSubjects,
    service: &str,
) -> Result<Vec<ServiceConsumer>, ApiError> {
    let (name, mut consumers) = (format!("{service}{SUFFIX}"), Vec::new());
    for source in JOB_SOURCES {
        let found = server.requests.find_consumer::<ServiceConsumer>(&names.stream(source), &name).await?;
        consumers.extend(found);
    }
    Ok(consumers)
}
