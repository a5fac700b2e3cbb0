//! The stored steps of one handler for one message.
//!
//! Nodes of storage formats 2 and 3 read the same record. They keep entries that they do not know, but drop unknown fields
//! when they write.
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

use crate::{
    backend::{
        format::{RecordFormat, UnknownFields},
        store::RecordContent,
    },
    base::clock,
    message::{
        codec::{Codec, Limits, canonical, unit_fingerprint},
        outcome::Fault,
    },
};

/// The largest result of one step.
pub(super) const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// The prefix of the names of waits.
pub(super) const WAIT_PREFIX: &str = "wait ";
/// The prefix of entries that hold a [`StepMark`] for the step whose name follows.
const MARK_PREFIX: &str = "convoke.unfinished ";
/// `None` in MessagePack, which is the result of a wait that timed out.
const NIL: &[u8] = &[0xc0];
/// The most tries of one step whose ends are stored. Further tries share the latest one's.
const ENDS_MAX: usize = 16;

/// The finished and the abandoned steps, by name.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct StepsRecord(BTreeMap<String, StoredStep>);

// A step may be named `format`. Its entry is a map, and so is not taken for a version.
impl RecordContent for StepsRecord {
    const FORMAT: RecordFormat = RecordFormat::new("steps", 1);
}

/// The result of a finished step.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct StoredStep {
    pub(super) command: StepContent,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    answer: Option<Bytes>,
    /// Replaces `answer` for a result that older nodes would misread. They fail to decode a record without `answer`, so they
    /// dead-letter the workflow instead of taking a wrong branch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    guarded_answer: Option<Bytes>,
    /// The step's position in the order of finishing, and the time in Unix milliseconds. `None` if an older node wrote last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    finished: Option<(usize, u64)>,
    /// The event that answered this wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) consumed: Option<ConsumedEvent>,
    /// True if this wait ended because the job was cancelled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_cancelled: bool,
    /// True if the step may have made writes that only the handler's outcome commits.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_uncommitted: bool,
    #[serde(flatten)]
    unknown: UnknownFields,
}

/// The sorted fingerprints of a command's name and fields. Empty if the step is not a command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StepContent(pub(super) Vec<u128>);

/// An event that no later wait of the same workflow may receive.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ConsumedEvent {
    pub(super) name: String,
    pub(super) key: String,
    /// Nil for a key's first event if an older node stored it, without its ID.
    pub(super) id: Uuid,
}

/// How a step ended without a result.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Unfinished {
    /// A wait returned the fault that suspends the workflow.
    Suspended,
    /// The future was dropped, for example by `select!` or `timeout`.
    Dropped,
    /// The step returned this error.
    Failed(String),
}

/// The tries of one step that ended without a result.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct FailedTries {
    count: usize,
    ends: Vec<Unfinished>,
}

/// The stored state of a step that has no result, or had none at first.
#[derive(Serialize, Deserialize)]
enum StepMark {
    /// The handler went on without the step, so it must end in the same way in every later attempt.
    Abandoned(Unfinished),
    /// The step seemed abandoned, but the handler then returned its error.
    Reopened,
    /// Like `Abandoned`, for a step that was tried several times. A further try runs, or gets the stored result.
    Retried(FailedTries),
}

impl FailedTries {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Adds a try.
    pub(super) fn and(mut self, how: Unfinished) -> Self {
        self.ends.truncate(ENDS_MAX - 1);
        self.ends.push(how);
        self.count += 1;
        self
    }

    /// How the try with this index ended, if it is one of these.
    pub(super) fn get(&self, index: usize) -> Option<Unfinished> {
        self.ends.get(index).or(self.ends.last()).filter(|_| index < self.count).cloned()
    }
}

impl StepContent {
    /// Returns `true` if they are equal, apart from fields that only one version of the command has.
    pub(super) fn agrees_with(&self, other: &Self) -> bool {
        let unit = unit_fingerprint();
        let is_within =
            |fewer: &Self, more: &Self| fewer.0.iter().all(|field| *field == unit || more.0.contains(field));
        is_within(self, other) || is_within(other, self)
    }
}

