//! Commands that are stored until a node has handled them.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use async_nats::datetime;
use convoke_core::backend::transport::{
    Cancellation, DelayedCommand, Outgoing, Receipt, TransportError, TransportErrorKind,
};
use futures_util::future::try_join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::{Transport, encode, no_name};
use crate::{
    admin::delayed,
    base::subjects::StreamSource,
    connection::incidents::IncidentKind,
    jetstream::{
        api::{self, ApiError},
        stream_reader::StreamReader,
    },
    jobs::CopyMarkers,
    wire,
};

const SCHEDULE: &str = "Nats-Schedule";
const SCHEDULE_TARGET: &str = "Nats-Schedule-Target";
/// The allowance for a command's subject and headers when its size is estimated.
const OVERHEAD_BYTES: u64 = 4096;
/// The copies of a job that are cancelled concurrently.
const CANCELS_MAX: usize = 16;
/// A copy may be due this long before its marker says so, because that time is rounded up and clocks differ.
const DUE_MARGIN: Duration = Duration::from_secs(2);

/// Counts a delayed command's bytes until the server has replied.
struct UnconfirmedBytes<'a> {
    total: &'a AtomicU64,
    own: u64,
}

impl Drop for UnconfirmedBytes<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.own, Ordering::SeqCst);
    }
}

impl Transport {
    pub(super) async fn store_job(
        &self,
        message: Outgoing,
        due: Option<SystemTime>,
        job: Option<u128>,
        deadline: Instant,
    ) -> Result<Receipt, TransportError> {
        let (codec, payload) = encode(&message)?;
        let names = self.names()?;
        let at = |source| {
            names.stored(source, message.partition, message.name).ok_or_else(|| no_name(message.name))
        };
        let mut headers = wire::headers(&message.envelope, codec);
        let id = message.envelope.id();
        let now = self.server.clock.now().unwrap_or_else(SystemTime::now);
        let due = due.filter(|due| *due > now);
        let (subject, _unconfirmed) = match due {
            None => (at(StreamSource::Jobs)?, None),
            Some(due) => {
                wire::insert(&mut headers, SCHEDULE, &format!("@at {}", rfc3339(due)?));
                wire::insert(&mut headers, SCHEDULE_TARGET, &at(StreamSource::Due)?);
                // Retries may fill half of the stream, so that they leave room for other delayed commands.
                let parts = if message.envelope.is_retry() { 2 } else { 1 };
                (names.schedule(id), Some(self.room_for(payload.len(), parts, deadline).await?))
            }
        };
        let mut has_copy = false;
        if let Some((job, due)) = job.zip(due) {
            let markers = CopyMarkers::new(&self.server, names, job);
            let added = Box::pin(markers.add(id, &mut headers, (now, due), deadline)).await;
            has_copy = added.map_err(|error| self.unread(error))?;
        }
        let source = if due.is_some() { StreamSource::Due } else { StreamSource::Jobs };
        self.server.jobs.announce(&self.server.link, names, source, message.name);
        let receipt =
            self.server.publisher.publish(&subject, &id.to_string(), headers, payload, deadline).await?;
        Ok(Receipt { duplicate: receipt.duplicate || has_copy, ..receipt })
    }

    pub(super) async fn cancel_job(&self, id: Uuid, deadline: Instant) -> Result<bool, TransportError> {
        #[derive(Deserialize)]
        struct Purged {
            purged: u64,
        }
        let names = self.names()?;
        self.writable(deadline).await?;
        let verb = format!("STREAM.PURGE.{}", names.stream(StreamSource::Due));
        let body = json!({ "filter": names.schedule(id) });
        let asked = timeout_at(deadline, self.server.requests.api::<Purged>(&verb, &body)).await;
        match asked.map_err(|_| TransportErrorKind::TimedOut)? {
            Ok(Purged { purged }) => Ok(purged > 0),
            Err(error) => Err(self.unanswered(error)),
        }
    }

    pub(super) async fn find_job(
        &self,
        id: Uuid,
        by: Instant,
    ) -> Result<Option<DelayedCommand>, TransportError> {
        let names = self.names()?;
        let stream = StreamReader::new(&self.server.requests, names.stream(StreamSource::Due));
        let stored = stream.last(&names.schedule(id), by).await.map_err(|error| self.unread(error))?;
        Ok(stored.and_then(|stored| delayed::command(names, &stored)))
    }

