//! Markers that list the delayed copies of a job, because the server finds a copy only by its ID (ADR 6).
//!
//! A marker is stored before its copy, and is removed after the copy is cancelled or handled. One that an earlier release
//! leaves behind expires with the stream's age.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_nats::{HeaderMap, Message};
use bytes::Bytes;
use convoke_core::backend::transport::TransportError;
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    base::subjects::NodeSubjects,
    connection::incidents::IncidentKind,
    jetstream::stream_reader::{StreamReader, StreamUsage},
    server::ServerAccess,
    wire,
};

/// The header that has the hash of a copy's job.
const JOB: &str = "Convoke-Job";
/// The longest time that removing a marker may take.
const REMOVE_MAX: Duration = Duration::from_secs(2);

/// The markers of one job.
pub(crate) struct CopyMarkers {
    server: ServerAccess,
    stream: String,
    job: u128,
    /// The start of the subjects, before `.<ID>.<due time in Unix seconds>`.
    prefix: String,
}

impl CopyMarkers {
    pub(crate) fn new(server: &ServerAccess, names: &NodeSubjects, job: u128) -> Self {
        Self { server: server.clone(), stream: names.parked_stream(), job, prefix: names.job_copies(job) }
    }

    /// Returns `None` if the message has no marker.
    pub(crate) fn of(server: &ServerAccess, names: &NodeSubjects, copy: &Message) -> Option<Self> {
        let job = u128::from_str_radix(copy.headers.as_ref()?.get(JOB)?.as_str(), 16).ok()?;
        Some(Self::new(server, names, job))
    }

    /// Stores the marker of a copy, and notes that in its headers. Returns `true` if an earlier copy is due after `now`.
    pub(crate) async fn add(
        &self,
        id: Uuid,
        headers: &mut HeaderMap,
        (now, due): (SystemTime, SystemTime),
        by: Instant,
    ) -> Result<bool, TransportError> {
        let (usage, others) = self.others(id, by).await?;
        let has_earlier = others.iter().any(|(_, due)| *due > now);
        // The other half is for parked events.
        if usage.state.bytes > usage.bytes_max() / 2 {
            let full = format!(
                "failed to list a delayed job under its key, so `cancel` can miss it: {} is half full; raise \
                 `dead.stream_bytes_max`",
                self.stream
            );
            self.server.link.troubles().tell(IncidentKind::NoRoom, full);
            return Ok(has_earlier);
        }
        wire::insert(headers, JOB, &format!("{:032x}", self.job));
        let due = due.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() + 1;
        let (subject, message_id) = (format!("{}.{id}.{due}", self.prefix), format!("copy-{id}"));
        let own =
            self.server.publisher.publish(&subject, &message_id, HeaderMap::new(), Bytes::new(), by).await?;
        let unseen = usage.state.last_seq + 1;
        if has_earlier || own.sequence <= unseen {
            return Ok(has_earlier);
        }
        // Of concurrent copies, the one with the first marker is not a duplicate.
        let first = self.reader().next(&format!("{}.>", self.prefix), unseen, by).await?;
        Ok(first.is_some_and(|first| first.sequence < own.sequence))
    }

    /// Returns the stream's usage, and the ID and the rounded-up due time of each listed copy but `own`.
    pub(crate) async fn others(
        &self,
        own: Uuid,
        by: Instant,
    ) -> Result<(StreamUsage, Vec<(Uuid, SystemTime)>), TransportError> {
        let usage = self.reader().usage(Some(&format!("{}.>", self.prefix)), by).await?;
        let copy = |subject: &String| {
            let mut tokens = subject.rsplit('.');
            let due = UNIX_EPOCH.checked_add(Duration::from_secs(tokens.next()?.parse().ok()?))?;
            Some((tokens.next()?.parse::<Uuid>().ok().filter(|id| *id != own)?, due))
        };
        let others = usage.state.subjects.keys().filter_map(copy).collect();
        Ok((usage, others))
    }

    /// Removes the marker of a copy. If that fails, the marker expires later.
    pub(crate) async fn remove(&self, id: Uuid) {
        let subject = format!("{}.{id}.*", self.prefix);
        if let Err(error) = self.reader().purge(&subject, Instant::now() + REMOVE_MAX).await {
            tracing::debug!(%id, %error, "failed to remove the marker of a delayed job");
        }
    }

    fn reader(&self) -> StreamReader<'_> {
        StreamReader::new(&self.server.requests, self.stream.clone())
    }
}
