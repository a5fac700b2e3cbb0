//! Converts parked messages. Format 1 has a queue for each handler and key, and format 2 has one for each key.
//!
//! | | Format 1 | Format 2 |
//! |---|---|---|
//! | The dead letter that blocks a key | `head.<owner>.<hash of both>.<name>` | `head.<owner>.<key>.<handler>` |
//! | The messages behind it | `wait.<owner>.<hash of both>.<name>` | `wait.<owner>.<key>` |
use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use convoke_core::{backend::transport::PARKED_MAX, codec::Codec};
use convoke_nats::async_nats::jetstream::message::StreamMessage;
use serde_json::json;
use uuid::Uuid;

use super::{
    Namespace,
    parked_keys::{self, KeyHashes},
    server::{TTL, header, headers_of_copy, original_of},
};
use crate::{CommandFailure, migrate::progress::Progress};

/// The most blocked keys. A few hundred bytes of each are held in memory.
const KEYS_MAX: usize = 1_000_000;

/// The new subjects of everything that is parked.
#[derive(Default)]
pub(super) struct ParkedPlan {
    /// By the old hash.
    keys: HashMap<String, KeyHashes>,
    /// The sequence number of the last message in the old form.
    last_old: u64,
    /// The sequence number of the last message that an earlier run has copied.
    copied_until: u64,
}

/// What is parked for one handler and key.
#[derive(Default)]
struct Queue {
    name: String,
    head: Option<Uuid>,
    waiting: usize,
}

/// The parts of a subject in the old form.
struct OldSubject<'a> {
    is_head: bool,
    /// The service and the subscription.
    owner: String,
    hash: &'a str,
    name: &'a str,
}

impl ParkedPlan {
    /// Fails if something that is parked cannot be converted.
    pub(super) async fn make(
        namespace: &Namespace,
        given: &[String],
        progress: &mut Progress,
    ) -> Result<Self, CommandFailure> {
        let (mut plan, mut queues) = (Self::default(), HashMap::<(String, String), Queue>::new());
        let Some(parked) = namespace.stream("PARKED").await? else { return Ok(plan) };
        let mut pages = namespace.server.pages(&parked, ">");
        while let Some(page) = pages.next().await? {
            for message in &page {
                plan.copied_until = plan.copied_until.max(original_of(message));
                let Some(old) = OldSubject::of(message) else { continue };
                plan.last_old = message.sequence;
                let queue = queues.entry((old.owner, old.hash.to_owned())).or_default();
                old.name.clone_into(&mut queue.name);
                if old.is_head {
                    queue.head = Uuid::try_parse_ascii(&message.payload).ok();
                } else {
                    queue.waiting += 1;
                    plan.recover_key(message, given, |hash| hash == old.hash);
                }
            }
            if queues.len() > KEYS_MAX {
                return Err(refused(&format!("more than {KEYS_MAX} keys are blocked"), ""));
            }
        }
        let unknown: HashSet<_> =
            queues.keys().map(|(_, hash)| &**hash).filter(|hash| !plan.keys.contains_key(*hash)).collect();
        let heads: HashSet<_> = queues.values().filter_map(|queue| queue.head).collect();
        let letters = plan.recover_from_letters(namespace, given, &unknown, &heads).await?;
        plan.check(&queues, &letters, progress)?;
        Ok(plan)
    }

    /// Looks for the `unknown` keys in dead letters and waiting replays. Returns the `heads` that have one.
    async fn recover_from_letters(
        &mut self,
        namespace: &Namespace,
        given: &[String],
        unknown: &HashSet<&str>,
        heads: &HashSet<Uuid>,
    ) -> Result<HashSet<Uuid>, CommandFailure> {
        let mut letters = HashSet::new();
        for suffix in ["DEAD", "REPLAY"].into_iter().filter(|_| !unknown.is_empty()) {
            let Some(stream) = namespace.stream(suffix).await? else { continue };
            let mut pages = namespace.server.pages(&stream, ">");
            while let Some(page) = pages.next().await? {
                for letter in page.iter().filter(|letter| header(letter, "Convoke-Holds").is_some()) {
                    self.recover_key(letter, given, |hash| unknown.contains(hash));
                    letters.extend(message_id(letter).filter(|id| heads.contains(id)));
                }
            }
        }
        Ok(letters)
    }

