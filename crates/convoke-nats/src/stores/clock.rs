use std::time::Duration;

use convoke_core::backend::store::StoreError;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};

use super::bucket::RecordBucket;

/// How old a reading may be. A server whose clock is set right meanwhile is noticed after that.
const READING_AGE_MAX: Duration = Duration::from_secs(1);

/// The server's clock, read over the connection.
#[derive(Debug, Default)]
pub(super) struct ServerClock {
    /// Locked while it is read: many who ask at once share one answer.
    reading: Mutex<Option<ClockReading>>,
}

#[derive(Debug, Clone, Copy)]
struct ClockReading {
    nanos: i64,
    /// The time at which the answer came. The server's time was read before that, so what we add is too little, never
    /// too much.
    at: Instant,
}

impl ServerClock {
    /// The server's time in nanoseconds, or a little earlier.
    pub(super) async fn now(&self, bucket: &RecordBucket, deadline: Instant) -> Result<i64, StoreError> {
        let mut reading = timeout_at(deadline, self.reading.lock())
            .await
            .map_err(|_| StoreError::unavailable("timed out reading the server's time"))?;
        let known = match *reading {
            Some(known) if known.at.elapsed() <= READING_AGE_MAX => known,
            _ => {
                let nanos = bucket.time(deadline).await?;
                *reading.insert(ClockReading { nanos, at: Instant::now() })
            }
        };
        let since = i64::try_from(known.at.elapsed().as_nanos()).unwrap_or(0);
        Ok(known.nanos.saturating_add(since))
    }
}
