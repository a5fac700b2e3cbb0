//! The Raft groups that a namespace needs on a NATS cluster.

use convoke_core::health::Finding;

use crate::jetstream::declare::StreamInfo;

/// The number per server from which the makers of NATS advise against more.
const ADVISED_MAX: u64 = 1000;

/// A replicated stream is a Raft group, and so is each of its consumers, except for those of views.
pub(super) fn count(stream: &StreamInfo) -> u64 {
    let is_replicated = stream.config["num_replicas"].as_u64().is_some_and(|replicas| replicas > 1);
    if is_replicated { 1 + stream.state.consumer_count } else { 0 }
}

pub(super) fn finding(count: u64) -> Option<Finding> {
    let found = format!(
        "up to {count} replicated streams and consumers count towards each server's `max_ha_assets` (clients cannot see it)"
    );
    if count.saturating_mul(5) < ADVISED_MAX * 4 {
        return (count > 0).then(|| Finding::fine("nats", found));
    }
    let finding = Finding::warning("nats", found)
        .expected(format!("below 80 % of the {ADVISED_MAX} Raft groups that are advised for a server"))
        .remedy("remove unused consumers with `convoke prune`, lower `nats.group_ranges` for new groups, or move services to another namespace and cluster");
    Some(finding.named("nats.max_ha_assets"))
}

#[cfg(test)]
mod tests {
    use convoke_core::health::Severity;

    use super::*;

    #[test]
    fn raft_groups_are_a_warning_before_the_advised_number_is_reached() {
        let severities = [0, 799, 800].map(|count| finding(count).map(|finding| finding.severity));
        assert_eq!(severities, [None, Some(Severity::Fine), Some(Severity::Warning)]);
    }
}
