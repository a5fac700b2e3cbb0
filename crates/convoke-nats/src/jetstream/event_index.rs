//! Looks up events in their stream by sequence number, subject and time.

use std::{collections::HashMap, ops::Range, time::SystemTime};

use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    base::subjects::{NodeSubjects, StreamSource},
    connection::request::RequestInbox,
    jetstream::{api::ApiError, declare::StreamInfo},
};

/// The event stream of a namespace.
pub(crate) struct EventIndex<'a> {
    pub(crate) requests: &'a RequestInbox,
    pub(crate) names: &'a NodeSubjects,
}

impl EventIndex<'_> {
    pub(crate) async fn info(&self) -> Result<StreamInfo, ApiError> {
        let verb = format!("STREAM.INFO.{}", self.names.stream(StreamSource::Events));
        self.requests.api(&verb, &Value::Null).await
    }

    /// The number of stored events with this wire name.
    pub(crate) async fn count(&self, name: &str) -> Result<u64, ApiError> {
        #[derive(Deserialize)]
        struct Info {
            state: State,
        }
        #[derive(Deserialize)]
        struct State {
            subjects: Option<HashMap<String, u64>>,
        }
        let verb = format!("STREAM.INFO.{}", self.names.stream(StreamSource::Events));
        let filter = json!({"subjects_filter": self.names.stored_in_all(StreamSource::Events, name)});
        let Info { state } = self.requests.api(&verb, &filter).await?;
        Ok(state.subjects.unwrap_or_default().values().sum())
    }

    /// The sequence number and timestamp of the first event at or after `sequence`.
    pub(crate) async fn next(&self, sequence: u64) -> Result<Option<(u64, SystemTime)>, ApiError> {
        self.next_of(&self.names.all_events(), sequence).await
    }

    /// The sequence number and timestamp of the first event at or after `sequence` whose subject matches.
    pub(crate) async fn next_of(
        &self,
        subject: &str,
        sequence: u64,
    ) -> Result<Option<(u64, SystemTime)>, ApiError> {
        self.find(&json!({"seq": sequence, "next_by_subj": subject})).await
    }

    /// The sequence number of the last event whose subject matches.
    pub(crate) async fn last_of(&self, subject: &str) -> Result<Option<u64>, ApiError> {
        Ok(self.find(&json!({"last_by_subj": subject})).await?.map(|(sequence, _)| sequence))
    }

    async fn find(&self, query: &Value) -> Result<Option<(u64, SystemTime)>, ApiError> {
        let found = self.requests.get(&self.names.stream(StreamSource::Events), query).await?;
        Ok(found.map(|found| (found.sequence, found.time.into())))
    }

    /// The first of these sequence numbers from which on all events were stored after `time`, or the end of the range.
    pub(crate) async fn first_after(
        &self,
        time: SystemTime,
        mut within: Range<u64>,
    ) -> Result<u64, ApiError> {
        while !within.is_empty() {
            let middle = within.start.midpoint(within.end);
            match self.next(middle).await? {
                Some((_, stored)) if stored <= time => within.start = middle + 1,
                _ => within.end = middle,
            }
        }
        Ok(within.end)
    }
}
