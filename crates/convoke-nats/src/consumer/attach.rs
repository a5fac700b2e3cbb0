//! Makes sure that the server has the consumer, under its fixed name.

use convoke_core::backend::transport::Subscription;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    AttachedConsumer, CEILING, COMPARED_BY_NODES_ALONE, ConsumerCursor, EventConsumer, IN_HAND, declaration,
};
use crate::{
    Error,
    api::{self, ApiError},
    declare::StreamInfo,
    diff,
    subjects::{ADVISORY, StreamSource},
};

#[derive(Debug, Deserialize)]
pub(super) struct ConsumerInfo {
    config: Value,
    #[serde(default)]
    num_pending: u64,
    #[serde(default)]
    num_ack_pending: u64,
}

impl EventConsumer {
    /// Attaches to the stream.
    pub(super) async fn attach(&self, cursor: &mut ConsumerCursor) -> Result<AttachedConsumer, Error> {
        let stream = self.names.stream(self.source);
        let state = self.stream_state(&stream, cursor).await?;
        let epoch = state.epoch();
        if let (Subscription::View, None, Some(oldest)) =
            (&self.spec.subscription, cursor.epoch, state.begins_at())
        {
            self.consume.begins_at(oldest);
        }
        if self.spec.subscription == Subscription::View {
            // it is of no use after a break: the server forgets what it sent into the dead link
            self.remove(&stream, &self.name).await?;
        }
        let (name, info) = match self.resumes() {
            true => self.resume(&stream, state.state.last_seq, cursor).await?,
            false => (self.name.clone(), self.find_or_create(&stream, cursor).await?),
        };
        cursor.epoch = Some(epoch);
        cursor.caught_up.attached(info.num_pending + info.num_ack_pending, state.state.last_seq);
        Ok(AttachedConsumer { name, inbox: self.server.link.client().new_inbox(), epoch })
    }

    async fn find_or_create(&self, stream: &str, cursor: &ConsumerCursor) -> Result<ConsumerInfo, Error> {
        let verb = format!("CONSUMER.INFO.{stream}.{}", self.name);
        match self.server.requests.api::<ConsumerInfo>(&verb, &Value::Null).await {
            Ok(info) => self.compare(stream, info, cursor).await,
            Err(error) if error.err_code() == api::CONSUMER_NOT_FOUND => self.create(stream, cursor).await,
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
        if cursor.epoch.is_some_and(|known| known != state.epoch()) {
            tracing::warn!(
                consumer = self.name,
                stream,
                "the stream is another one: it is read from its start"
            );
            (cursor.last_seen, cursor.suspects_until) = (Some(0), 0);
            // sequences start again: an acknowledgement for the old stream must not count for the new one
            std::mem::take(&mut cursor.flight).forget();
        }
        Ok(state)
    }

    /// Removes a consumer; one that is gone already is no error.
    pub(super) async fn remove(&self, stream: &str, name: &str) -> Result<(), Error> {
        let deleted = self
            .server
            .requests
            .api::<Value>(&format!("CONSUMER.DELETE.{stream}.{name}"), &Value::Null)
            .await;
        match deleted {
            Ok(_) => Ok(()),
            Err(error) if error.err_code() == api::CONSUMER_NOT_FOUND => Ok(()),
            Err(error) => Err(self.failed(&error)),
        }
    }

    async fn create(&self, stream: &str, cursor: &ConsumerCursor) -> Result<ConsumerInfo, Error> {
        let mut config = self.config();
        match cursor.last_seen {
            // what is in a stream of jobs is to be done, wherever we stopped
            Some(last) if self.source == StreamSource::Events => {
                config["deliver_policy"] = "by_start_sequence".into();
                config["opt_start_seq"] = (last + 1).into();
            }
            _ => config["deliver_policy"] = "all".into(),
        }
        self.write(stream, &self.name, config, "create").await
    }

    async fn compare(
        &self,
        stream: &str,
        info: ConsumerInfo,
        cursor: &ConsumerCursor,
    ) -> Result<ConsumerInfo, Error> {
        let wanted = self.config();
        let differences = diff::differences(&wanted, &info.config, &COMPARED_BY_NODES_ALONE);
        if !differences.is_empty() {
            return Err(Error::refused(format!(
                "the consumer {} of the stream {stream} differs from what this node declares: {}. Correct the \
                 configuration, or remove it with `nats consumer rm {stream} {}` and accept that its place is lost",
                self.name,
                differences.join("; "),
                self.name
            )));
        }
        // only at the first attach: nodes of two versions would else undo each other's change for ever
        let same_bounds = [CEILING, IN_HAND].iter().all(|bound| wanted[bound] == info.config[bound]);
        if cursor.epoch.is_some() || filters(&info.config) == filters(&wanted) && same_bounds {
            return Ok(info);
        }
        tracing::info!(consumer = self.name, before = ?filters(&info.config), now = ?filters(&wanted), "the consumer gets other messages, or other bounds, from now on");
        let mut changed = info.config;
        changed["filter_subjects"] = wanted["filter_subjects"].clone();
        for bound in [CEILING, IN_HAND] {
            changed[bound] = wanted[bound].clone();
        }
        if let Some(fields) = changed.as_object_mut() {
            fields.remove("filter_subject");
        }
        self.write(stream, &self.name, changed, "update").await
    }

    pub(super) async fn write(
        &self,
        stream: &str,
        name: &str,
        config: Value,
        action: &str,
    ) -> Result<ConsumerInfo, Error> {
        let body = json!({"stream_name": stream, "config": config, "action": action});
        let verb = format!("CONSUMER.CREATE.{stream}.{name}");
        self.server.requests.api(&verb, &body).await.map_err(|error| self.failed(&error))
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
        if self.in_order() || self.resumes() {
            config[IN_HAND] = (-1).into(); // one node reads this consumer, and limits its own pulls
        }
        config
    }

    fn handled_elsewhere(&self) -> Error {
        let (stream, names) = (self.names.stream(self.source), self.spec.names.join(", "));
        Error::refused(format!(
            "another service than {} handles one of these commands as well: {names}. A command has one service: \
             take the handler out of one of the two. When the other one does not handle it any more, restart its \
             nodes; when it is gone, find its consumer with `nats consumer ls {stream}` and remove it with `nats \
             consumer rm`",
            self.names.service
        ))
    }

    pub(super) fn failed(&self, error: &ApiError) -> Error {
        if error.err_code() == api::STREAM_NOT_FOUND {
            self.server.health.recheck();
            return Error::unavailable(format!("the stream {} is gone", self.names.stream(self.source)));
        }
        if error.err_code() == api::FILTERS_OVERLAP {
            return self.handled_elsewhere();
        }
        let text = format!("the consumer {} cannot be declared: {error}", self.name);
        if error.is_temporary() { Error::unavailable(text) } else { Error::refused(text) }
    }
}

fn filters(config: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let mut all: Vec<_> = config["filter_subjects"]
        .as_array()
        .map(|list| list.iter().filter_map(text).collect())
        .unwrap_or_default();
    all.extend(text(&config["filter_subject"]));
    all.sort();
    all
}
