//! Converts outboxes. A run builds them under `migrated:<run>:`, and renames them when all are complete.
//!
//! Format 1 stores a row next to its claim. Outside a cluster, nodes now store it in the slot of its key's partition.
//! The waiting rows move there in the order of their commits, so that later messages of a key cannot overtake them.
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use convoke_core::backend::transport::PARTITION_UNKEYED;
use convoke_redis::{
    LuaScript, cmd,
    redis::{FromRedisValue, Value},
};
use serde::{Deserialize, Serialize};

use super::keyspace::{Keyspace, failed};
use crate::{CommandFailure, migrate::progress::Progress};

/// The rows of one slot that are held in memory.
const PAGE_MAX: usize = 8;
const STAGED: &str = "migrated";
const WAITING: &str = "outbox";
const OLD_QUARANTINED: &str = "outbox-parked";
const QUARANTINED: &str = "outbox-set-aside";
const RENAME: &str = "if redis.call('EXISTS', KEYS[1]) == 0 then return 0 end \
    redis.call('RENAME', KEYS[1], KEYS[2]) return 1";

/// A staged message. Only the name of one field has changed.
#[derive(Serialize, Deserialize)]
struct Row {
    name: String,
    command: bool,
    #[serde(rename(deserialize = "lane"))]
    partition: u8,
    due: Option<u64>,
    codec: String,
    payload: Bytes,
    envelope: String,
    traceparent: Option<String>,
    headers: Vec<(String, String)>,
}

/// The ID of a stream entry: milliseconds, and a counter within them.
type EntryId = (u64, u64);

struct Entry {
    id: EntryId,
    /// Names and values in turn: `id`, `row`, and `problem` if it is quarantined.
    fields: Vec<Vec<u8>>,
}

/// The unread rows of one slot.
struct Source {
    key: String,
    slot: u16,
    page: VecDeque<Entry>,
}

/// Builds the new form of every outbox, and leaves the old one as it is.
pub(super) async fn stage(
    keyspace: &Keyspace,
    run: &str,
    progress: &mut Progress,
) -> Result<(), CommandFailure> {
    for (old, new, what) in [(WAITING, WAITING, "waiting"), (OLD_QUARANTINED, QUARANTINED, "quarantined")] {
        progress.step(format!("Redis: copy {what} outbox rows"));
        let (mut outboxes, mut scan) =
            (BTreeMap::<_, BTreeSet<_>>::new(), keyspace.scan(old, Some("stream")));
        while let Some(page) = scan.next().await? {
            for key in page {
                outboxes.entry(key.rest).or_default().insert(key.slot);
            }
        }
        for (scope, slots) in outboxes {
            let mut sources = Vec::new();
            for slot in slots {
                let mut source = Source { key: keyspace.key(slot, old, &scope), slot, page: VecDeque::new() };
                source.read(keyspace, "-").await?;
                sources.extend((!source.page.is_empty()).then_some(source));
            }
            let by_partition = new == WAITING && !keyspace.is_cluster;
            merge(keyspace, sources, &format!("{run}:{new}:{scope}"), by_partition, progress).await?;
        }
    }
    Ok(())
}

