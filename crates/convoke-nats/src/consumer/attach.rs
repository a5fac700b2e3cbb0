//! Makes sure that the server has the consumer, under its fixed name.

use convoke_core::backend::transport::{Position, StreamNotice};
use serde_json::Value;

use super::{
    AttachedConsumer, CEILING, ConsumerCursor, ConsumerInfo, EventConsumer, IN_HAND, ReadPosition, Settling,
    TypePositions, declaration, info::READ_UNTIL, resume,
};
use crate::{
    base::{
        error::Error,
        subjects::{ADVISORY, ConsumerPartitions, StreamSource},
    },
    jetstream::{
        api::{self, ApiError},
        consumer_limits,
        declare::StreamInfo,
        diff::{Differences, Verdict},
        format, raise,
    },
};

impl EventConsumer {
    /// Attaches to the stream.
    pub(super) async fn attach(&self, cursor: &mut ConsumerCursor) -> Result<AttachedConsumer, Error> {
        match self.settling {
            Settling::Checkpoint(_) => resume::attach(self, cursor).await,
            Settling::Window(_) => self.attach_unkeyed(cursor).await, // a group's ranges attach in `read_range`
            Settling::Never => self.attach_view(cursor).await,
            Settling::Singly | Settling::Job => {
                let stream = self.names.stream(self.source);
                let state = self.stream_state(&stream, cursor).await?;
                let info = self.find_or_create(&stream, cursor).await?;
                Ok(AttachedConsumer { position: None, ..self.attached(&state, &info, 0, cursor) })
            }
        }
    }

    async fn attach_view(&self, cursor: &mut ConsumerCursor) -> Result<AttachedConsumer, Error> {
        let stream = &self.names.stream(self.source);
        let state = &self.stream_state(stream, cursor).await?;
        if let (None, Some(oldest)) = (cursor.epoch, state.begins_at()) {
            self.consume.begins_at(oldest);
        }
        let replaced = self.find_replacement(state, cursor.resume_point(), cursor).await?;
        let read_until = cursor.read_until.map(|read| if replaced.is_some() { 0 } else { read });
        let start = self.start_within(state, cursor.last_seen.map_or(1, |last| last + 1), read_until).await?;
        // it is of no use after a break: the server forgets what it sent into the dead link
        self.remove(stream, &self.name).await?;
        let mut config = self.config();
        config["deliver_policy"] = "by_start_sequence".into();
        config["opt_start_seq"] = start.into();
        let info = self.write(stream, &self.name, config, "create").await?;
        cursor.read_until = Some(read_until.unwrap_or(0).max(start - 1));
        Ok(self.attached(state, &info, start, cursor))
    }

    /// Ends an attach to a consumer whose next delivery is at or after `start`.
    pub(super) fn attached(
        &self,
        stream: &StreamInfo,
        info: &ConsumerInfo,
        start: u64,
        cursor: &mut ConsumerCursor,
    ) -> AttachedConsumer {
        (cursor.epoch, cursor.newest) = (Some(stream.epoch()), stream.newest());
        cursor.caught_up.aim(info.waiting(), stream.state.last_seq);
        let sequence = info.repeats_until(false);
        if sequence >= info.next_unacknowledged() {
            self.consume.notice(StreamNotice::Repeats(Position { epoch: stream.epoch(), sequence }));
        }
        let (kept, shared) =
            (stream.first_kept()..=stream.state.last_seq, self.partitions == ConsumerPartitions::Unkeyed);
        AttachedConsumer {
            name: info.name.clone(),
            inbox: self.server.link.client().new_inbox(),
            epoch: stream.epoch(),
            position: Some(ReadPosition::new(start, kept, info.num_pending, shared)),
            handled: TypePositions::of(info),
            starts: self.starts(),
            acknowledged: 0,
            batch_max: consumer_limits::batch_max(&info.config),
            ack_wait: declaration::ack_wait(&info.config),
        }
    }

    /// Records in the consumer's metadata that no event up to `sequence` is still to be delivered.
    pub(super) async fn note_read_until(&self, name: &str, sequence: u64) -> Result<(), Error> {
        let stream = self.names.stream(self.source);
        let mut config = self.progress(&stream, name).await?.config;
        config["metadata"][READ_UNTIL] = sequence.to_string().into();
        self.write(&stream, name, config, "update").await.map(drop)
    }

