use std::time::Duration;

use serde::Deserialize;
use tokio::sync::Semaphore;

use crate::base::{error::Error, subjects};

/// The configuration of the NATS stores. If nodes disagree about a bucket's size, the largest applies.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct StoresConfig {
    /// The namespace of the buckets: `<NAMESPACE>_CLAIMS` and `<NAMESPACE>_INBOX`. Default: `convoke`.
    pub namespace: String,
    /// The time limit for one operation, including its retries. Default: 3 s.
    #[serde(with = "convoke_core::backend::duration")]
    pub timeout: Duration,
    /// The maximum number of writes that the server has not confirmed yet. At least 1. Default: 256.
    pub window: usize,
    /// The maximum size of the claims bucket. From 70 % on, the oldest completed claims of groups are dropped. From
    /// 95 % on, commands with new keys fail until records expire. Default: 1 GiB.
    pub claims_bytes_max: u64,
    /// The maximum size of the bucket for checkpoints, workflow steps and schedules. If it is full, none of
    /// them can be stored. Default: 256 MiB.
    #[serde(alias = "marks_bytes_max")]
    pub inbox_bytes_max: u64,
    /// The maximum size of the bucket for awaited events, which are kept for 30 days. If it is full, new
    /// events are not stored and wake no workflow. Default: 1 GiB.
    pub awaited_bytes_max: u64,
}

impl Default for StoresConfig {
    fn default() -> Self {
        Self {
            namespace: "convoke".to_owned(),
            timeout: Duration::from_secs(3),
            window: 256,
            claims_bytes_max: 1024 * 1024 * 1024,
            inbox_bytes_max: 256 * 1024 * 1024,
            awaited_bytes_max: 1024 * 1024 * 1024,
        }
    }
}

impl StoresConfig {
    /// Creates the default configuration for a namespace.
    pub fn new(namespace: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), ..Self::default() }
    }
    /// Sets [`timeout`](Self::timeout).
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
    /// Sets [`window`](Self::window).
    #[must_use]
    pub fn window(mut self, window: usize) -> Self {
        self.window = window;
        self
    }
    /// Sets [`claims_bytes_max`](Self::claims_bytes_max).
    #[must_use]
    pub fn claims_bytes_max(mut self, bytes: u64) -> Self {
        self.claims_bytes_max = bytes;
        self
    }
    /// Sets [`inbox_bytes_max`](Self::inbox_bytes_max).
    #[must_use]
    pub fn inbox_bytes_max(mut self, bytes: u64) -> Self {
        self.inbox_bytes_max = bytes;
        self
    }
    /// Sets [`awaited_bytes_max`](Self::awaited_bytes_max).
    #[must_use]
    pub fn awaited_bytes_max(mut self, bytes: u64) -> Self {
        self.awaited_bytes_max = bytes;
        self
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        let bytes = |bytes: u64| i64::try_from(bytes).is_ok_and(|bytes| bytes > 0);
        let rules = [
            ("namespace", subjects::is_word(&self.namespace), "1 to 64 letters, digits, `-` and `_`"),
            ("timeout", !self.timeout.is_zero(), "greater than zero"),
            ("window", (1..=Semaphore::MAX_PERMITS).contains(&self.window), "at least 1"),
            ("claims_bytes_max", bytes(self.claims_bytes_max), "at least 1"),
            ("inbox_bytes_max", bytes(self.inbox_bytes_max), "at least 1"),
            ("awaited_bytes_max", bytes(self.awaited_bytes_max), "at least 1"),
        ];
        match rules.iter().find(|(_, holds, _)| !holds) {
            None => Ok(()),
            Some((name, _, rule)) => Err(Error::config(format!(
                "`{name}` of the stores cannot be used with NATS: it must be {rule}"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_work_is_named() {
        type Break = fn(&mut StoresConfig);
        let bad: [(&str, Break); 6] = [
            ("namespace", |c| c.namespace = "a.b".into()),
            ("timeout", |c| c.timeout = Duration::ZERO),
            ("window", |c| c.window = 0),
            ("claims_bytes_max", |c| c.claims_bytes_max = 0),
            ("inbox_bytes_max", |c| c.inbox_bytes_max = u64::MAX),
            ("awaited_bytes_max", |c| c.awaited_bytes_max = 0),
        ];
        // `Transport::stores` relies on it
        assert!(StoresConfig::default().check().is_ok());
        for (name, spoil) in bad {
            let mut config = StoresConfig::default();
            spoil(&mut config);
            let text = config.check().expect_err("it cannot work").to_string();
            assert!(text.contains(name), "{text}");
        }
    }
}
