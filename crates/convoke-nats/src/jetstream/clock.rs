//! The broker's clock, which decides when a delayed command is due.

use std::time::{Duration, Instant, SystemTime};

use convoke_core::{backend::sync::Mutex, health::Finding};
use serde::Deserialize;
use serde_json::Value;

use super::declare::parse_time;
use crate::{
    base::subjects::{NodeSubjects, StreamSource},
    connection::request::RequestInbox,
};

/// Clocks that differ by less than this count as the same.
const AGREES_WITHIN: Duration = Duration::from_millis(100);
/// A larger difference is reported.
const SKEW_MAX: Duration = Duration::from_secs(5);

/// The latest reading of the broker's clock. It advances with the monotonic clock, so setting this machine's clock does not
/// affect it.
#[derive(Debug, Default)]
pub(crate) struct BrokerClock(Mutex<Option<Reading>>);

/// The broker's time at some moment between a request and its response.
#[derive(Debug, Clone, Copy)]
struct Reading {
    time: SystemTime,
    asked: Instant,
    answered: Instant,
    /// This machine's time at the request.
    own: SystemTime,
}

impl BrokerClock {
    /// Asks the leader of the stream of delayed commands. If it does not respond, the previous reading stays.
    pub(crate) async fn read(&self, requests: &RequestInbox, names: &NodeSubjects) {
        #[derive(Deserialize)]
        struct Info {
            ts: String,
        }
        let (verb, asked) = (format!("STREAM.INFO.{}", names.stream(StreamSource::Due)), Instant::now());
        let own = SystemTime::now();
        let info = requests.api::<Info>(&verb, &Value::Null).await;
        if let Some(time) = info.ok().and_then(|info| parse_time(&info.ts)) {
            *self.0.lock() = Some(Reading { time, asked, answered: Instant::now(), own });
        }
    }

    /// The broker's time or a little later, or `None` if this machine's clock is not known to differ.
    pub(crate) fn now(&self) -> Option<SystemTime> {
        self.unless_within(AGREES_WITHIN)
    }

    /// Reports a clock that is far from the broker's.
    pub(crate) fn finding(&self) -> Option<Finding> {
        let (skew, side) = match self.unless_within(SKEW_MAX)?.duration_since(SystemTime::now()) {
            Ok(skew) => (skew, "behind"),
            Err(ahead) => (ahead.duration(), "ahead of"),
        };
        let found = format!("this machine's clock is {:.0} s {side} the NATS server's", skew.as_secs_f64());
        Some(
            Finding::warning("clock", found).remedy(
                "synchronize the clocks, for example with NTP; beyond 30 s, requests between nodes fail",
            ),
        )
    }

    fn unless_within(&self, margin: Duration) -> Option<SystemTime> {
        let Reading { time, asked, answered, own: own_before } = (*self.0.lock())?;
        let (earliest, own, latest) = (time + answered.elapsed(), SystemTime::now(), time + asked.elapsed());
        // The monotonic clock stands still while the machine is suspended, and the reading is then too early.
        let has_jumped = own > own_before + asked.elapsed() + AGREES_WITHIN;
        (own + margin < earliest || own > latest + margin && !has_jumped).then_some(latest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_from_before_a_suspension_does_not_turn_the_time_back() {
        let (now, asked) = (SystemTime::now(), Instant::now());
        let earlier = now - Duration::from_hours(1);
        let clock =
            |own| BrokerClock(Mutex::new(Some(Reading { time: earlier, asked, answered: asked, own })));
        assert_eq!(clock(earlier).now(), None, "the clocks agreed an hour ago");
        let own = SystemTime::now();
        assert!(clock(own).now().is_some_and(|time| time < now), "this machine is an hour ahead");
    }
}
