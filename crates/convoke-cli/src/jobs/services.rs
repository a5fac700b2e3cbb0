//! Finds the nodes that together have all records of a key.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    CommandFailure, nodes,
    settings::{self, Settings},
    standalone,
};

const LISTED_WITHIN: Duration = Duration::from_secs(5);

/// The services of a namespace.
pub(super) struct Services {
    /// A service and its nodes that have the same handlers. It can be listed twice during a deployment. Without NATS, no nodes
    /// are known.
    pub(super) running: Vec<(String, Vec<String>)>,
    /// A sentence for each service that has stored messages and no running node.
    pub(super) stopped: Vec<String>,
}

pub(super) async fn find(settings: &Settings, wanted: Option<&str>) -> Result<Services, CommandFailure> {
    if let Some((service, _)) = standalone::find(settings, wanted).await? {
        return Ok(Services { running: vec![(service, Vec::new())], stopped: Vec::new() });
    }
    let client = settings::connect(settings).await?.client_of(&settings.namespace)?;
    let (_, mut reports) = nodes::look(&client, wanted).await?;
    reports.retain(|report| !report.stopping);
    if reports.is_empty() {
        return Err(nodes::none_replied(&settings.namespace, wanted));
    }
    // Concurrent erasures then ask the same node, which deletes their events one at a time.
    reports.sort_by_key(|report| (report.problems.iter().any(|problem| problem.needed), report.node.clone()));
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for report in &reports {
        let handlers: BTreeSet<_> = report.handlers.iter().map(|one| (&one.handler, &one.message)).collect();
        alike.entry((&report.service, handlers)).or_default().push(report.node.clone());
    }
    let mut stopped = client.stored_services(Instant::now() + LISTED_WITHIN).await?;
    stopped.retain(|service| wanted.is_none() && reports.iter().all(|report| report.service != *service));
    let fix = "start it, or delete its consumers and dead letters if it is retired";
    Ok(Services {
        running: alike.into_iter().map(|((service, _), nodes)| (service.clone(), nodes)).collect(),
        stopped: stopped
            .iter()
            .map(|service| format!("the service {service} is not running; {fix}"))
            .collect(),
    })
}
