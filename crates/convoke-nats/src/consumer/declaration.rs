//! How the consumers are declared.

use std::time::Duration;

use convoke_core::backend::transport::Subscription;
use serde_json::{Value, json};

use crate::{base::config::Config, jetstream::declare::nanos};

/// The setting that bounds how often a message is delivered.
pub(crate) const CEILING: &str = "max_deliver";
/// The setting that bounds how many messages may be in hand, over all that read from it.
pub(crate) const IN_HAND: &str = "max_ack_pending";
/// Requests for messages that may wait at a consumer which nodes share; each of them has up to three there.
const REQUESTS_MAX: usize = 16 * 1024;
/// The time for which the server keeps a view's consumer after its node is gone.
const VIEW_INACTIVE: Duration = Duration::from_secs(60);

/// The ack wait in a consumer's configuration.
pub(super) fn ack_wait(config: &Value) -> Option<Duration> {
    config["ack_wait"].as_u64().filter(|nanos| *nanos > 0).map(Duration::from_nanos)
}

/// The consumer of a subscription, except for where it starts.
pub(crate) fn declaration(
    subscription: &Subscription,
    name: &str,
    filters: &[String],
    in_flight_max: usize,
    config: &Config,
) -> Value {
    let mut declared = json!({"name": name, "filter_subjects": filters, "replay_policy": "instant"});
    if *subscription == Subscription::View {
        declared["ack_policy"] = "none".into();
        declared["mem_storage"] = true.into();
        declared["num_replicas"] = 1.into();
        declared["inactive_threshold"] = nanos(VIEW_INACTIVE).into();
        return declared;
    }
    declared["durable_name"] = name.into();
    declared["ack_policy"] = "explicit".into();
    declared["ack_wait"] = nanos(config.ack_wait).into();
    declared[CEILING] = config.deliveries_max.into();
    if *subscription == Subscription::Node {
        declared[IN_HAND] = in_flight_max.into();
        declared["inactive_threshold"] = nanos(config.inactive_threshold).into();
    } else {
        // Nodes share the consumers of groups and jobs, and each node limits its own pulls.
        declared[IN_HAND] = config.shared_in_flight_max.map_or(-1, i64::from).into();
        declared["max_waiting"] = REQUESTS_MAX.into();
    }
    declared
}
