//! What handlers staged: recorded in one script with their outcome, and handed to one relay at a time.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use convoke_core::{
    BoxFuture,
    backend::{
        outbox::{
            AwaitedRows, CommitReceipt, Committed, CompletionRecord, OutboxCommit, OutboxStore, RelayOwner,
            RelaySettings, RoutingKey, RowBatch, RowResult, RowsBySlot, SlotLease, SlotState, SplitCommit,
            StagedRow, Writes,
        },
        store::StoreError,
    },
};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::claims::ms;
use crate::commit::Commit;
use crate::inbox::add_checkpoint;
use crate::pool::RedisOperation;
use crate::reply::{ReplyParts, unexpected};
use crate::script::{LuaScript, ScriptCall};
use crate::slot::Slot;
use crate::stores::Stores;

static COMMIT: LazyLock<LuaScript> = LazyLock::new(|| LuaScript::on_claims(include_str!("lua/commit.lua")));
static TAKE: LazyLock<LuaScript> = LazyLock::new(|| with_batch(include_str!("lua/outbox_take.lua")));
static SETTLE: LazyLock<LuaScript> = LazyLock::new(|| with_batch(include_str!("lua/outbox_settle.lua")));
static GIVE_BACK: LazyLock<LuaScript> =
    LazyLock::new(|| LuaScript::new(include_str!("lua/outbox_give_back.lua")));

/// The time for which a commit without a record is remembered: longer than a call is repeated.
const CALL_RETENTION: Duration = Duration::from_secs(120);

impl OutboxStore for Stores {
    fn slots(&self) -> u16 {
        self.inner.keys.slots()
    }

    fn tag(&self, routing: RoutingKey<'_>) -> Option<String> {
        Some(self.slot_of_route(routing).tag())
    }

    fn check(&self, writes: &Writes, routing: RoutingKey<'_>) -> Result<(), StoreError> {
        let writes = commit_in(writes)?;
        Commit::check_all(&[writes])?;
        if !self.is_cluster() {
            return Ok(());
        }
        let slot = writes.slot(self.inner.keys.slots())?;
        let wanted = self.slot_of_route(routing);
        if slot != wanted && !matches!(routing, RoutingKey::Text(_)) {
            let (found, wanted) = (slot.tag(), wanted.tag());
            return Err(StoreError::refused(format!(
                "these writes have the hash tag {found}, but the outcome has {wanted}: include `cx.commit_tag()` in \
                 the keys"
            )));
        }
        Ok(())
    }

    fn conditions_digest(&self, writes: &[Writes]) -> Option<u64> {
        Some(Commit::conditions_digest(writes.iter().filter_map(Writes::get)))
    }

    fn commit<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        commit: OutboxCommit<'a>,
    ) -> BoxFuture<'a, Result<Committed, StoreError>> {
        Box::pin(async move { self.commit_now(outbox, commit, false).await.map(SplitCommit::into_one_slot) })
    }

    fn commit_by_key<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        commit: OutboxCommit<'a>,
    ) -> BoxFuture<'a, Result<SplitCommit, StoreError>> {
        // A script in a Redis Cluster reaches one hash slot, so the rows cannot be split there.
        Box::pin(self.commit_now(outbox, commit, !self.is_cluster()))
    }

    fn take<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot: u16,
    ) -> BoxFuture<'a, Result<SlotState, StoreError>> {
        Box::pin(async move {
            let keys = self.inner.keys.outbox(&outbox.scope, Slot::new(slot));
            let take = TAKE
                .call(&[&keys.rows, &keys.lease, &keys.set_aside])
                .replicated_if(has_rows)
                .text(outbox.relay);
            let take = take.text(ms(outbox.lease)).text(outbox.batch_max).text(RowBatch::BYTES_MAX);
            slot_state(self.run(take).await?)
        })
    }

    fn settle<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot_lease: SlotLease,
        rows: &'a [RowResult],
    ) -> BoxFuture<'a, Result<SlotState, StoreError>> {
        Box::pin(async move {
            let keys = self.inner.keys.outbox(&outbox.scope, Slot::new(slot_lease.slot));
            let settle = SETTLE
                .call(&[&keys.rows, &keys.lease, &keys.set_aside])
                .replicated_if(has_rows)
                .text(outbox.relay);
            let settle = settle.text(slot_lease.fence).text(ms(outbox.lease)).text(outbox.batch_max);
            let settle = settle.text(RowBatch::BYTES_MAX).text(rows.len());
            let settle = rows.iter().fold(settle, |settle, RowResult { place, set_aside }| {
                settle.text(place).bytes(set_aside.as_deref().map_or(b"", problem))
            });
            slot_state(self.run(settle).await?)
        })
    }

    fn give_back<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot_lease: SlotLease,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let keys = self.inner.keys.outbox(&outbox.scope, Slot::new(slot_lease.slot));
            let give_back = GIVE_BACK.call(&[&keys.lease]).text(outbox.relay).text(slot_lease.fence);
            self.run(give_back).await.map(drop)
        })
    }

    fn drained<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move { self.drained_for(outbox, &AwaitedRows::all(), deadline).await })
    }

    fn drained_for<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        awaited: &'a AwaitedRows,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let late = |_| StoreError::unavailable("the outbox has not published its messages in time");
            timeout_at(deadline, self.wait_until_drained(outbox, awaited)).await.map_err(late)?
        })
    }
}

