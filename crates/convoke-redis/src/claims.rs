//! Who runs what, and how it ended.

use std::fmt;
use std::future::pending;
use std::sync::LazyLock;
use std::time::Duration;

use convoke_core::{
    BoxFuture,
    backend::store::{
        Claim, ClaimHolder, ClaimKey, ClaimStatus, Claimed, IdempotencyStore, StoreError, StoredOutcome,
    },
};
use redis::{Cmd, RedisWrite, Value};
use tokio::time::{Instant, sleep_until, timeout_at};
use uuid::Uuid;

use crate::check::{missing, probe_writes};
use crate::keys::wake_up_number;
use crate::pool::RedisOperation;
use crate::recent_fences::{RETENTION_MIN, RecentFence};
use crate::reply::{ReplyParts, unexpected};
use crate::script::{LuaScript, ScriptCall, command_with_room};
use crate::stores::Stores;
use crate::waiters::RecordWaiter;

static CLAIM: LazyLock<LuaScript> = LazyLock::new(|| LuaScript::on_claims(include_str!("lua/claim.lua")));
static RENEW: LazyLock<LuaScript> = LazyLock::new(|| LuaScript::on_claims(include_str!("lua/renew.lua")));
static COMPLETE: LazyLock<LuaScript> =
    LazyLock::new(|| LuaScript::on_claims(include_str!("lua/complete.lua")));
static RELEASE: LazyLock<LuaScript> = LazyLock::new(|| LuaScript::on_claims(include_str!("lua/release.lua")));
static LOOK: LazyLock<LuaScript> = LazyLock::new(|| LuaScript::on_claims(include_str!("lua/look.lua")));
static FINGERPRINT: LazyLock<LuaScript> =
    LazyLock::new(|| LuaScript::on_claims(include_str!("lua/fingerprint.lua")));
static WAIT: LazyLock<LuaScript> = LazyLock::new(|| LuaScript::on_claims(include_str!("lua/wait.lua")));

impl IdempotencyStore for Stores {
    fn name(&self) -> &'static str {
        "redis"
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn claim<'a>(&'a self, key: &'a ClaimKey, claim: Claim) -> BoxFuture<'a, Result<Claimed, StoreError>> {
        Box::pin(self.claim_record(key, claim))
    }

    fn renew<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        lease: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let renew = RENEW.call(&[&self.inner.keys.claim(key)]).text(HolderText(holder));
            self.run(renew.text(ms(lease))).await?.next()
        })
    }

    fn complete<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        outcome: StoredOutcome,
        retention: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let record = self.inner.keys.claim(key);
            let retention = self.inner.memory.retention(key, retention);
            let complete = COMPLETE.call(&[&record]).replicated();
            self.run(self.add_outcome(complete, &record, holder, &outcome, retention)?).await?.next()
        })
    }

    fn release<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        remembered: Duration,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let record = self.inner.keys.claim(key);
            let release = RELEASE.call(&[&record]).text(HolderText(holder));
            let release = release.text(ms(self.inner.abandoned_retention.max(remembered)));
            self.run(self.add_wake_up(release, &record)).await.map(drop)
        })
    }

    fn changed<'a>(&'a self, key: &'a ClaimKey, wait: Duration) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let deadline = Instant::now() + wait;
            // Whether it changed or the time is up is the same to the caller.
            let _ = timeout_at(deadline, self.until_changed(&self.inner.keys.claim(key))).await;
        })
    }

    fn fingerprint<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<Option<u128>, StoreError>> {
        Box::pin(async move {
            let hex: String = self.run(FINGERPRINT.call(&[&self.inner.keys.claim(key)])).await?.next()?;
            Ok(u128::from_str_radix(&hex, 16).ok())
        })
    }

    fn look<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<ClaimStatus, StoreError>> {
        Box::pin(async move {
            let mut reply =
                self.run(LOOK.call(&[&self.inner.keys.claim(key)]).replicated_if(has_outcome)).await?;
            let state: String = reply.next()?;
            match &*state {
                "absent" => Ok(ClaimStatus::Absent),
                "held" | "free" => {
                    let (fence, message_id): (u64, String) = (reply.next()?, reply.next()?);
                    let message_id = Uuid::try_parse(&message_id).map_err(unexpected)?;
                    Ok(ClaimStatus::unfinished(message_id, fence, state == "held"))
                }
                "replied" | "rejected" => outcome(&state, reply).map(ClaimStatus::Done),
                _ => Err(unexpected(state)),
            }
        })
    }

    fn ping(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.vet().await?;
            self.inner.layout.confirm().await?;
            // More than a PING: a user whose rights were taken away serves nothing.
            let missing = missing(&self.inner.link, &self.inner.keys).await?;
            if let Some(finding) = missing {
                return Err(StoreError::refused(finding.to_string()));
            }
            probe_writes(&self.inner.link, &self.inner.keys).await?;
            self.inner.memory.read(&self.inner.link).await;
            Ok(())
        })
    }

    fn warning(&self) -> Option<String> {
        self.inner.memory.gauge.warning()
    }
}