impl StoredStep {
    /// Encodes the result of the step `name`.
    pub(super) fn new<T: Serialize + DeserializeOwned>(name: &str, answer: &T) -> Result<Self, Fault> {
        // The step has had its effect, so even a result that a later attempt cannot decode is stored.
        let answer =
            Codec::MessagePack.encode_verified(answer).or_else(|_| canonical(answer)).map_err(Fault::new)?;
        if answer.len() > ANSWER_BYTES_MAX {
            return Err(Fault::poison(format!(
                "the result of step `{name}` is larger than 64 KiB: keep it in a store, and return its key"
            )));
        }
        Ok(Self { answer: Some(answer), ..Self::default() })
    }

    /// Makes the whole record unreadable for older nodes.
    pub(super) fn guard(&mut self) {
        self.guarded_answer = self.answer.take();
    }

    pub(super) fn decode<T: DeserializeOwned>(&self, limits: &Limits) -> Result<T, Fault> {
        let answer = self.answer.as_deref().or(self.guarded_answer.as_deref());
        Codec::MessagePack.decode(answer.unwrap_or_default(), limits).map_err(Fault::new)
    }

    /// Returns `true` if an older node stored or rewrote this step.
    pub(super) fn is_legacy(&self) -> bool {
        self.finished.is_none()
    }
}

impl StepsRecord {
    pub(super) fn finished(&self, name: &str) -> Option<&StoredStep> {
        self.0.get(name)
    }

    pub(super) fn finish(&mut self, name: &str, mut step: StoredStep) {
        if self.abandoned(name).count == 0 {
            self.0.remove(&format!("{MARK_PREFIX}{name}"));
        }
        // Abandoning a wait removes its result, so the count alone could repeat a position.
        let after_last = self.steps().filter_map(|(_, step)| step.finished).map(|(at, _)| at + 1).max();
        step.finished = Some((self.steps().count().max(after_last.unwrap_or(0)), clock::now_ms()));
        self.0.insert(name.to_owned(), step);
    }

    /// Returns the tries of the step that an attempt went on from without a result.
    pub(super) fn abandoned(&self, name: &str) -> FailedTries {
        match self.mark(name) {
            Some(StepMark::Abandoned(how)) => FailedTries::default().and(how),
            Some(StepMark::Retried(tries)) => tries,
            Some(StepMark::Reopened) | None => FailedTries::default(),
        }
    }

    pub(super) fn abandon(&mut self, name: &str, tries: FailedTries) {
        if name.starts_with(WAIT_PREFIX) {
            self.0.remove(name); // the handler never saw its event, so another wait may have it
        }
        let only = tries.get(0).filter(|_| tries.count == 1);
        self.set_mark(name, &only.map_or(StepMark::Retried(tries), StepMark::Abandoned));
    }

    pub(super) fn reopen(&mut self, name: &str) {
        self.set_mark(name, &StepMark::Reopened);
    }

    /// Returns `true` if an older node seems to have gone past the wait `name`. Such nodes did not record that, but they
    /// finished steps that this attempt has not reached yet.
    pub(super) fn was_passed(&self, name: &str, is_reached: impl Fn(&str) -> bool) -> bool {
        self.mark(name).is_none() && self.steps().any(|(name, step)| step.is_legacy() && !is_reached(name))
    }

    /// The IDs of the events of this type and key that have answered a wait.
    pub(super) fn consumed(&self, event: &str, key: &str) -> Vec<Uuid> {
        let consumed = self.0.values().filter_map(|step| step.consumed.as_ref());
        let ids = consumed.filter(|one| one.name == event && one.key == key).map(|one| one.id);
        let legacy = self.0.get(&wait_name(event, key, 1)).filter(|step| step.is_legacy());
        let legacy = legacy.filter(|step| step.answer.as_deref() != Some(NIL)).map(|_| Uuid::nil());
        ids.chain(legacy).collect()
    }

