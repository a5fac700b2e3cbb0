use std::time::Duration;

/// The limits of one handler that apply across all nodes of its service.
///
/// `#[handler(rate = "..", exclusive = "..")]` sets them. For a handler that is registered without the macro,
/// pass them to [`Registry::add_with_limits`](crate::wiring::Registry::add_with_limits).
///
/// ```
/// # use convoke_core::wiring::HandlerLimits;
/// # use std::time::Duration;
/// let limits = HandlerLimits::NONE.rate(10, Duration::from_secs(1)).exclusive("account");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HandlerLimits {
    pub(crate) rate: Option<(u32, Duration)>,
    pub(crate) rate_per_tenant: Option<(u32, Duration)>,
    pub(crate) exclusive: Option<&'static str>,
}

impl HandlerLimits {
    /// No limits.
    pub const NONE: Self = Self { rate: None, rate_per_tenant: None, exclusive: None };

    /// Starts at most `runs` runs per `period`, evenly spaced. Retries count, and waiting is not an attempt.
    #[doc(alias = "rate limit", alias = "throttle")]
    #[must_use]
    pub const fn rate(mut self, runs: u32, period: Duration) -> Self {
        self.rate = Some((runs, period));
        self
    }

    /// Gives each [tenant](crate::App::tenant) a [`rate`](Self::rate) of its own, so that one tenant's backlog does not delay
    /// another's jobs. If you also set `rate`, it limits all tenants together, and they take turns.
    #[doc(alias = "fairness", alias = "noisy neighbor")]
    #[must_use]
    pub const fn rate_per_tenant(mut self, runs: u32, period: Duration) -> Self {
        self.rate_per_tenant = Some((runs, period));
        self
    }

    /// Runs the handlers that share this name one at a time for each message key. Messages without a key, such
    /// as ticks, count as one key.
    #[doc(alias = "mutex", alias = "lock", alias = "no overlap")]
    #[must_use]
    pub const fn exclusive(mut self, name: &'static str) -> Self {
        self.exclusive = Some(name);
        self
    }
}
