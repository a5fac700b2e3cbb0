//! Converts consumers. Those of groups and jobs keep their names, and with them their positions.
use std::{
    collections::{BTreeSet, HashMap},
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Namespace, server::Stream};
use crate::{CommandFailure, migrate::progress::Progress};

/// The most consumers of one stream.
const CONSUMERS_MAX: usize = 65_536;
/// The default `ack_wait` of format 1, in nanoseconds.
const OLD_ACK_WAIT: u64 = 30_000_000_000;

#[derive(Deserialize)]
struct Consumer {
    name: String,
    created: Timestamp,
    config: Value,
    ack_floor: Place,
    delivered: Place,
    #[serde(default)]
    num_ack_pending: u64,
}

#[derive(Deserialize)]
struct Place {
    consumer_seq: u64,
    stream_seq: u64,
}

/// Gives each node's consumer a successor at its position, and replaces the old default of `ack_wait`.
pub(super) async fn convert(
    namespace: &Namespace,
    ack_wait: Duration,
    progress: &mut Progress,
) -> Result<(), CommandFailure> {
    progress.step("NATS: convert consumers");
    let ack_wait = u64::try_from(ack_wait.as_nanos()).unwrap_or(OLD_ACK_WAIT);
    for suffix in ["EVENTS", "JOBS", "SCHEDULE", "REPLAY"] {
        let Some(stream) = namespace.stream(suffix).await? else { continue };
        let consumers = list(namespace, stream.name()).await?;
        let succeeded: BTreeSet<_> =
            consumers.iter().filter_map(|one| Some(one.name.split_once('=')?.0)).collect();
        for consumer in &consumers {
            let mut config = consumer.config.clone();
            if config["ack_wait"] == OLD_ACK_WAIT {
                config["ack_wait"] = ack_wait.into();
            }
            let action = if suffix == "EVENTS" && consumer.is_old_node() {
                if succeeded.contains(&*consumer.name) {
                    continue;
                }
                consumer.warn_if_unacknowledged(progress);
                let name = format!("{}=0", consumer.name);
                (config["name"], config["durable_name"]) = (name.as_str().into(), name.into());
                config["deliver_policy"] = "by_start_sequence".into();
                config["opt_start_seq"] = consumer.first_unacknowledged(namespace, &stream).await?.into();
                "create"
            } else if config == consumer.config {
                continue;
            } else {
                "update"
            };
            let verb = format!("CONSUMER.CREATE.{}.{}", stream.name(), config["name"].as_str().unwrap_or(""));
            let body = json!({ "stream_name": stream.name(), "config": config, "action": action });
            namespace.server.change(&verb, &body).await?;
            progress.advance(1);
        }
    }
    Ok(())
}

pub(super) async fn remove_old(namespace: &Namespace, progress: &mut Progress) -> Result<(), CommandFailure> {
    let events = namespace.stream_name("EVENTS");
    for old in list(namespace, &events).await?.iter().filter(|consumer| consumer.is_old_node()) {
        namespace.server.remove(&format!("CONSUMER.DELETE.{events}.{}", old.name), &json!({})).await?;
        progress.advance(1);
    }
    Ok(())
}

/// The first unacknowledged event of each node, by the scope of its checkpoint.
pub(super) async fn positions_of_nodes(
    namespace: &Namespace,
    events: &Stream,
) -> Result<HashMap<String, u64>, CommandFailure> {
    let mut positions = HashMap::new();
    for consumer in list(namespace, events.name()).await? {
        let Some((service, node)) = consumer.service_and_node() else { continue };
        let next = consumer.first_unacknowledged(namespace, events).await?;
        let position = positions.entry(format!("{}:{service}:{node}", namespace.name)).or_insert(next);
        *position = next.min(*position);
    }
    Ok(positions)
}

/// Lists Convoke's durable consumers of a stream. Other programs may have consumers there too.
async fn list(namespace: &Namespace, stream: &str) -> Result<Vec<Consumer>, CommandFailure> {
    #[derive(Deserialize)]
    struct Page {
        total: usize,
        consumers: Option<Vec<String>>,
    }
    // The pages of `CONSUMER.LIST` can exceed `max_payload`, which closes the link of a leaf node.
    let (verb, mut names) = (format!("CONSUMER.NAMES.{stream}"), Vec::new());
    let mut total = None;
    let failed =
        |why: String| CommandFailure::failed(format!("failed to list the consumers of {stream}: {why}"));
    while let Some(page) = namespace.server.ask::<Page>(&verb, &json!({ "offset": names.len() })).await? {
        if *total.get_or_insert(page.total) != page.total {
            return Err(failed("they changed meanwhile; run `convoke migrate` again".to_owned()));
        }
        if page.total > CONSUMERS_MAX {
            return Err(failed(format!(
                "it has more than {CONSUMERS_MAX}; delete those of nodes that are gone"
            )));
        }
        let consumers = page.consumers.unwrap_or_default();
        let is_last = consumers.is_empty() || names.len() + consumers.len() >= page.total;
        names.extend(consumers);
        if is_last {
            break;
        }
    }
    let mut all = Vec::new();
    for name in names {
        all.extend(namespace.server.ask(&format!("CONSUMER.INFO.{stream}.{name}"), &json!({})).await?);
    }
    all.retain(Consumer::is_convokes);
    Ok(all)
}

impl Consumer {
    fn is_convokes(&self) -> bool {
        let config = &self.config;
        self.name.contains("__")
            && config["durable_name"].is_string()
            && config["ack_policy"] == "explicit"
            && config["deliver_subject"].is_null()
    }

    /// Returns `true` for `<service>__<node>`, which format 2 calls `<service>__<node>=<generation>`.
    fn is_old_node(&self) -> bool {
        self.service_and_node().is_some() && !self.name.contains('=')
    }

    /// The owner of a node's consumer of events, in either format.
    fn service_and_node(&self) -> Option<(&str, &str)> {
        let (service, node) = self.name.split('=').next()?.split_once("__")?;
        let expires = self.config["inactive_threshold"].as_u64().is_some_and(|nanos| nanos > 0);
        (expires && !node.contains("__")).then_some((service, node))
    }

    fn warn_if_unacknowledged(&self, progress: &mut Progress) {
        if self.num_ack_pending > 0 {
            progress.warn(format!(
                "{} had {} events in flight; those that its checkpoint lacks are handled again",
                self.name, self.num_ack_pending
            ));
        }
    }

    async fn first_unacknowledged(
        &self,
        namespace: &Namespace,
        events: &Stream,
    ) -> Result<u64, CommandFailure> {
        if self.ack_floor.stream_seq > 0 || self.config["deliver_policy"] != "new" {
            return Ok(
                (self.ack_floor.stream_seq + 1).max(self.config["opt_start_seq"].as_u64().unwrap_or(1))
            );
        }
        // A cluster reports a floor of 0 until the first acknowledgement. The node started with the first event that
        // was stored after its consumer was created.
        let (mut low, mut high) = (events.state.first_seq.max(1), events.state.last_seq + 1);
        if self.delivered.consumer_seq > 0 {
            high = high.min(self.delivered.stream_seq);
        }
        while low < high {
            let middle = low.midpoint(high);
            match namespace.server.next(events, ">", middle).await? {
                Some(event) if SystemTime::from(event.time) < SystemTime::from(self.created) => {
                    low = middle + 1
                }
                _ => high = middle,
            }
        }
        Ok(low)
    }
}