    pub(super) async fn find_job_copies(
        &self,
        id: Uuid,
        by: Instant,
    ) -> Result<Vec<DelayedCommand>, TransportError> {
        let (names, mut copies) = (self.names()?, Vec::new());
        self.writable(by).await?;
        let stream = StreamReader::new(&self.server.requests, names.stream(StreamSource::Due));
        if let Some(own) = stream.last(&names.schedule(id), by).await.map_err(|error| self.unread(error))?
            && let Some(markers) = CopyMarkers::of(&self.server, names, &own.message)
        {
            copies.extend(delayed::command(names, &own));
            let (_, others) = markers.others(id, by).await.map_err(|error| self.unread(error))?;
            for some in others.chunks(CANCELS_MAX) {
                let found = try_join_all(some.iter().map(|(copy, _)| self.find_job(*copy, by))).await?;
                copies.extend(found.into_iter().flatten());
            }
        }
        Ok(copies)
    }

    pub(super) async fn cancel_job_copies(
        &self,
        id: Uuid,
        by: Instant,
    ) -> Result<Cancellation, TransportError> {
        let names = self.names()?;
        self.writable(by).await?;
        let stream = StreamReader::new(&self.server.requests, names.stream(StreamSource::Due));
        let stored = stream.last(&names.schedule(id), by).await.map_err(|error| self.unread(error))?;
        let Some(stored) = stored else { return Ok(Cancellation::Missed) };
        let (command, mut is_due) = (delayed::command(names, &stored), false);
        let markers = CopyMarkers::of(&self.server, names, &stored.message);
        if let Some((markers, command)) = markers.as_ref().zip(command.as_ref()) {
            let (_, others) = markers.others(id, by).await.map_err(|error| self.unread(error))?;
            for some in others.chunks(CANCELS_MAX) {
                let cancels = some.iter().map(|(copy, _)| self.cancel_copy(*copy, Some(markers), by));
                let removed = try_join_all(cancels).await?;
                let soon = self.server.clock.now().unwrap_or_else(SystemTime::now) + DUE_MARGIN;
                is_due |= some.iter().zip(removed).any(|((_, due), is_removed)| !is_removed && *due <= soon);
            }
            if is_due {
                // An earlier release leaves the marker of a copy that it has handled. An empty queue shows that.
                let queue = names.commands(StreamSource::Due, None, &command.name);
                is_due = stream.next(&queue, 1, by).await.map_err(|error| self.unread(error))?.is_some();
            }
        }
        // This copy goes last, so that the call can be repeated after an error.
        let is_in_time = self.cancel_copy(id, markers.as_ref(), by).await? && !is_due;
        Ok(if is_in_time { Cancellation::Removed(command.map(Box::new)) } else { Cancellation::Missed })
    }

    /// A copy that is not found keeps its marker, because it may be due or about to be stored.
    async fn cancel_copy(
        &self,
        id: Uuid,
        markers: Option<&CopyMarkers>,
        by: Instant,
    ) -> Result<bool, TransportError> {
        let is_removed = self.cancel_job(id, by).await?;
        if let Some(markers) = markers.filter(|_| is_removed) {
            markers.remove(id).await;
        }
        Ok(is_removed)
    }

