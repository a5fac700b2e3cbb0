//! What Convoke's stores share to judge and report their room.
use std::time::Duration;

use jiff::SignedDuration;
use tokio::time::Instant;
use tracing::warn;

use super::ClaimKey;
use crate::base::sync::Mutex;

/// The rate of growth is taken over one to two such periods, and a warning is logged once in each.
const PERIOD: Duration = Duration::from_secs(300);

impl ClaimKey {
    /// Returns `true` for a handler's claim of an event, whose scope is `namespace:service:group:handler`. A command's scope
    /// and a limit's have fewer parts, or an empty third one before the tenant.
    #[doc(hidden)]
    pub fn is_of_group(&self) -> bool {
        let mut parts = self.scope.split(':').skip(2);
        parts.next().is_some_and(|group| !group.is_empty()) && parts.next().is_some()
    }
}

/// Follows how a store fills, and holds its warning.
#[derive(Debug, Default)]
pub struct RoomGauge(Mutex<GaugeState>);

#[derive(Debug, Default)]
struct GaugeState {
    /// Two earlier readings, the older one first.
    readings: Option<[(Instant, u64); 2]>,
    warning: Option<String>,
    logged: Option<Instant>,
}

impl RoomGauge {
    /// From this level on, groups' completed claims give way.
    pub const SHORT_PERCENT: u64 = 70;
    /// From this level on, a store warns.
    pub const WARN_PERCENT: u64 = 80;
    /// How long health shows that groups' claims were dropped.
    pub const DROP_SHOWN_FOR: Duration = Duration::from_secs(3600);

    /// Notes a reading. If the store is growing, returns a clause with the time until it reaches `limit`.
    pub fn forecast(&self, used: u64, limit: u64) -> String {
        let (now, mut state) = (Instant::now(), self.0.lock());
        let readings = state.readings.get_or_insert([(now, used); 2]);
        if now - readings[1].0 >= PERIOD {
            *readings = [readings[1], (now, used)];
        }
        let (since, before) = readings[0];
        let left = u128::from(limit.saturating_sub(used)) * (now - since).as_millis();
        let left = left.checked_div(used.saturating_sub(before).into()).filter(|millis| *millis > 0);
        let left = left.and_then(|millis| u64::try_from(millis).ok()).map(Duration::from_millis);
        left.map(|left| format!(", and at the current rate no room is left in {}", in_words(left)))
            .unwrap_or_default()
    }

    /// Describes the shorter time for which groups' claims are kept.
    pub fn shorter_window(window: Duration) -> String {
        format!(
            "to save room, groups remember the ID of a handled event for only {}, so a later duplicate runs again",
            in_words(window)
        )
    }

    /// Replaces the warning with these problems and their remedy, and logs it.
    pub fn report(&self, problems: [Option<String>; 2], remedy: &str) {
        let problems: Vec<_> = problems.into_iter().flatten().collect();
        let mut state = self.0.lock();
        state.warning = (!problems.is_empty()).then(|| format!("{}; {remedy}", problems.join("; ")));
        if state.warning.is_some() && state.logged.is_none_or(|at| at.elapsed() >= PERIOD) {
            state.logged = Some(Instant::now());
            warn!(problem = state.warning, "the idempotency store is short of room");
        }
    }

    /// Returns the latest warning.
    pub fn warning(&self) -> Option<String> {
        self.0.lock().warning.clone()
    }
}

fn in_words(time: Duration) -> String {
    format!("{:#}", SignedDuration::from_secs(time.as_secs().max(1).try_into().unwrap_or(i64::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_scope_of_a_command_or_a_limit_is_taken_for_a_groups() {
        let is_of_group = |scope: &str| ClaimKey { scope: scope.into(), key: "k".into() }.is_of_group();
        assert!(is_of_group("ns:mail:billing:book") && is_of_group("ns:mail:billing:Books::book"));
        for scope in
            ["ns:put.v1", "ns:put.v1::acme", "ns:put.v1::acme:dead-job", "ns:put.v1:dead-job", "ns:rate:shop"]
        {
            assert!(!is_of_group(scope), "{scope}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_that_is_left_follows_the_recent_growth() {
        let gauge = RoomGauge::default();
        assert_eq!(gauge.forecast(700, 1000), "");
        tokio::time::advance(PERIOD).await;
        assert!(gauge.forecast(800, 1000).ends_with("left in 10m"));
        tokio::time::advance(PERIOD).await;
        assert_eq!(gauge.forecast(800, 1000), "", "it has stopped growing");
    }
}