impl Stores {
    async fn commit_now(
        &self,
        outbox: &RelaySettings,
        commit: OutboxCommit<'_>,
        by_key: bool,
    ) -> Result<SplitCommit, StoreError> {
        let OutboxCommit { record, rows, writes } = commit;
        let writes = writes.iter().map(commit_in).collect::<Result<Vec<_>, _>>()?;
        let slot = self.slot_of(&commit, &writes)?;
        if rows.iter().any(|row| row.bytes.len() > StagedRow::BYTES_MAX) {
            return Err(StoreError::refused("a row of the outbox is larger than 8 MiB"));
        }
        let key = self.record_key(record, slot);
        let slots = if by_key {
            commit.rows_by_slot(slot.number(), |slot_key| self.inner.keys.slot_of(slot_key).number())
        } else {
            commit.rows_in_slot(slot.number())
        };
        let outbox_keys: Vec<_> =
            slots.keys().map(|&slot| self.inner.keys.outbox(&outbox.scope, Slot::new(slot))).collect();
        let mut keys = vec![&*key];
        keys.extend(outbox_keys.iter().flat_map(|keys| [&*keys.rows, &*keys.lease]));
        writes.iter().for_each(|commit| commit.add_keys(&mut keys));
        let call = self.add_record(COMMIT.call(&keys).replicated(), &key, record)?;
        let call = call.text(outbox.relay).text(ms(outbox.lease)).text(outbox.rows_max).text(slots.len());
        let call = slots.values().fold(call, |call, rows| {
            rows.iter().fold(call.text(rows.len()), |call, row| call.text(row.id).bytes(&row.bytes))
        });
        let call = call.text(writes.iter().map(|commit| commit.len()).sum::<usize>());
        let call = writes.iter().fold(call, |call, commit| commit.add_parts(call, &keys));
        self.inner.layout.confirm().await?;
        let script = RedisOperation::Script(&call);
        let reply = self.inner.link.repeated_with(Instant::now(), commit.extra_time(), script).await?;
        committed(ReplyParts::new(reply), slots)
    }

    fn record_key(&self, record: CompletionRecord<'_>, slot: Slot) -> String {
        match record {
            CompletionRecord::Claim { key, .. } => self.inner.keys.claim(key),
            CompletionRecord::Checkpoint { scope, .. } => self.inner.keys.checkpoint(scope),
            CompletionRecord::Alone { call, .. } => self.inner.keys.call(call, slot),
        }
    }

    /// Adds the kind of the record and its values. A claim has six; the others are filled up with empty ones.
    fn add_record<'a>(
        &self,
        call: ScriptCall<'a>,
        key: &str,
        record: CompletionRecord<'_>,
    ) -> Result<ScriptCall<'a>, StoreError> {
        let pad = |call: ScriptCall<'a>, values| (0..values).fold(call, |call, _| call.bytes(b""));
        Ok(match record {
            CompletionRecord::Claim { key: claim, holder, outcome, retention } => {
                let retention = self.inner.memory.retention(claim, retention);
                self.add_outcome(call.text("claim"), key, holder, outcome, retention)?
            }
            CompletionRecord::Checkpoint { record, expected, .. } => {
                let call = add_checkpoint(call.text("checkpoint"), record, expected)?;
                pad(call, 2)
            }
            CompletionRecord::Alone { .. } => pad(call.text("alone").text(ms(CALL_RETENTION)), 5),
        })
    }

    fn slot_of(&self, commit: &OutboxCommit<'_>, writes: &[&Commit]) -> Result<Slot, StoreError> {
        // A script in a Redis Cluster reaches one hash slot, so there the rows have to lie beside the claim.
        let slot_key = if self.is_cluster() { None } else { commit.message_slot_key() };
        let routing = match commit.record {
            CompletionRecord::Claim { key, .. } => {
                slot_key.as_deref().map_or(RoutingKey::Claim(key), RoutingKey::Text)
            }
            CompletionRecord::Checkpoint { scope, .. } => RoutingKey::Checkpoint(scope),
            CompletionRecord::Alone { slot_key, .. } => RoutingKey::Text(slot_key),
        };
        Commit::check_all(writes)?;
        let mut slot = None;
        for write in writes.iter().filter(|_| self.is_cluster()) {
            let found = write.slot(self.inner.keys.slots())?;
            if *slot.get_or_insert(found) != found {
                return Err(StoreError::refused("the writes of one handler have several hash tags"));
            }
        }
        let wanted = self.slot_of_route(routing);
        match (slot, routing) {
            (Some(slot), RoutingKey::Text(_)) => Ok(slot),
            (Some(slot), _) if slot != wanted => {
                Err(StoreError::refused("the writes and the outcome have different hash tags"))
            }
            _ => Ok(wanted),
        }
    }

    fn slot_of_route(&self, routing: RoutingKey<'_>) -> Slot {
        let keys = &self.inner.keys;
        match routing {
            RoutingKey::Claim(key) => keys.slot_of_claim(key),
            RoutingKey::Checkpoint(text) | RoutingKey::Text(text) => keys.slot_of(text),
        }
    }
}

