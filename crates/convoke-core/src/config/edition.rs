//! Editions, which change defaults and checks for the programs that ask for them.
use std::time::Duration;

use super::Config;

/// With the default backoff, these attempts take about seven minutes.
pub(crate) const ATTEMPTS_2027: u32 = 25;

/// Leaves time to hand back the rest and exit within the 30 s that Kubernetes allows by default.
const LEAVE_TIMEOUT_2027: Duration = Duration::from_secs(25);

/// The set of defaults and checks that a program has chosen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Edition {
    /// For a program that names no edition.
    #[default]
    Original,
    Of2027,
}

impl Edition {
    pub(crate) fn of_year(year: u16) -> Option<Self> {
        (year == 2027).then_some(Self::Of2027)
    }

    /// Returns `true` for edition 2027 and later ones.
    pub(crate) fn is_2027(self) -> bool {
        self >= Self::Of2027
    }

    /// Gives the edition's defaults to the settings that still have their original default, and that no source has set.
    pub(crate) fn apply_to(self, config: &mut Config) {
        if config.edition == self {
            return;
        }
        config.edition = self;
        let original = Config::default();
        if self.is_2027() && config.attempts_max == original.attempts_max && !config.is_set("attempts_max") {
            config.attempts_max = ATTEMPTS_2027;
        }
        if self.is_2027() && config.leave_timeout == original.leave_timeout && !config.is_set("leave_timeout")
        {
            config.leave_timeout = LEAVE_TIMEOUT_2027;
        }
    }
}
