//! Converts claims and checkpoints. Each changes in one atomic step, and keeps its expiry.
use std::time::Duration;

use convoke_redis::{LuaScript, cmd};
use futures_util::future::try_join_all;
use uuid::Uuid;

use super::keyspace::{Key, Keyspace};
use crate::{
    CommandFailure,
    migrate::{
        nats::{ForeignIds, NodePositions},
        progress::Progress,
    },
};

const RENAME_CHECKPOINT: &str = "if redis.call('EXISTS', KEYS[1]) == 0 then return 0 end \
    if ARGV[1] ~= 'dry' then redis.call('HSET', KEYS[1], 'record', ARGV[2]) redis.call('RENAME', KEYS[1], KEYS[2]) end \
    return 1";

pub(super) async fn convert_claims(
    keyspace: &Keyspace,
    abandoned: Duration,
    foreign: Option<&ForeignIds<'_>>,
    progress: &mut Progress,
) -> Result<(), CommandFailure> {
    progress.step("Redis: convert claims");
    let (script, abandoned) = (LuaScript::new(include_str!("claim.lua")), abandoned.as_millis().to_string());
    let arguments = [mode(progress), abandoned.as_bytes()];
    let foreign = foreign.filter(|_| !progress.is_dry_run());
    let mut scan = keyspace.scan("claim", None);
    while let Some(page) = scan.next().await? {
        let convert = async |claim: &Key| {
            let converted: u64 = keyspace.invoke(&script, &[&claim.name], &arguments).await?;
            if let Some(foreign) = foreign {
                copy_if_foreign(keyspace, claim, foreign).await?;
            }
            Ok::<_, CommandFailure>(converted)
        };
        progress.advance(try_join_all(page.iter().map(convert)).await?.into_iter().sum());
    }
    Ok(())
}

/// Copies the claim of a message from a plain NATS client to the ID that the message has now.
async fn copy_if_foreign(
    keyspace: &Keyspace,
    claim: &Key,
    foreign: &ForeignIds<'_>,
) -> Result<(), CommandFailure> {
    let Some((scope, id)) = scope_and_id(&claim.rest) else { return Ok(()) };
    let Some(id) = foreign.current(id).await? else { return Ok(()) };
    let ttl: i64 = keyspace.query(cmd("PTTL").arg(&claim.name)).await?;
    let record: Option<Vec<u8>> = keyspace.query(cmd("GET").arg(&claim.name)).await?;
    let Some(record) = record else { return Ok(()) };
    let slot = keyspace.slot_of(&format!("{scope}\0{id}"));
    let mut set = cmd("SET");
    set.arg(keyspace.key(slot, "claim", &format!("{}:{scope}:{id}", scope.len()))).arg(record).arg("NX");
    if ttl >= 0 {
        set.arg("PX").arg(ttl.max(1));
    }
    keyspace.query(&set).await
}

/// Reads `<length of the scope>:<scope>:<key>`, if the key is a UUID.
fn scope_and_id(text: &str) -> Option<(&str, Uuid)> {
    let (length, text) = text.split_once(':')?;
    let (scope, key) = text.split_at_checked(length.parse().ok()?)?;
    Some((scope, key.strip_prefix(':')?.parse().ok()?))
}

pub(super) async fn rename_checkpoints(
    keyspace: &Keyspace,
    positions: &NodePositions,
    progress: &mut Progress,
) -> Result<(), CommandFailure> {
    progress.step("Redis: rename checkpoints");
    let (script, mut scan) = (LuaScript::new(RENAME_CHECKPOINT), keyspace.scan("mark", Some("hash")));
    while let Some(page) = scan.next().await? {
        for mark in page {
            let record: Option<Vec<u8>> = keyspace.query(cmd("HGET").arg(&mark.name).arg("record")).await?;
            let Some(record) = record else { continue };
            let record = positions.added_to(&mark.rest, &record).unwrap_or(record);
            let (inbox, arguments) =
                (keyspace.key(mark.slot, "inbox", &mark.rest), [mode(progress), &record[..]]);
            progress.advance(keyspace.invoke(&script, &[&mark.name, &inbox], &arguments).await?);
        }
    }
    Ok(())
}

fn mode(progress: &Progress) -> &'static [u8] {
    if progress.is_dry_run() { b"dry" } else { b"write" }
}
