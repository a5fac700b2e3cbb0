//! Releases parked keys whose dead letter was evicted or has expired. Nothing else could release them.

use std::collections::{BTreeMap, BTreeSet};

use async_nats::datetime::DateTime;
use convoke_core::backend::transport::TransportError;
use tokio::time::Instant;
use uuid::Uuid;

use super::DeadLetters;
use crate::{
    base::subjects::StreamSource,
    connection::incidents::IncidentKind,
    dead_letters::{large_payload, parking::head_id},
    jetstream::stream_reader::{StoredMessage, StreamReader},
    wire::dead_letter_headers::{self, ReplayKind},
};

/// The most keys of one subscription that one sweep releases.
const KEYS_MAX: usize = 1000;

/// The subjects that one subscription has in the stream of parked messages, after its prefix.
#[derive(Default)]
struct ParkedKeys {
    /// `<key>.<handler>`
    heads: BTreeSet<String>,
    /// `<key>`
    waiting: BTreeSet<String>,
}

impl DeadLetters {
    /// Sweeps the subscriptions of this node. The dead letter stream holds nothing from before `begins_at`. Returns
    /// `false` if something is left for the next sweep.
    pub(super) async fn sweep(&self, begins_at: DateTime, by: Instant) -> Result<bool, TransportError> {
        let filter = format!("{}.park.*.{}.>", self.names.namespace, self.names.service);
        let mut targets: BTreeMap<String, ParkedKeys> = BTreeMap::new();
        for subject in self.parked().usage(Some(&filter), by).await?.state.subjects.keys() {
            let [_, _, verb, _, kind, name, rest] = subject.splitn(7, '.').collect::<Vec<_>>()[..] else {
                continue;
            };
            if kind != "node" || name == self.names.node {
                let keys = targets.entry(format!("{kind}.{name}")).or_default();
                if verb == "head" { &mut keys.heads } else { &mut keys.waiting }.insert(rest.to_owned());
            }
        }
        let mut complete = true;
        for (target, keys) in targets {
            complete &= self.sweep_target(&target, keys, begins_at, by).await?;
        }
        Ok(complete)
    }

    async fn sweep_target(
        &self,
        target: &str,
        mut keys: ParkedKeys,
        begins_at: DateTime,
        by: Instant,
    ) -> Result<bool, TransportError> {
        // While a dead letter is replayed, it is in the replay stream and still holds its key.
        let replays = StreamReader::new(&self.server.requests, self.names.stream(StreamSource::Replays));
        let filter = format!("{}.replay.{}.{target}.>", self.names.namespace, self.names.service);
        let before = replays.usage(Some(&filter), by).await?.state;
        if !before.subjects.is_empty() {
            return Ok(false);
        }
        let mut orphans = self.heads_before(target, begins_at, by).await?;
        let complete = orphans.len() < KEYS_MAX;
        self.keep_those_without_letter(target, &mut orphans, by).await?;
        if !orphans.is_empty() && replays.usage(None, by).await?.state.last_seq != before.last_seq {
            return Ok(false);
        }
        let prefix = self.parked_prefix("head", target);
        for head in orphans {
            // Deleting by sequence number leaves a head alone that was written again meanwhile.
            if self.parked().delete(head.sequence, by).await? {
                keys.heads.remove(head.message.subject.strip_prefix(&prefix).unwrap_or_default());
                self.report_release(target, head_id(&head.message.payload));
            }
        }
        let held: BTreeSet<_> = keys.heads.iter().filter_map(|head| head.split('.').next()).collect();
        let mut free = keys.waiting.iter().filter(|key| !held.contains(key.as_str()));
        for key in free.by_ref().take(KEYS_MAX) {
            self.wake(target, key, by).await?;
        }
        Ok(complete && free.next().is_none())
    }

    /// Returns the heads that are older than every dead letter. A head is written after its dead letter.
    async fn heads_before(
        &self,
        target: &str,
        time: DateTime,
        by: Instant,
    ) -> Result<Vec<StoredMessage>, TransportError> {
        let filter = format!("{}>", self.parked_prefix("head", target));
        let mut heads: Vec<StoredMessage> = Vec::new();
        while heads.len() < KEYS_MAX
            && let Some(head) =
                self.parked().next(&filter, heads.last().map_or(1, |last| last.sequence + 1), by).await?
            && head.time < time
        {
            heads.push(head);
        }
        Ok(heads)
    }

    /// A replay that could not be decoded gets a new dead letter and keeps its old head, so age alone proves nothing.
    async fn keep_those_without_letter(
        &self,
        target: &str,
        heads: &mut Vec<StoredMessage>,
        by: Instant,
    ) -> Result<(), TransportError> {
        let (subject, mut from) = (self.names.dead(">"), 1);
        while !heads.is_empty() {
            let batch = self.batch(&subject, from, by).await?;
            let letters = batch.letters.iter().map(|stored| &stored.letter);
            let holding = letters.filter(|letter| letter.holds && letter.target() == target);
            let found: BTreeSet<_> = holding.map(|letter| letter.message.envelope.id()).collect();
            heads.retain(|head| !batch.has_newer && !found.contains(&head_id(&head.message.payload)));
            if batch.pending == 0 {
                break;
            }
            from = batch.letters.back().map_or(from, |last| last.number) + 1;
        }
        Ok(())
    }

    /// Makes the subscription handle what is parked under a key that nothing holds. A skipped message of the key does that.
    async fn wake(&self, target: &str, key: &str, by: Instant) -> Result<(), TransportError> {
        let subject = format!("{}{key}", self.parked_prefix("wait", target));
        let Some(first) = self.parked().next(&subject, 1, by).await? else { return Ok(()) };
        super::check_format(&self.server, &first.message)?;
        let mut letter = dead_letter_headers::read_parked(&self.names.service, &first.message);
        large_payload::restore(&self.server.requests, &self.names, &mut letter.message, by).await?;
        // With its own id, it would drop the dead letter that the parked message may become.
        let id = Uuid::from_u128(!letter.message.envelope.id().as_u128());
        letter.message.envelope.set_id(id);
        letter.holds = true;
        tracing::warn!(
            subscription = target,
            key,
            "messages are parked behind no dead letter; handling them"
        );
        self.publish_replay(&self.names.service, &letter, ReplayKind::Skip, by).await
    }

    fn report_release(&self, subscription: &str, id: Uuid) {
        tracing::error!(subscription, %id, "the dead letter that held a key is gone; releasing the key without it");
        let sentence = format!(
            "the dead letter of message {id} was evicted or has expired, so its key in {subscription} continues without it"
        );
        self.server.link.troubles().tell(IncidentKind::NoRoom, sentence);
    }

    fn parked(&self) -> StreamReader<'_> {
        StreamReader::new(&self.server.requests, self.names.parked_stream())
    }

    fn parked_prefix(&self, verb: &str, target: &str) -> String {
        format!("{}.park.{verb}.{}.{target}.", self.names.namespace, self.names.service)
    }
}
