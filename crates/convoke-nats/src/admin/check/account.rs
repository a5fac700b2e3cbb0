//! What JetStream allows the account.

use std::{collections::BTreeMap, time::Duration};

use convoke_core::health::Finding;
use serde::Deserialize;

use crate::{
    base::{config::Config, size::ByteSize},
    jetstream::declare::{self, StreamInfo},
};

/// The API level of NATS 2.12, which added the schedules that delayed commands need.
const API_LEVEL_MIN: u64 = 2;
/// The API level of NATS 2.15, which limits consumers by default.
const API_LEVEL_LIMITING_CONSUMERS: u64 = 5;
/// The default of the server's `default_max_consumers`. Clients cannot see that setting.
const DEFAULT_CONSUMERS_MAX: u64 = 1000;

/// JetStream's description of an account. A limit of -1 means no limit.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AccountInfo {
    #[serde(flatten)]
    all: AccountTier,
    /// The limits for each number of replicas, such as `R1` and `R3`, if the operator set them that way.
    tiers: BTreeMap<String, AccountTier>,
    api: ApiUsage,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ApiUsage {
    level: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct AccountTier {
    pub(super) storage: u64,
    pub(super) reserved_storage: u64,
    pub(super) streams: u64,
    pub(super) limits: AccountLimits,
}

#[derive(Debug, Deserialize)]
#[serde(default)]
pub(super) struct AccountLimits {
    pub(super) max_storage: i64,
    pub(super) max_streams: i64,
    pub(super) storage_max_stream_bytes: i64,
    max_consumers: i64,
    max_bytes_required: bool,
}

impl Default for AccountLimits {
    fn default() -> Self {
        Self {
            max_storage: -1,
            max_streams: -1,
            storage_max_stream_bytes: -1,
            max_consumers: -1,
            max_bytes_required: false,
        }
    }
}

impl AccountInfo {
    /// The limits for this configuration's streams, and how many times each byte counts against them.
    pub(super) fn tier(&self, config: &Config) -> Option<(&AccountTier, u64)> {
        if self.tiers.is_empty() {
            return Some((&self.all, u64::try_from(config.copies()).ok()?));
        }
        Some((self.tiers.get(&format!("R{}", config.copies()))?, 1))
    }

    /// Returns `true` if the account rejects streams without a size limit.
    pub(crate) fn requires_sizes(&self, config: &Config) -> bool {
        self.tier(config).is_some_and(|(tier, _)| tier.limits.max_bytes_required)
    }
}

pub(super) fn positive(limit: i64) -> Option<u64> {
    u64::try_from(limit).ok().filter(|limit| *limit > 0)
}

pub(crate) fn examine(account: &AccountInfo, config: &Config) -> [Finding; 2] {
    let copies = config.copies();
    let usage = match account.tier(config) {
        Some((tier, _)) => usage(tier),
        None => Finding::error("account", format!("it does not allow streams with {copies} replicas"))
            .expected(format!("the tier R{copies}"))
            .remedy("have the operator add it to the account, or choose another profile"),
    };
    [level(account.api.level), usage]
}

fn level(level: u64) -> Finding {
    if level >= API_LEVEL_MIN {
        return Finding::fine("nats", format!("JetStream is on, API level {level}"));
    }
    Finding::error("nats", format!("JetStream has API level {level}"))
        .expected(format!("{API_LEVEL_MIN} or higher"))
        .remedy("update every NATS server to 2.12.3 or later: delayed commands need it")
}

fn usage(tier: &AccountTier) -> Finding {
    let (used, reserved) = (ByteSize(tier.storage), ByteSize(tier.reserved_storage));
    match positive(tier.limits.max_storage) {
        Some(limit) if tier.storage / 9 >= limit / 10 => {
            Finding::warning("account", format!("{used} of {} of storage are used", ByteSize(limit)))
                .expected("below 90 %")
                .remedy("raise the account's limit; once it is reached, writes fail")
        }
        _ => {
            Finding::fine("account", format!("{} streams, {used} stored, {reserved} reserved", tier.streams))
        }
    }
}

/// Warns about the limits on a stream's consumers.
pub(crate) fn of_consumers(account: &AccountInfo, stream: &StreamInfo, config: &Config) -> Vec<Finding> {
    let about = format!("stream {}", declare::name(&stream.config));
    let expiry = stream.config["consumer_limits"]["inactive_threshold"].as_u64().map(Duration::from_nanos);
    let expiry = expiry.filter(|expiry| !expiry.is_zero()).map(|expiry| {
        Finding::warning(&about, format!("it removes consumers that are unused for {expiry:?}"))
            .expected("no `consumer_limits.inactive_threshold`")
            .remedy("remove the limit; a group that is down for longer reads the stream from the beginning")
            .named("nats.inactive_threshold")
    });
    consumer_count(&about, account, stream, config).into_iter().chain(expiry).collect()
}

fn consumer_count(
    about: &str,
    account: &AccountInfo,
    stream: &StreamInfo,
    config: &Config,
) -> Option<Finding> {
    let of_account = positive(account.tier(config)?.0.limits.max_consumers);
    let of_stream = stream.config["max_consumers"].as_i64().and_then(positive);
    let (limit, setting) = match of_account.into_iter().chain(of_stream).min() {
        Some(limit) if Some(limit) == of_account => (limit, "the account's `max_consumers`"),
        Some(limit) => (limit, "the stream's `max_consumers`"),
        None if account.api.level >= API_LEVEL_LIMITING_CONSUMERS => {
            (DEFAULT_CONSUMERS_MAX, "the server's `default_max_consumers` (clients cannot see it)")
        }
        None => return None,
    };
    let count = stream.state.consumer_count;
    (count.saturating_mul(5) >= limit.saturating_mul(4)).then(|| {
        Finding::warning(about, format!("{count} of {limit} consumers exist"))
            .expected("below 80 %")
            .remedy(format!(
                "raise {setting}, remove unused consumers with `convoke prune`, or lower `nats.group_ranges` for new \
                 groups; at the limit, nodes fail at startup, and a node that reconnects gets no events until there is room"
            ))
            .named("nats.max_consumers")
    })
}

#[cfg(test)]
mod tests {
    use convoke_core::{Profile, health::Severity};
    use serde_json::{Value, json};

    use super::*;

    fn account(account: Value) -> AccountInfo {
        serde_json::from_value(account).expect("an account")
    }

    #[test]
    fn storage_that_is_nearly_used_up_is_warned_of() {
        let full = account(json!({"storage": 910, "limits": {"max_storage": 1000}}));
        let [_, usage] = examine(&full, &Config::default());
        assert_eq!(usage.severity, Severity::Warning, "{usage}");
    }

    #[test]
    fn a_missing_tier_is_an_error() {
        let tiered = account(json!({"tiers": {"R1": {}}}));
        assert!(!examine(&tiered, &Config::default())[1].is_error());
        let [_, tier] = examine(&tiered, &Config::default().profile(Profile::Ha));
        assert!(tier.is_error() && tier.expected == "the tier R3", "{tier}");
    }

    #[test]
    fn an_api_without_schedules_is_an_error() {
        assert!(level(1).is_error() && !level(2).is_error());
    }

    #[test]
    fn the_default_limit_of_consumers_applies_from_the_version_that_has_it() {
        let warnings = |level: u64, consumers: u64| {
            let state = json!({"last_seq": 0, "messages": 0, "bytes": 0, "consumer_count": consumers});
            let stream = json!({"created": "", "config": {"max_consumers": -1}, "state": state});
            let stream = serde_json::from_value(stream).expect("a stream");
            of_consumers(&account(json!({"api": {"level": level}})), &stream, &Config::default()).len()
        };
        assert_eq!([warnings(5, 799), warnings(5, 800), warnings(4, 800)], [0, 1, 0]);
    }
}