    /// The server has no limit that would refuse a schedule, so we count first. Each limit is divided by `parts`.
    async fn room_for(
        &self,
        bytes: usize,
        parts: u64,
        deadline: Instant,
    ) -> Result<UnconfirmedBytes<'_>, TransportError> {
        #[derive(Deserialize)]
        struct StreamInfo {
            state: StreamState,
            config: Value,
        }
        #[derive(Deserialize)]
        struct StreamState {
            messages: u64,
            bytes: u64,
            #[serde(default)]
            num_subjects: u64,
        }
        // Counted before the stream is asked, so that each earlier command is in this sum or in the stream's state.
        let own = UnconfirmedBytes { total: &self.scheduling_bytes, own: bytes as u64 + OVERHEAD_BYTES };
        let unconfirmed = own.total.fetch_add(own.own, Ordering::SeqCst) + own.own;
        let (jobs, name) = (&self.config.jobs, self.names()?.stream(StreamSource::Due));
        let verb = format!("STREAM.INFO.{name}");
        let asked = timeout_at(deadline, self.server.requests.api::<StreamInfo>(&verb, &Value::Null)).await;
        let unavailable = |text: String| TransportError::new(TransportErrorKind::Unavailable, text);
        // nothing was sent that could be stored
        let asked = asked.map_err(|_| unavailable(format!("{name} did not respond in time")))?;
        let StreamInfo { state, config } = asked.map_err(|error| match self.unanswered(error) {
            error if error.kind() == TransportErrorKind::Refused => error,
            error => unavailable(error.to_string()),
        })?;
        // A stream with a size discards its oldest commands when it is full. The other half is for other nodes' commands.
        let may_discard = config["max_bytes"]
            .as_u64()
            .is_some_and(|size| size > 0 && state.bytes + unconfirmed > size / 2 / parts);
        // Each delayed command has its own subject. Due commands share a few, so their backlog takes little of `scheduled_max`.
        let due = state.messages.saturating_sub(state.num_subjects);
        if state.num_subjects >= jobs.scheduled_max / parts
            || due >= jobs.waiting_max / parts
            || state.bytes >= self.config.jobs_size() / parts
            || may_discard
        {
            let how = if parts > 1 { "too full for retries" } else { "full" };
            let full = format!(
                "{} commands are delayed or waiting for a node, with {} bytes: {name} is {how}. Raise `scheduled_max`, \
                 `waiting_max` or `stream_bytes_max` of `jobs`",
                state.messages, state.bytes
            );
            self.server.link.troubles().tell(IncidentKind::NoRoom, &*full);
            return Err(unavailable(full));
        }
        Ok(own)
    }

    fn unread(&self, error: TransportError) -> TransportError {
        self.unanswered(ApiError::Transport(error))
    }

    fn unanswered(&self, error: ApiError) -> TransportError {
        if error.err_code() == api::STREAM_NOT_FOUND {
            self.server.health.recheck();
            return TransportError::new(TransportErrorKind::Unavailable, "the stream of schedules is gone");
        }
        match error {
            ApiError::Transport(error) if error.kind() == TransportErrorKind::NoHandler => {
                TransportError::new(TransportErrorKind::Unavailable, "JetStream is not responding")
            }
            ApiError::Transport(error) => error,
            answer if answer.is_temporary() => {
                TransportError::new(TransportErrorKind::Unavailable, answer.to_string())
            }
            answer => TransportError::new(TransportErrorKind::Refused, answer.to_string()),
        }
    }
}

/// The server counts nanoseconds in 64 bits: what is later would be due at once.
fn rfc3339(due: SystemTime) -> Result<String, TransportError> {
    let since = due.duration_since(UNIX_EPOCH).unwrap_or_default();
    let nanos = i64::try_from(since.as_nanos()).map_err(|_| {
        TransportError::new(TransportErrorKind::Refused, "a command cannot be due after the year 2262")
    })?;
    let at = datetime::from_nanos(nanos.into())
        .map_err(|error| TransportError::new(TransportErrorKind::Refused, error))?;
    Ok(format!(
        "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{:09}Z",
        at.year(),
        u8::from(at.month()),
        at.day(),
        at.hour(),
        at.minute(),
        at.second(),
        at.nanosecond()
    ))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_time_is_written_to_the_nanosecond() {
        let time = UNIX_EPOCH + Duration::new(1_793_367_005, 70_000_001);
        let text = rfc3339(time).expect("a time");
        assert_eq!(text, "2026-10-30T13:30:05.070000001Z");
        let read = datetime::parse_rfc3339(&text).expect("it can be read");
        assert_eq!(read.unix_timestamp_nanos(), 1_793_367_005_070_000_001);
    }

    #[test]
    fn a_time_the_server_cannot_count_is_refused() {
        let late = UNIX_EPOCH + Duration::from_secs(300 * 366 * 24 * 60 * 60);
        assert_eq!(rfc3339(late).expect_err("too late").kind(), TransportErrorKind::Refused);
    }
}
