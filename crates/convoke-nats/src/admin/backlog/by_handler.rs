//! Splits a service's backlog by subscription and message type.
//!
//! Commands are in work queues, so every stored one is unhandled. For events, a consumer reports only totals, and the
//! stream is asked how many of each type lie behind the consumer's position.

use std::{collections::BTreeMap, time::SystemTime};

use async_nats::StatusCode;
use convoke_core::{
    backend::transport::{Subscription, TransportError, TransportErrorKind},
    report::{Backlog, Backlogs},
};
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use crate::{
    base::subjects::{NodeSubjects, StreamSource},
    consumer::ConsumerInfo,
    jetstream::{api::ApiError, declare::parse_time, event_index::EventIndex, stream_reader::StreamReader},
    jobs::{JobQueue, StoredJobs},
    server::ServerAccess,
};

/// The consumers or queues that are looked up concurrently.
const LOOKUPS_MAX: usize = 8;

/// Reads the backlogs of one service.
pub(crate) struct BacklogReader<'a> {
    server: &'a ServerAccess,
    names: &'a NodeSubjects,
    /// If set, the per-node subscriptions of other nodes are left out.
    node: Option<&'a str>,
    /// True if only the commands that this process handles are wanted.
    is_node: bool,
    deadline: Instant,
}

/// A durable consumer of events that has unacknowledged messages.
struct BusyConsumer {
    subscription: Subscription,
    node: String,
    info: ConsumerInfo,
}

impl<'a> BacklogReader<'a> {
    /// Creates the reader of a running node.
    pub(crate) fn of_node(
        server: &'a ServerAccess,
        names: &'a NodeSubjects,
        node: Option<&'a str>,
        deadline: Instant,
    ) -> Self {
        Self { server, names, node, is_node: true, deadline }
    }

    /// Creates the reader of a tool. It does not know the service's commands, so it reads those of all services.
    pub(crate) fn of_tool(server: &'a ServerAccess, names: &'a NodeSubjects, deadline: Instant) -> Self {
        Self { server, names, node: None, is_node: false, deadline }
    }

    pub(crate) async fn read(&self) -> Result<Backlogs, TransportError> {
        let all = async {
            let mut backlogs = Backlogs::default();
            self.add_events(&mut backlogs).await?;
            self.add_jobs(StreamSource::Jobs, &mut backlogs).await?;
            self.add_jobs(StreamSource::Due, &mut backlogs).await?;
            Ok(backlogs)
        };
        timeout_at(self.deadline, all).await.map_err(|_| TransportErrorKind::TimedOut)?
    }

    async fn add_jobs(&self, source: StreamSource, backlogs: &mut Backlogs) -> Result<(), TransportError> {
        let commands = if self.is_node { self.server.jobs.pattern() } else { ">".to_owned() };
        let stored = StoredJobs::of(&self.server.requests, self.names, source, &commands).await;
        let stored = stored.map_err(ApiError::into_unavailable)?;
        let is_wanted =
            |queue: &JobQueue| !self.is_node || self.server.jobs.command_of(&queue.consumer()).is_some();
        let wanted = stored.queues.into_iter().filter(|(queue, _)| is_wanted(queue));
        let lookups: Vec<_> = wanted.map(|(queue, count)| self.of_queue(queue, count)).collect();
        let mut lookups = stream::iter(lookups).buffer_unordered(LOOKUPS_MAX);
        while let Some((command, backlog)) = lookups.try_next().await? {
            backlogs.add(&Subscription::Jobs, "", &command, backlog);
        }
        Ok(())
    }

    async fn of_queue(&self, queue: JobQueue, count: u64) -> Result<(String, Backlog), TransportError> {
        let stream = StreamReader::new(&self.server.requests, self.names.stream(queue.source));
        let oldest = stream.next(&queue.filter(self.names), 1, self.deadline).await?;
        // The queue may have drained since it was counted.
        let backlog = oldest.map(|oldest| Backlog::since(count, oldest.time.into())).unwrap_or_default();
        Ok((queue.command, backlog))
    }

    async fn add_events(&self, backlogs: &mut Backlogs) -> Result<(), TransportError> {
        let stream = self.names.stream(StreamSource::Events);
        let is_wanted = |name: &str| self.wanted(name).is_some();
        let all = self.server.listings.consumers(&self.server.requests, &stream, is_wanted).await;
        let all: Vec<ConsumerInfo> = all.map_err(ApiError::into_unavailable)?;
        let busy: Vec<_> = all.into_iter().filter_map(|info| self.busy(info)).collect();
        let lookups: Vec<_> = busy.iter().map(|consumer| self.by_type(&consumer.info)).collect();
        let found: Vec<_> = stream::iter(lookups).buffered(LOOKUPS_MAX).try_collect().await?;
        for (BusyConsumer { subscription, node, .. }, by_type) in busy.iter().zip(found) {
            for (message, backlog) in by_type {
                backlogs.add(subscription, node, &message, backlog);
            }
        }
        Ok(())
    }

    fn busy(&self, info: ConsumerInfo) -> Option<BusyConsumer> {
        let (subscription, node) = self.wanted(&info.name)?;
        (info.waiting() > 0).then_some(BusyConsumer { subscription, node, info })
    }