    pub(super) async fn find_or_create(
        &self,
        stream: &str,
        cursor: &ConsumerCursor,
    ) -> Result<ConsumerInfo, Error> {
        match self.server.requests.find_consumer(stream, &self.name).await {
            Ok(Some(info)) => self.compare(stream, info, cursor).await,
            Ok(None) => self.create(stream).await,
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// Looks at the stream, and forgets what is known of another one in its place.
    pub(super) async fn stream_state(
        &self,
        stream: &str,
        cursor: &mut ConsumerCursor,
    ) -> Result<StreamInfo, Error> {
        let asked =
            self.server.requests.api::<StreamInfo>(&format!("STREAM.INFO.{stream}"), &Value::Null).await;
        let state = asked.map_err(|error| self.failed(&error))?;
        self.check_format("stream", &state.config)?;
        self.server.limits.note(&self.names, &state.config);
        if cursor.epoch.is_some_and(|known| known != state.epoch()) {
            tracing::warn!(consumer = self.name, stream, "the stream was recreated or restored");
            (cursor.suspects_until, cursor.first_end) = (0, None);
            // sequences start again: an acknowledgement for the old stream must not count for the new one
            std::mem::take(&mut cursor.flight).forget();
        }
        Ok(state)
    }

    /// The generations of the consumers that exist, in order.
    pub(super) async fn generations(&self, stream: &str, prefix: &str) -> Result<Vec<u64>, Error> {
        let names = self.consumer_names(stream).await?;
        let mut generations: Vec<u64> =
            names.iter().filter_map(|name| name.strip_prefix(prefix)?.parse().ok()).collect();
        generations.sort_unstable();
        Ok(generations)
    }

    pub(crate) async fn consumer_names(&self, stream: &str) -> Result<Vec<String>, Error> {
        self.server.requests.consumer_names(stream).await.map_err(|error| self.failed(&error))
    }

    pub(super) async fn progress(&self, stream: &str, name: &str) -> Result<ConsumerInfo, Error> {
        let found = self.server.requests.find_consumer::<ConsumerInfo>(stream, name).await;
        let removed = || Error::unavailable(format!("the consumer {name} was removed meanwhile"));
        let info = found.map_err(|error| self.failed(&error))?.ok_or_else(removed)?;
        self.check_format("consumer", &info.config)?;
        Ok(info)
    }

    /// Stops the node if the format of a stream or consumer is not for this release.
    pub(super) fn check_format(&self, kind: &str, config: &Value) -> Result<(), Error> {
        format::check(kind, config).map_err(|error| self.server.stop_at_format(error))
    }

    /// Call it before you create a consumer that has no predecessor, because a newer release may have renamed that.
    pub(super) async fn check_namespace(&self) -> Result<(), Error> {
        let checked = format::check_namespace(&self.server.requests, &self.names.namespace).await;
        checked.map_err(|error| self.server.stop_at_format(error))
    }

    /// Removes a consumer; one that is gone already is no error.
    pub(super) async fn remove(&self, stream: &str, name: &str) -> Result<(), Error> {
        self.server.requests.delete_consumer(stream, name).await.map_err(|error| self.failed(&error))
    }

    /// Starts at the beginning, or at a group's start. A work queue holds only what is to be done, and claims drop repeats.
    async fn create(&self, stream: &str) -> Result<ConsumerInfo, Error> {
        self.check_namespace().await?;
        let mut config = self.config();
        config["deliver_policy"] = "all".into();
        if let first @ 2.. = self.first_wanted(&self.wanted()).await? {
            config["deliver_policy"] = "by_start_sequence".into();
            config["opt_start_seq"] = first.into();
        }
        self.write(stream, &self.name, config, "create").await
    }

    pub(super) async fn compare(
        &self,
        stream: &str,
        info: ConsumerInfo,
        cursor: &ConsumerCursor,
    ) -> Result<ConsumerInfo, Error> {
        let (wanted, name) = (self.config(), &self.name);
        let differences = self.differences(stream, &wanted, &info.config)?;
        // only at the first attach: nodes of two versions would else undo each other's change for ever
        if cursor.epoch.is_some() {
            return Ok(info);
        }
        let mut changed = info.config.clone();
        if let Some(fields) = differences.listed(Verdict::Raise) {
            match raise::older_node(&self.server.link, &self.names.namespace).await? {
                Some(node) => tracing::warn!(
                    consumer = name,
                    fields,
                    node,
                    "the consumer keeps its ack wait, because a node of an older release would reject another one"
                ),
                None => differences.raise(&wanted, &mut changed),
            }
        }
        if !self.set_bounds(&wanted, &info.config, &mut changed) {
            return Ok(info);
        }
        // The wait for older nodes took a while, and others write their positions into the metadata.
        changed["metadata"] = self.progress(stream, name).await?.config["metadata"].take();
        self.write(stream, name, changed, "update").await
    }

    /// Compares a consumer with its declaration. Fails if the node cannot read it.
    pub(super) fn differences(
        &self,
        stream: &str,
        wanted: &Value,
        actual: &Value,
    ) -> Result<Differences, Error> {
        self.check_format("consumer", actual)?;
        let (name, differences) = (&self.name, Differences::of_consumer(wanted, actual));
        if let Some(fatal) = differences.listed(Verdict::Fatal) {
            return Err(Error::refused(format!(
                "the consumer {name} of the stream {stream} differs from what this node declares: {fatal}. Correct the \
                 configuration, or remove it with `nats consumer rm {stream} {name}`, which loses its position"
            )));
        }
        if let Some(differences) = differences.listed(Verdict::Tolerated) {
            tracing::info!(
                consumer = name,
                differences,
                "the consumer exceeds this node's settings and is left as it is"
            );
        }
        Ok(differences)
    }

    /// Puts this node's bounds into `changed`, unless a newer release has set them. Returns `true` and logs the change if
    /// `changed` then differs from `actual`.
    pub(super) fn set_bounds(&self, wanted: &Value, actual: &Value, changed: &mut Value) -> bool {
        if !format::is_newer(actual) {
            [CEILING, IN_HAND].into_iter().for_each(|bound| changed[bound] = wanted[bound].clone());
        }
        let mut is_changed = false;
        for setting in [CEILING, IN_HAND, "ack_wait"] {
            let (before, after) = (&actual[setting], &changed[setting]);
            if before != after {
                tracing::info!(consumer = self.name, setting, %before, %after, "updating the consumer");
                is_changed = true;
            }
        }
        is_changed
    }

    pub(super) async fn write(
        &self,
        stream: &str,
        name: &str,
        config: Value,
        action: &str,
    ) -> Result<ConsumerInfo, Error> {
        self.server
            .requests
            .write_consumer(stream, name, config, action)
            .await
            .map_err(|error| self.failed(&error))
    }

    /// The subjects it reads, of these names.
    pub(super) fn filters(&self, names: &[String]) -> Vec<String> {
        match self.source {
            StreamSource::Replays => return vec![self.names.replays(&self.spec.subscription)],
            StreamSource::MaxDeliver => return vec![format!("{ADVISORY}.>")],
            StreamSource::Events | StreamSource::Jobs | StreamSource::Due => {}
        }
        let subjects = |name: &String| self.names.stored_in(self.source, self.partitions, name);
        let mut filters: Vec<_> = names.iter().flat_map(subjects).collect();
        filters.sort();
        filters.dedup();
        filters
    }

    pub(super) fn wanted(&self) -> Vec<String> {
        self.spec.names.iter().map(|name| (*name).to_owned()).collect()
    }

    pub(super) fn config(&self) -> Value {
        let filters = self.filters(&self.wanted());
        let mut config =
            declaration(&self.spec.subscription, &self.name, &filters, self.spec.in_flight_max, &self.config);
        if self.source == StreamSource::MaxDeliver {
            config[CEILING] = (-1).into(); // what this consumer gives up would be lost
        }
        if self.is_unkeyed_successor(&self.name) {
            config[CEILING] = (-1).into(); // members hand back the types that they lack; claims count the real attempts
        }
        if self.is_exclusive() {
            config[IN_HAND] = (-1).into(); // one node reads this consumer, and limits its own pulls
        }
        config
    }

    pub(super) fn failed(&self, error: &ApiError) -> Error {
        if error.err_code() == api::STREAM_NOT_FOUND {
            self.server.health.recheck();
            return Error::unavailable(format!("the stream {} is gone", self.names.stream(self.source)));
        }
        consumer_limits::failure(&self.server.health, &self.names.stream(self.source), &self.name, error)
    }
}