    fn recover_key(&mut self, message: &StreamMessage, given: &[String], is_wanted: impl Fn(&str) -> bool) {
        let handler = header(message, "Convoke-Handler").unwrap_or_default();
        let codec = header(message, "content-type").and_then(Codec::from_content_type).unwrap_or_default();
        let found = parked_keys::recover(handler, (codec, &message.payload), given, is_wanted);
        self.keys.extend(found.into_iter().map(|hashes| (hashes.old.clone(), hashes)));
    }

    fn check(
        &self,
        queues: &HashMap<(String, String), Queue>,
        letters: &HashSet<Uuid>,
        progress: &mut Progress,
    ) -> Result<(), CommandFailure> {
        let mut merged = HashMap::<_, usize>::new();
        for ((owner, hash), Queue { name, head, waiting }) in queues {
            let behind = head.map(|id| format!(" by the message {id}")).unwrap_or_default();
            let place = format!("a key of {name} that is blocked for {owner}{behind}");
            match self.keys.get(hash) {
                Some(hashes) => {
                    let count = merged.entry((owner, &hashes.key)).or_default();
                    *count += waiting;
                    if *count > PARKED_MAX {
                        return Err(refused(
                            &format!("more than {PARKED_MAX} messages wait behind {place}"),
                            "",
                        ));
                    }
                }
                None if *waiting > 0 || head.is_some_and(|id| letters.contains(&id)) => {
                    let why = format!("{place} is not a value in the message's payload");
                    return Err(refused(&why, "pass the key with --parked-key, or "));
                }
                None => {
                    progress.warn(format!("releasing {place}: it has no dead letter and no parked messages"))
                }
            }
        }
        Ok(())
    }

    /// Copies in stream order, which merges the queues of a key's handlers in the order of arrival.
    pub(super) async fn copy(
        &self,
        namespace: &Namespace,
        progress: &mut Progress,
    ) -> Result<(), CommandFailure> {
        let Some(parked) = namespace.stream("PARKED").await?.filter(|_| self.last_old > 0) else {
            return Ok(());
        };
        progress.step("NATS: copy parked messages");
        let server = &namespace.server;
        // Each copy expires when its original would. Otherwise a key would stay blocked after its dead letter is gone.
        server.edit(parked.name(), |config| config["allow_msg_ttl"] = true.into()).await?;
        let lifetime = parked.config["max_age"].as_u64().filter(|nanos| *nanos > 0).map(Duration::from_nanos);
        let mut pages = server.pages(&parked, ">");
        while let Some(page) = pages.next().await? {
            for message in page.iter().filter(|message| message.sequence > self.copied_until) {
                let Some(old) = OldSubject::of(message) else { continue };
                let Some(KeyHashes { key, handler, .. }) = self.keys.get(old.hash) else { continue };
                let mut headers = headers_of_copy(message);
                if let Some(lifetime) = lifetime {
                    headers.insert(TTL, parked.seconds_left(message, lifetime).unwrap_or(1).to_string());
                }
                let subject = if old.is_head {
                    format!("{}.park.head.{}.{key}.{handler}", namespace.name, old.owner)
                } else {
                    headers.insert("Convoke-Name", old.name);
                    format!("{}.park.wait.{}.{key}", namespace.name, old.owner)
                };
                server.publish(subject, headers, message.payload.clone()).await?;
                progress.advance(1);
            }
        }
        Ok(())
    }

    pub(super) async fn remove_old(&self, namespace: &Namespace) -> Result<(), CommandFailure> {
        if self.last_old == 0 {
            return Ok(());
        }
        let verb = format!("STREAM.PURGE.{}", namespace.stream_name("PARKED"));
        namespace.server.remove(&verb, &json!({ "seq": self.last_old + 1 })).await
    }
}

impl<'a> OldSubject<'a> {
    /// `None` for a subject in the new form.
    fn of(message: &'a StreamMessage) -> Option<Self> {
        let tokens: Vec<_> = message.subject.splitn(8, '.').collect();
        let [_, _, verb, service, kind, subscriber, hash, name] = tokens[..] else { return None };
        let is_hash = name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_head = verb == "head";
        (!(is_head && is_hash)).then(|| Self {
            is_head,
            owner: [service, kind, subscriber].join("."),
            hash,
            name,
        })
    }
}

/// The ID in a dead letter's envelope.
fn message_id(letter: &StreamMessage) -> Option<Uuid> {
    let encoded = header(letter, "Convoke")?.split(' ').nth(1)?;
    Uuid::from_slice(&URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()
}

fn refused(why: &str, other_fix: &str) -> CommandFailure {
    CommandFailure::failed(format!(
        "cannot migrate the parked messages: {why}; {other_fix}replay or drop the dead letters with the old release first"
    ))
}