impl Stores {
    /// Claims a new key with one `SET` when its slot has a recent fence, and every other key with the script.
    async fn claim_record(&self, key: &ClaimKey, claim: Claim) -> Result<Claimed, StoreError> {
        let (began, mut stale_fence) = (Instant::now(), None);
        self.inner.layout.confirm().await?;
        // An exclusive key is claimed again and again, so just after Redis was emptied, a shared fence could be one that it has had.
        if !key.is_exclusive_key()
            && let Some(recent) = self.inner.recent_fences.get(self.inner.keys.slot_of_claim(key))
        {
            let set = self.set_nx_claim(key, claim, recent.fence);
            match self.inner.link.one_attempt(RedisOperation::Command(&set)).await {
                Ok(Value::Okay) if !recent.is_stale() => {
                    return Ok(Claimed::Owned {
                        fence: recent.fence,
                        message_id: claim.message_id,
                        attempt: 1,
                    });
                }
                Ok(Value::Nil) => {} // the key has a record
                // The record was written late, or may still be. The script also tells a stored outcome when a full Redis refuses `SET`.
                _ => stale_fence = Some(recent.fence),
            }
        }
        self.claim_by_script(key, claim, stale_fence, began).await
    }

    /// The command that writes the record of a first attempt unless the key has one. `lua/claim_record.lua` describes the text.
    fn set_nx_claim(&self, key: &ClaimKey, claim: Claim, fence: u64) -> Cmd {
        let Claim { owner, message_id, fingerprint, lease } = claim;
        let (holder, lease, abandoned_ms) =
            (HolderText(ClaimHolder { owner, fence }), ms(lease), ms(self.inner.abandoned_retention));
        let mut set = command_with_room();
        set.arg("SET").arg(self.inner.keys.claim(key));
        set.write_arg_fmt(format_args!(
            "running {holder} 1 {fingerprint:032x} {message_id} {abandoned_ms} 0 {lease}"
        ));
        set.arg("NX").arg("PX").write_arg_fmt(lease + abandoned_ms);
        set
    }

    /// Claims a key or finds out how it stands. A record that this owner wrote with `stale_fence` gets a new fence.
    async fn claim_by_script(
        &self,
        key: &ClaimKey,
        claim: Claim,
        stale_fence: Option<u64>,
        began: Instant,
    ) -> Result<Claimed, StoreError> {
        let keys = &self.inner.keys;
        let call = CLAIM.call(&[&keys.claim(key), &keys.fence(key)]).text(claim.owner).text(claim.message_id);
        let call = call.text(format_args!("{:032x}", claim.fingerprint));
        let call = call.text(ms(claim.lease)).text(ms(self.inner.abandoned_retention));
        let call = call.text(stale_fence.unwrap_or(0)).replicated_if(has_outcome);
        let reply = self.inner.link.repeated_with(began, Duration::ZERO, RedisOperation::Script(&call));
        let mut reply = ReplyParts::new(reply.await?);
        let state: String = reply.next()?;
        match &*state {
            "owned" | "owned before" => {
                let fence = reply.next()?;
                if state == "owned" {
                    self.inner
                        .recent_fences
                        .set(keys.slot_of_claim(key), RecentFence { fence, requested_at: began });
                }
                let message_id: String = reply.next()?;
                let message_id = Uuid::try_parse(&message_id).map_err(unexpected)?;
                Ok(Claimed::Owned { fence, message_id, attempt: reply.next()? })
            }
            "replied" | "rejected" => outcome(&state, reply).map(Claimed::Done),
            "busy" => Ok(Claimed::Busy { remaining: Duration::from_millis(reply.next()?) }),
            "mismatch" => Ok(Claimed::Mismatch),
            _ => Err(unexpected(state)),
        }
    }