    /// The number of finished steps other than waits. It never falls.
    pub(super) fn results(&self) -> usize {
        self.steps().filter(|(name, _)| !name.starts_with(WAIT_PREFIX)).count()
    }

    pub(super) fn has_waited(&self) -> bool {
        self.0.keys().any(|name| name.starts_with(WAIT_PREFIX))
    }

    /// The finished steps with their times in Unix milliseconds, oldest first.
    pub(super) fn history(&self) -> Vec<(&str, Option<u64>)> {
        let mut steps: Vec<_> = self.steps().map(|(name, step)| (step.finished, name)).collect();
        steps.sort_unstable();
        steps.into_iter().map(|(finished, name)| (name, finished.map(|(_, at)| at))).collect()
    }

    /// How a finished step ended, for display.
    pub(super) fn end_of(&self, name: &str) -> &'static str {
        let is_nil =
            |step: &StoredStep| step.answer.as_deref().or(step.guarded_answer.as_deref()) == Some(NIL);
        match self.0.get(name) {
            Some(step) if step.is_cancelled => "cancelled",
            Some(step) if name.starts_with(WAIT_PREFIX) && is_nil(step) => "timed out",
            _ => "finished",
        }
    }

    /// The steps that failed before the handler tried again or went on, each with its errors.
    pub(super) fn errors(&self) -> impl Iterator<Item = (&str, String)> {
        self.0.keys().filter_map(|name| name.strip_prefix(MARK_PREFIX)).flat_map(|name| {
            self.abandoned(name).ends.into_iter().filter_map(move |end| match end {
                Unfinished::Failed(error) => Some((name, error)),
                Unfinished::Suspended | Unfinished::Dropped => None,
            })
        })
    }

    fn steps(&self) -> impl Iterator<Item = (&str, &StoredStep)> {
        self.0.iter().map(|(name, step)| (&**name, step)).filter(|(name, _)| !name.starts_with(MARK_PREFIX))
    }

    fn mark(&self, name: &str) -> Option<StepMark> {
        self.0.get(&format!("{MARK_PREFIX}{name}"))?.decode(&Limits::default()).ok()
    }

    fn set_mark(&mut self, name: &str, mark: &StepMark) {
        let answer = Codec::MessagePack.encode(mark).expect("MessagePack can hold an enum of strings");
        let entry = StoredStep { answer: Some(answer), ..StoredStep::default() };
        self.0.insert(format!("{MARK_PREFIX}{name}"), entry);
    }
}

/// The name of a workflow's `number`th wait for these events and this key. The first has no number, as in older formats.
pub(super) fn wait_name(events: &str, key: &str, number: u32) -> String {
    match number {
        1 => format!("{WAIT_PREFIX}{events} {key}"),
        _ => format!("{WAIT_PREFIX}#{number} {events} {key}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::message::codec::field_fingerprints;

    #[test]
    fn a_step_agrees_with_one_that_has_a_field_more_and_with_no_other() {
        let content =
            |name, value| StepContent(field_fingerprints(name, &Codec::MessagePack.encode(&value).unwrap()));
        let old = content("pay", json!({"order": 1, "to": {"iban": "a"}}));
        for (other, agrees) in [
            (content("pay", json!({"to": {"iban": "a"}, "order": 1})), true),
            (content("pay", json!({"order": 1, "to": {"iban": "a"}, "urgent": true})), true),
            (content("pay", json!({"order": 1})), true),
            (content("pay", json!({"order": 2, "to": {"iban": "a"}})), false),
            (content("pay", json!({"order": 1, "to": {"iban": "b"}, "urgent": true})), false),
            (content("take", json!({"order": 1, "to": {"iban": "a"}})), false),
            (content("pay", json!(7)), false),
        ] {
            assert_eq!((old.agrees_with(&other), other.agrees_with(&old)), (agrees, agrees), "{other:?}");
        }
    }
}