    fn wanted(&self, consumer: &str) -> Option<(Subscription, String)> {
        subscription_of(consumer, &self.names.service).filter(|(subscription, node)| {
            *subscription != Subscription::Node || self.node.is_none_or(|wanted| wanted == node)
        })
    }

    /// Splits a consumer's backlog by event type.
    async fn by_type(&self, info: &ConsumerInfo) -> Result<Vec<(String, Backlog)>, TransportError> {
        let mut filters: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        let listed = info.config["filter_subjects"].as_array().into_iter().flatten();
        for filter in listed.chain([&info.config["filter_subject"]]).filter_map(|filter| filter.as_str()) {
            if let Some(message) = self.names.stored_name(filter) {
                filters.entry(message).or_default().push(filter);
            }
        }
        let (first, is_one_type) = (info.next_unacknowledged(), filters.len() == 1);
        let (mut found, mut delivered) = (Vec::new(), Vec::new());
        for (message, filters) in filters {
            if is_one_type {
                let oldest = self.oldest(&filters, first).await?;
                found.extend(oldest.map(|at| (message.to_owned(), Backlog::since(info.waiting(), at))));
                continue;
            }
            // The later position is counted last, so that an event which arrives in between is not taken for delivered.
            let all = if info.num_ack_pending > 0 { self.count_all(&filters, first).await? } else { None };
            let undelivered = self.count_all(&filters, first.max(info.delivered.stream_seq + 1)).await?;
            let later = undelivered.map_or(0, |(count, _)| count);
            delivered.extend(all.map(|(count, at)| (at, count.saturating_sub(later), message)));
            found.extend(undelivered.map(|(count, at)| (message.to_owned(), Backlog::since(count, at))));
        }
        // The server says how many of the delivered events are unacknowledged, but not which. They count toward the
        // types with the oldest events, so that one stuck handler does not make the others look slow.
        delivered.sort_unstable();
        let mut left = info.num_ack_pending;
        for (at, count, message) in delivered {
            let share = count.min(left);
            left -= share;
            found.extend((share > 0).then(|| (message.to_owned(), Backlog::since(share, at))));
        }
        Ok(found)
    }

    /// Returns the time of the first event from `sequence` on that matches one of the filters.
    async fn oldest(&self, filters: &[&str], sequence: u64) -> Result<Option<SystemTime>, TransportError> {
        let events = EventIndex { requests: &self.server.requests, names: self.names };
        let firsts = try_join_all(filters.iter().map(|filter| events.next_of(filter, sequence))).await;
        Ok(firsts.map_err(ApiError::into_unavailable)?.into_iter().flatten().map(|(_, stored)| stored).min())
    }

    /// Counts the events from `sequence` on that match one of the filters, and returns the time of the first.
    async fn count_all(
        &self,
        filters: &[&str],
        sequence: u64,
    ) -> Result<Option<(u64, SystemTime)>, TransportError> {
        let counts = try_join_all(filters.iter().map(|filter| self.count(filter, sequence))).await?;
        Ok(counts.into_iter().flatten().reduce(|(sum, first), (count, at)| (sum + count, first.min(at))))
    }

    /// Only a batched direct get reports how many events match a filter. The inbox drops its second reply, the end of the batch.
    async fn count(&self, filter: &str, sequence: u64) -> Result<Option<(u64, SystemTime)>, TransportError> {
        let stream = self.names.stream(StreamSource::Events);
        let query = json!({ "seq": sequence, "next_by_subj": filter, "batch": 1 }).to_string();
        let subject = self.server.link.api_subject(&format!("DIRECT.GET.{stream}"));
        let failed = |cause: String| {
            let text =
                format!("failed to count the events in {stream}: {cause}; check that it has `allow_direct`");
            TransportError::new(TransportErrorKind::Unavailable, text)
        };
        let reply = self.server.requests.request(subject, None, query.into(), None, self.deadline).await;
        let reply = reply.map_err(|error| failed(error.to_string()))?;
        if reply.status == Some(StatusCode::NOT_FOUND) {
            return Ok(None);
        }
        let header = |name: &str| Some(reply.headers.as_ref()?.get(name)?.as_str());
        let later = header("Nats-Num-Pending").and_then(|later| later.parse::<u64>().ok());
        let (later, stored) = later
            .zip(header("Nats-Time-Stamp").and_then(parse_time))
            .ok_or_else(|| failed("the reply has no count".to_owned()))?;
        Ok(Some((later.saturating_add(1), stored)))
    }
}

/// Returns the subscription and the node of one of a service's event consumers. Views acknowledge nothing, so they
/// have no backlog.
fn subscription_of(consumer: &str, service: &str) -> Option<(Subscription, String)> {
    let name = consumer.strip_prefix(service)?.strip_prefix("__")?.split('=').next()?;
    match name.split_once("__") {
        None => Some((Subscription::Node, name.to_owned())),
        Some(("group", group)) => Some((Subscription::Group(group.to_owned()), String::new())),
        Some(_) => None,
    }
}
