//! Reads the enqueued commands of one type from one stream.

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use super::{
    ATTACH_BACKOFF, AttachedConsumer, ConsumerCursor, EventConsumer, declaration,
    session::{self, SessionEnd},
};
use crate::{
    jetstream::{
        api::{self, ApiError},
        consumer_limits,
        declare::nanos,
    },
    jobs::{AttachFailure, JobQueue, JobWindow, SERVICE_METADATA},
};

/// How long the server keeps a consumer that no node reads. Its commands stay; only their delivery counts are lost.
const UNREAD_MAX: Duration = Duration::from_hours(24);

#[derive(Deserialize)]
struct KnownConsumer {
    config: Value,
}

impl EventConsumer {
    /// Runs until the node leaves. A failure to attach shows in health, and affects neither the node nor its other queues.
    pub(crate) async fn read_jobs(self, queue: JobQueue, window: JobWindow) {
        let mut cursor = ConsumerCursor { window: Some(window), ..ConsumerCursor::default() };
        let (mut backoff, mut failed_before) = (ATTACH_BACKOFF, false);
        while self.streams_ready().await {
            let attached = tokio::select! {
                biased;
                () = self.told_to_end() => return,
                attached = self.attach_jobs(&queue, &mut cursor) => attached,
            };
            // A single failure is no news: another node may have created the consumer at the same time.
            let repeats = std::mem::replace(&mut failed_before, attached.is_err());
            match attached {
                Ok(consumer) => {
                    backoff.reset();
                    self.server.jobs.attached(&queue);
                    if matches!(session::run(&self, consumer, &mut cursor).await, SessionEnd::Left) {
                        return;
                    }
                    tracing::debug!(consumer = self.name, "the consumer is attached again");
                }
                Err(failure) if repeats => self.server.jobs.attach_failed(&queue, &failure),
                Err(_) => {}
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_pause()) => {}
                () = self.told_to_end() => return,
            }
        }
    }

    async fn attach_jobs(
        &self,
        queue: &JobQueue,
        cursor: &mut ConsumerCursor,
    ) -> Result<AttachedConsumer, AttachFailure> {
        let _turn = self.server.jobs.attaching.acquire().await; // the semaphore is never closed
        let stream = self.names.stream(self.source);
        let state = self.stream_state(&stream, cursor).await;
        let epoch = state.map_err(|error| AttachFailure::Other(error.to_string()))?.epoch();
        let declared = self.declare_jobs(&stream, queue, cursor.epoch.is_none()).await?;
        cursor.epoch = Some(epoch);
        Ok(AttachedConsumer {
            name: self.name.clone(),
            inbox: self.server.link.client().new_inbox(),
            epoch,
            batch_max: consumer_limits::batch_max(&declared.config),
            ack_wait: declaration::ack_wait(&declared.config),
            ..AttachedConsumer::default()
        })
    }

    /// Creates the consumer if it is missing. Updates it only at the `first` attach, or nodes with different settings would
    /// undo each other's changes for ever.
    async fn declare_jobs(
        &self,
        stream: &str,
        queue: &JobQueue,
        first: bool,
    ) -> Result<KnownConsumer, AttachFailure> {
        let Self { name, spec, config, names, server, .. } = self;
        let wanted =
            declaration(&spec.subscription, name, &[queue.filter(names)], spec.in_flight_max, config);
        let (mut config, action) = match server.requests.find_consumer(stream, name).await {
            Ok(Some(KnownConsumer { config })) if config.is_object() => {
                let differences = self.differences(stream, &wanted, &config);
                let differences = differences.map_err(|error| AttachFailure::Other(error.to_string()))?;
                if !first {
                    return Ok(KnownConsumer { config });
                }
                let mut changed = config.clone();
                differences.raise(&wanted, &mut changed); // every release accepts any ack wait here
                let is_changed = self.set_bounds(&wanted, &config, &mut changed);
                if !is_changed && config["metadata"][SERVICE_METADATA] == names.service {
                    return Ok(KnownConsumer { config });
                }
                (changed, "update")
            }
            Err(error) => return Err(self.job_failure(stream, &error)),
            Ok(_) => {
                self.check_namespace().await.map_err(|error| AttachFailure::Other(error.to_string()))?;
                let mut config = wanted;
                config["deliver_policy"] = "all".into();
                config["inactive_threshold"] = nanos(UNREAD_MAX).into();
                (config, "create")
            }
        };
        config["metadata"][SERVICE_METADATA] = names.service.as_str().into();
        let written = server.requests.write_consumer(stream, name, config, action).await;
        written.map_err(|error| self.job_failure(stream, &error))
    }

    fn job_failure(&self, stream: &str, error: &ApiError) -> AttachFailure {
        match error.err_code() {
            api::FILTERS_OVERLAP => AttachFailure::Covered,
            api::CONSUMERS_MAX => AttachFailure::Other(format!(
                "the stream {stream} has reached its limit of consumers, and each type of command needs one; raise \
                 the server's `default_max_consumers` or the account's `max_consumers`"
            )),
            _ => AttachFailure::Other(self.failed(error).to_string()),
        }
    }
}
