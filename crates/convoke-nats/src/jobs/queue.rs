//! The stored commands of one type in one stream, and the names that belong to them.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::json;

use crate::{
    base::subjects::{NodeSubjects, StreamSource, is_wire_name, is_word},
    connection::request::RequestInbox,
    jetstream::api::ApiError,
};

/// The streams that hold commands.
pub(crate) const JOB_SOURCES: [StreamSource; 3] =
    [StreamSource::Jobs, StreamSource::Due, StreamSource::Replays];
/// The start of a consumer's name. Nodes of storage format 2 write the dead letter of a message that exceeded its
/// deliveries only if that name starts with a service, so `any-service` takes its place.
const PREFIX: &str = "any-service__command__";
/// The server allows 255 bytes. A consumer of replays adds `=` and a service of up to 64.
const NAME_BYTES_MAX: usize = 190;
/// Pages of a stream's subjects that are read; the server puts 100,000 on each.
const PAGES_MAX: usize = 16;

/// The commands that one consumer reads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct JobQueue {
    pub(crate) command: String,
    pub(crate) source: StreamSource,
    /// For replays, the service that dead-lettered them, which need not be the one that handles them now. A filter for
    /// all services would overlap with the consumer of every service that still runs storage format 2.
    pub(crate) service: Option<String>,
}

impl JobQueue {
    /// The queue of a command in the stream of jobs or of schedules.
    pub(crate) fn new(source: StreamSource, command: &str) -> Self {
        Self { command: command.to_owned(), source, service: None }
    }

    pub(crate) fn of_replays(service: &str, command: &str) -> Self {
        Self { service: Some(service.to_owned()), ..Self::new(StreamSource::Replays, command) }
    }

    fn of_subject(names: &NodeSubjects, source: StreamSource, subject: &str) -> Option<Self> {
        let command = names.stored_name(subject).filter(|command| is_wire_name(command))?;
        if source != StreamSource::Replays {
            return Some(Self::new(source, command));
        }
        let service = subject.split('.').nth(2).filter(|service| is_word(service))?;
        Some(Self::of_replays(service, command))
    }

    /// The name of the consumer.
    pub(crate) fn consumer(&self) -> String {
        let name = consumer_name(&self.command);
        self.service.as_ref().map_or_else(|| name.clone(), |service| format!("{name}={service}"))
    }

    /// The filter of the consumer.
    pub(crate) fn filter(&self, names: &NodeSubjects) -> String {
        names.commands(self.source, self.service.as_deref(), &self.command)
    }
}

/// The name of a command's consumers. It cannot contain dots, and a long one ends in a hash.
pub(super) fn consumer_name(command: &str) -> String {
    let mut name = format!("{PREFIX}{}", command.replace('.', "~"));
    if name.len() > NAME_BYTES_MAX {
        let fnv = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let hash = format!("+{:016x}", command.bytes().fold(0xcbf2_9ce4_8422_2325, fnv));
        name = name.chars().take(NAME_BYTES_MAX - hash.len()).collect::<String>() + &hash;
    }
    name
}

/// Returns `true` if this is the name of a command's consumer.
pub(crate) fn is_command_consumer(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// The commands in one stream that are ready to run.
#[derive(Debug, Default)]
pub(crate) struct StoredJobs {
    /// The number of commands in each queue that has any.
    pub(crate) queues: BTreeMap<JobQueue, u64>,
    /// The number of consumers of the stream.
    pub(crate) consumers: u64,
}

#[derive(Deserialize)]
struct SubjectPage {
    #[serde(default)]
    total: usize,
    state: SubjectCounts,
}

#[derive(Deserialize)]
struct SubjectCounts {
    #[serde(default)]
    consumer_count: u64,
    #[serde(default)]
    subjects: Option<BTreeMap<String, u64>>,
}

impl StoredJobs {
    /// Counts the commands whose wire names match a pattern, or all for `>`.
    pub(crate) async fn of(
        requests: &RequestInbox,
        names: &NodeSubjects,
        source: StreamSource,
        pattern: &str,
    ) -> Result<Self, ApiError> {
        let (verb, filter) =
            (format!("STREAM.INFO.{}", names.stream(source)), names.commands(source, None, pattern));
        let (mut stored, mut offset) = (Self::default(), 0);
        for _ in 0..PAGES_MAX {
            let page: SubjectPage =
                requests.api(&verb, &json!({ "subjects_filter": filter, "offset": offset })).await?;
            stored.consumers = page.state.consumer_count;
            let subjects = page.state.subjects.unwrap_or_default();
            offset += subjects.len();
            for (subject, count) in &subjects {
                if let Some(queue) = JobQueue::of_subject(names, source, subject) {
                    *stored.queues.entry(queue).or_default() += count;
                }
            }
            if subjects.is_empty() || offset >= page.total {
                break;
            }
        }
        Ok(stored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_names_its_queue_and_the_queue_its_consumer() {
        let names = NodeSubjects::of_service("eu", "orders").expect("good names");
        let cases = [
            (StreamSource::Jobs, "eu.job.07.o.place.v1", "eu.job.*.o.place.v1", ""),
            (StreamSource::Due, "eu.due.64.o.place.v1", "eu.due.*.o.place.v1", ""),
            (
                StreamSource::Replays,
                "eu.replay.s.jobs.all.o.place.v1",
                "eu.replay.s.jobs.all.o.place.v1",
                "=s",
            ),
        ];
        for (source, subject, filter, suffix) in cases {
            let queue = JobQueue::of_subject(&names, source, subject).expect("a queue");
            assert_eq!(queue.filter(&names), filter);
            assert_eq!(queue.consumer(), format!("any-service__command__o~place~v1{suffix}"));
        }
        assert_eq!(JobQueue::of_subject(&names, StreamSource::Jobs, "eu.job.07.\u{1b}[2J"), None);
    }

    #[test]
    fn the_longest_names_fit_the_server_and_stay_distinct() {
        let long = |end: &str| format!("{0}.{0}.{0}.{end}", "x".repeat(64));
        let [one, two] = ["v1", "v2"].map(|end| JobQueue::of_replays(&"s".repeat(64), &long(end)).consumer());
        assert_eq!((one.len(), two.len()), (255, 255));
        assert_ne!(one, two);
    }
}