/// Copies the rows of one outbox, oldest first.
async fn merge(
    keyspace: &Keyspace,
    mut sources: Vec<Source>,
    staged: &str,
    by_partition: bool,
    progress: &mut Progress,
) -> Result<(), CommandFailure> {
    let mut last_ids = BTreeMap::<u16, EntryId>::new();
    while let Some(source) = sources
        .iter_mut()
        .filter(|source| !source.page.is_empty())
        .min_by_key(|source| source.page.front().map(|entry| entry.id))
        && let Some(mut entry) = source.page.pop_front()
    {
        if source.page.is_empty() {
            source.read(keyspace, &format!("({}-{}", entry.id.0, entry.id.1)).await?;
        }
        let partition = entry.convert();
        if partition.is_none() {
            let (time, key) = (entry.id.0, &source.key);
            progress.warn(format!("failed to decode the row of {time} in {key}; nodes will quarantine it"));
        }
        let moved = partition.filter(|partition| by_partition && *partition != PARTITION_UNKEYED);
        let slot = moved.map_or(source.slot, |partition| keyspace.slot_of(&format!("partition:{partition}")));
        // The ID keeps the row's age, and must grow within a stream.
        let id = last_ids.get(&slot).map_or(entry.id, |(time, count)| entry.id.max((*time, count + 1)));
        last_ids.insert(slot, id);
        if !progress.is_dry_run() {
            let (key, id) = (keyspace.key(slot, STAGED, staged), format!("{}-{}", id.0, id.1));
            keyspace.query::<()>(cmd("XADD").arg(key).arg(id).arg(&entry.fields)).await?;
        }
        progress.advance(1);
    }
    // A slot whose rows have all moved gets an empty stream, which replaces the old one.
    for source in
        sources.iter().filter(|source| !last_ids.contains_key(&source.slot) && !progress.is_dry_run())
    {
        let key = keyspace.key(source.slot, STAGED, staged);
        keyspace.query::<()>(cmd("XADD").arg(key).arg(&["MAXLEN", "0", "0-1", "id", ""])).await?;
    }
    Ok(())
}

/// Deletes what an interrupted run has staged.
pub(super) async fn discard(keyspace: &Keyspace, run: &str) -> Result<(), CommandFailure> {
    delete(keyspace, &format!("{STAGED}:{run}")).await
}

/// Puts what this run has staged in the place of the old form.
pub(super) async fn switch(
    keyspace: &Keyspace,
    run: &str,
    progress: &mut Progress,
) -> Result<(), CommandFailure> {
    let (kind, rename) = (format!("{STAGED}:{run}"), LuaScript::new(RENAME));
    let mut scan = keyspace.scan(&kind, Some("stream"));
    while let Some(page) = scan.next().await? {
        for staged in page {
            let Some((kind, scope)) = staged.rest.split_once(':') else { continue };
            let target = keyspace.key(staged.slot, kind, scope);
            progress.advance(keyspace.invoke(&rename, &[&staged.name, &target], &[]).await?);
        }
    }
    delete(keyspace, OLD_QUARANTINED).await?;
    delete(keyspace, STAGED).await
}

async fn delete(keyspace: &Keyspace, kind: &str) -> Result<(), CommandFailure> {
    let mut scan = keyspace.scan(kind, Some("stream"));
    while let Some(page) = scan.next().await? {
        for key in page {
            keyspace.query::<()>(cmd("DEL").arg(key.name)).await?;
        }
    }
    Ok(())
}

impl Source {
    async fn read(&mut self, keyspace: &Keyspace, from: &str) -> Result<(), CommandFailure> {
        let page: Vec<Value> = keyspace
            .query(cmd("XRANGE").arg(&self.key).arg(from).arg("+").arg("COUNT").arg(PAGE_MAX))
            .await?;
        for entry in page {
            let (id, fields): (String, _) = FromRedisValue::from_redis_value(entry).map_err(failed)?;
            let parsed =
                id.split_once('-').and_then(|(time, count)| time.parse().ok().zip(count.parse().ok()));
            let id = parsed.ok_or_else(|| failed(format!("{} has the entry ID {id:?}", self.key)))?;
            self.page.push_back(Entry { id, fields });
        }
        Ok(())
    }
}

impl Entry {
    /// Rewrites the row, and returns its partition. A row that cannot be decoded stays as it is.
    fn convert(&mut self) -> Option<u8> {
        let bytes = self.fields.get_mut(3)?;
        let row: Row = rmp_serde::from_slice(bytes).ok()?;
        *bytes = rmp_serde::to_vec_named(&row).ok()?;
        Some(row.partition)
    }
}