    /// Adds how a run ended: the holder, the state in which it ends, the answer, for how long it is kept, and what wakes
    /// those who wait.
    pub(crate) fn add_outcome<'a>(
        &self,
        call: ScriptCall<'a>,
        record: &str,
        holder: ClaimHolder,
        outcome: &StoredOutcome,
        retention: Duration,
    ) -> Result<ScriptCall<'a>, StoreError> {
        if outcome.answer.len() > StoredOutcome::BYTES_MAX {
            let (len, max) = (outcome.answer.len(), StoredOutcome::BYTES_MAX);
            return Err(StoreError::refused(format!("a reply of {len} bytes is larger than {max}")));
        }
        let state = if outcome.rejected { "rejected" } else { "replied" };
        let call = call.text(HolderText(holder)).text(state);
        Ok(self.add_wake_up(call.bytes(&outcome.answer).text(ms(retention.max(RETENTION_MIN))), record))
    }

    /// Adds the wake-up channel, and what to say there of the record.
    fn add_wake_up<'a>(&self, call: ScriptCall<'a>, record: &str) -> ScriptCall<'a> {
        call.text(&self.inner.channel).text(format_args!("{:016x}", wake_up_number(record)))
    }

    /// Looks, and looks again when woken up, when the lease is over, or when the time has come: wake-ups get lost.
    async fn until_changed(&self, record: &str) {
        let waiter = self.inner.waiters.join(wake_up_number(record));
        if waiter.is_some() {
            self.inner.link.listen().await;
        }
        let mut pause = self.inner.poll_interval / 5;
        loop {
            let mut woken = std::pin::pin!(woken(waiter.as_ref()));
            // Polled once before looking: what changes after the look is heard.
            let heard_already = futures_util::poll!(woken.as_mut()).is_ready();
            let look = Instant::now() + pause;
            let next = match self.remaining(record).await {
                Ok(Duration::ZERO) => return,
                Ok(remaining) => look.min(Instant::now() + remaining),
                Err(_) => look,
            };
            if heard_already {
                return;
            }
            tokio::select! {
                () = woken => return,
                () = sleep_until(next) => {}
            }
            pause = (pause * 2).min(self.inner.poll_interval);
        }
    }

    /// For how long the record is still held; zero when there is nothing to wait for.
    async fn remaining(&self, record: &str) -> Result<Duration, StoreError> {
        self.run(WAIT.call(&[record])).await?.next().map(Duration::from_millis)
    }
}

/// Reads the rest of a reply whose state is `replied` or `rejected`.
fn outcome(state: &str, mut reply: ReplyParts) -> Result<StoredOutcome, StoreError> {
    Ok(StoredOutcome { rejected: state == "rejected", answer: reply.next::<Vec<u8>>()?.into() })
}

/// Returns `true` if a script replied with a stored outcome, which the caller will be given. A claim need not be
/// replicated: if a failover loses it, its attempt cannot commit.
fn has_outcome(reply: &Value) -> bool {
    matches!(reply.as_sequence(), Some([Value::BulkString(state), ..]) if state == b"replied" || state == b"rejected")
}

async fn woken(waiter: Option<&RecordWaiter>) {
    match waiter {
        Some(waiter) => waiter.changed.notified().await,
        None => pending().await,
    }
}

/// A holder as it stands in a record.
struct HolderText(ClaimHolder);

impl fmt::Display for HolderText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClaimHolder { owner, fence } = self.0;
        write!(f, "{owner} {fence}")
    }
}

/// The longest expiry that Redis takes, by far: beyond it a command fails.
const EXPIRY_MS_MAX: u128 = 1 << 53;

/// An expiry as Redis takes it: it has none of zero.
pub(crate) fn ms(duration: Duration) -> u128 {
    duration.as_millis().clamp(1, EXPIRY_MS_MAX)
}