fn with_batch(source: &str) -> LuaScript {
    LuaScript::new(&[source, include_str!("lua/outbox_batch.lua")].concat())
}

fn commit_in(writes: &Writes) -> Result<&Commit, StoreError> {
    writes.get().ok_or_else(|| {
        StoreError::refused("the Redis stores only support writes in a `convoke_redis::Commit`")
    })
}

fn committed(mut reply: ReplyParts, slots: RowsBySlot) -> Result<SplitCommit, StoreError> {
    let state: String = reply.next()?;
    match &*state {
        "stored" => {
            let version = reply.next()?;
            let stored = slots.into_iter().map(|(slot, rows)| {
                let (waiting, relay, fence): (u64, String, u64) =
                    (reply.next()?, reply.next()?, reply.next()?);
                let relay = match &*relay {
                    "yours" => {
                        let places = rows.iter().map(|_| reply.next()).collect::<Result<_, _>>()?;
                        RelayOwner::Yours { fence, places }
                    }
                    "take" => RelayOwner::Take,
                    _ => RelayOwner::Others,
                };
                Ok((CommitReceipt { version, slot, waiting, relay }, rows))
            });
            stored.collect::<Result<_, _>>().map(SplitCommit::Stored)
        }
        "fenced" => Ok(SplitCommit::Fenced),
        "condition" => Ok(SplitCommit::Conflict),
        "full" => Ok(SplitCommit::Full),
        "conflict" => Err(StoreError::conflict()),
        "refused" => {
            let (command, key): (String, String) = (reply.next()?, reply.next()?);
            Err(StoreError::refused(format!("{key:?} holds a value that {command} cannot change")))
        }
        "denied" => {
            let (command, key): (String, String) = (reply.next()?, reply.next()?);
            let command = command.to_lowercase();
            Err(StoreError::refused(format!(
                "the user may not run {command} on {key:?}: allow `+{command}` and the key in the access list of Redis"
            )))
        }
        _ => Err(unexpected(state)),
    }
}

/// Returns `true` if rows follow the four numbers of a slot's state. Rows that a failover could lose must not be published.
fn has_rows(reply: &redis::Value) -> bool {
    reply.as_sequence().is_some_and(|parts| parts.len() > 4)
}

fn slot_state(mut reply: ReplyParts) -> Result<SlotState, StoreError> {
    let (waiting, oldest, set_aside): (u64, i64, u64) = (reply.next()?, reply.next()?, reply.next()?);
    let fence: u64 = reply.next()?;
    let mut rows = Vec::with_capacity(reply.len() / 3);
    while reply.len() > 0 {
        let (place, id, bytes): (String, String, Vec<u8>) = (reply.next()?, reply.next()?, reply.next()?);
        let id = Uuid::try_parse(&id).map_err(unexpected)?;
        rows.push((place, StagedRow { id, bytes: Bytes::from(bytes) }));
    }
    let oldest = u64::try_from(oldest).ok().map(Duration::from_millis);
    let batch = (fence > 0 && !rows.is_empty()).then_some(RowBatch { fence, rows });
    Ok(SlotState { waiting, oldest, set_aside, batch })
}

/// Why a row was put aside, as it is stored: never empty, and not longer than a person reads.
fn problem(text: &str) -> &[u8] {
    const BYTES_MAX: usize = 1000;
    let end = text.floor_char_boundary(BYTES_MAX);
    if end == 0 { b"unknown" } else { &text.as_bytes()[..end] }
}
