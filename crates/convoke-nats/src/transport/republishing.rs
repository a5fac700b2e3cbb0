//! Finds events that are already stored, before they are published again after the duplicate window.

use std::{
    collections::{BTreeSet, HashSet},
    time::{Duration, SystemTime},
};

use async_nats::Subscriber;
use convoke_core::backend::transport::{Outgoing, TransportError, TransportErrorKind};
use futures_util::StreamExt;
use serde_json::{Value, json};
use tokio::time::timeout;
use uuid::Uuid;

use super::Transport;
use crate::{
    base::subjects::StreamSource,
    connection::fire::post_asking,
    consumer::ConsumerInfo,
    jetstream::consumer_limits::batch_max,
    jetstream::{
        api::{self, ApiError},
        event_index::EventIndex,
    },
    wire,
};

/// How far the clocks of a node and the server may differ.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(30);
/// The most headers that one request asks for.
const BATCH_MAX: u64 = 1024;
/// The longest time that the server may be silent during a scan.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The server removes the consumer of a scan that was cut off after this time.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
const NO_CONSUMER: &str = "failed to find out whether events were published, because the stream has reached its limit of \
                           consumers; they may be handled twice";

impl Transport {
    /// Reads the headers of the events that were stored on the same subjects within `age`.
    pub(super) async fn find_stored(
        &self,
        events: &[Outgoing],
        age: Duration,
    ) -> Result<Vec<Uuid>, TransportError> {
        // The other half of the window is left for the publishing that follows.
        if age < self.config.events.duplicate_window / 2 || events.is_empty() {
            return Ok(Vec::new());
        }
        let (names, requests) = (self.names()?, &*self.server.requests);
        let index = EventIndex { requests, names };
        let state = index.info().await.map_err(ApiError::into_unavailable)?;
        let now = self.server.clock.now().unwrap_or_else(SystemTime::now);
        let since = now.checked_sub(age + CLOCK_SKEW_MAX).unwrap_or(SystemTime::UNIX_EPOCH);
        let start = index
            .first_after(since, state.first_kept()..state.state.last_seq + 1)
            .await
            .map_err(ApiError::into_unavailable)?;
        if start > state.state.last_seq {
            return Ok(Vec::new());
        }
        let subjects: BTreeSet<_> = events
            .iter()
            .filter_map(|event| names.stored(StreamSource::Events, event.partition, event.name))
            .collect();
        let (stream, name) =
            (names.stream(StreamSource::Events), format!("scan-{}", Uuid::now_v7().simple()));
        let config = json!({
            "name": name, "filter_subjects": subjects, "deliver_policy": "by_start_sequence", "opt_start_seq": start,
            "ack_policy": "none", "headers_only": true, "mem_storage": true, "num_replicas": 1,
            "inactive_threshold": ABANDONED_AFTER.as_secs() * 1_000_000_000,
        });
        let body = json!({"stream_name": stream, "config": config, "action": "create"});
        let created = requests.api(&format!("CONSUMER.CREATE.{stream}.{name}"), &body).await;
        // The limit may last, and the outbox would wait for as long.
        if created.as_ref().is_err_and(|error| error.err_code() == api::CONSUMERS_MAX) {
            tracing::warn!(stream, "{NO_CONSUMER}");
            return Ok(Vec::new());
        }
        let info: ConsumerInfo = created.map_err(ApiError::into_unavailable)?;
        let wanted = events.iter().map(|event| event.envelope.id()).collect();
        let found = self.scan(&format!("{stream}.{name}"), &info, wanted).await;
        drop(requests.api::<Value>(&format!("CONSUMER.DELETE.{stream}.{name}"), &Value::Null).await); // else it expires
        found
    }

    /// Reads the pending messages of a consumer, and returns the `wanted` ids among them.
    async fn scan(
        &self,
        consumer: &str,
        info: &ConsumerInfo,
        mut wanted: HashSet<Uuid>,
    ) -> Result<Vec<Uuid>, TransportError> {
        let client = self.server.link.client();
        let (inbox, next) =
            (client.new_inbox(), self.server.link.api_subject(&format!("CONSUMER.MSG.NEXT.{consumer}")));
        let (count, batch) =
            (info.num_pending, batch_max(&info.config).map_or(BATCH_MAX, |max| BATCH_MAX.min(max as u64)));
        let mut messages: Subscriber = client
            .subscribe(inbox.clone())
            .await
            .map_err(|error| TransportError::new(TransportErrorKind::Unavailable, error))?;
        let (inbox, next, mut found) = (inbox.into(), next.into(), Vec::new());
        for read in 0..count {
            if wanted.is_empty() {
                break;
            }
            if read.is_multiple_of(batch) {
                let request = json!({"batch": batch.min(count - read), "no_wait": true});
                drop(post_asking(client, &next, &inbox, request.to_string().into())); // if it is lost, the wait below ends
            }
            let message = timeout(SILENCE_MAX, messages.next()).await.ok().flatten();
            // A status means that events expired meanwhile, or that the consumer is gone. Either way the scan is repeated.
            let mut message =
                message.filter(|message| message.status.is_none()).ok_or(TransportErrorKind::Unavailable)?;
            message.reply = None;
            found.extend(wire::read(&message).ok().and_then(|read| wanted.take(&read.envelope.id())));
        }
        Ok(found)
    }
}
