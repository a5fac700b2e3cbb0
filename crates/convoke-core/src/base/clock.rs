use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

/// The wall clock. Where a test has paused Tokio's time, it goes on with that.
pub(crate) fn now() -> Timestamp {
    let (wall, tokio, real) = (Timestamp::now(), Instant::now().into_std(), std::time::Instant::now());
    let ahead = SignedDuration::try_from(tokio.saturating_duration_since(real)).unwrap_or_default();
    let behind = SignedDuration::try_from(real.saturating_duration_since(tokio)).unwrap_or_default();
    wall.saturating_add(ahead - behind).unwrap_or(wall)
}

/// The same, in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    now().as_millisecond().try_into().unwrap_or(0)
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn unix_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}

/// Writes a time to the second, such as `2026-12-27T09:14:02Z`. Such texts sort by time.
pub(crate) fn timestamp_text(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.unwrap_or_default().strftime("%FT%TZ").to_string()
}
