//! The keys under one prefix, on a single server or on all primaries of a cluster.
use std::{collections::BTreeMap, fmt::Display};

use convoke_redis::{
    Connection, LuaScript, Slot,
    redis::{Cmd, FromRedisValue},
};
use xxhash_rust::xxh3::xxh3_64;

use crate::CommandFailure;

/// The keys that Redis examines for one page.
const SCAN_COUNT: &[u8] = b"1000";
// These commands have no key. Inside a script, they run on the server that has the script's key.
const SCAN: &str = "return redis.call('SCAN', unpack(ARGV))";
const IDENTIFY: &str = "return { string.match(redis.call('INFO', 'server'), 'run_id:(%w+)'), \
    string.match(redis.call('INFO', 'cluster'), 'cluster_enabled:(%d)') or '0' }";

pub(super) struct Keyspace {
    connection: Connection,
    prefix: String,
    pub(super) partitions: u16,
    pub(super) is_cluster: bool,
    /// One key on each server.
    anchors: Vec<String>,
}

/// A key of the form `<prefix>:{pNN}:<kind>:<rest>`.
pub(super) struct Key {
    pub(super) name: String,
    pub(super) slot: u16,
    pub(super) rest: String,
}

/// Lists the keys of one kind. A key may appear twice.
pub(super) struct Scan<'a> {
    keyspace: &'a Keyspace,
    kind: &'a str,
    redis_type: Option<&'a str>,
    anchors: &'a [String],
    cursor: String,
}

impl Keyspace {
    pub(super) async fn new(
        connection: Connection,
        prefix: &str,
        partitions: u16,
    ) -> Result<Self, CommandFailure> {
        let mut keyspace =
            Self { connection, prefix: prefix.into(), partitions, is_cluster: false, anchors: Vec::new() };
        let (identify, mut anchors) = (LuaScript::new(IDENTIFY), BTreeMap::new());
        for slot in 0..partitions {
            let anchor = keyspace.key(slot, "probe", "");
            let (server, cluster): (String, String) = keyspace.invoke(&identify, &[&anchor], &[]).await?;
            anchors.insert(server, anchor);
            keyspace.is_cluster = cluster == "1";
            if !keyspace.is_cluster {
                break;
            }
        }
        keyspace.anchors = anchors.into_values().collect();
        Ok(keyspace)
    }

    pub(super) fn layout_key(&self) -> String {
        format!("{}:layout", self.prefix)
    }

    pub(super) fn key(&self, slot: u16, kind: &str, rest: &str) -> String {
        format!("{}:{}:{kind}:{rest}", self.prefix, Slot::new(slot).tag())
    }

    /// The slot to which the stores assign a text.
    pub(super) fn slot_of(&self, text: &str) -> u16 {
        u16::try_from(xxh3_64(text.as_bytes()) % u64::from(self.partitions)).unwrap_or_default()
    }

    pub(super) fn scan<'a>(&'a self, kind: &'a str, redis_type: Option<&'a str>) -> Scan<'a> {
        Scan { keyspace: self, kind, redis_type, anchors: &self.anchors, cursor: "0".into() }
    }

    pub(super) async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, CommandFailure> {
        self.connection.query(command).await.map_err(failed)
    }

    pub(super) async fn invoke<T: FromRedisValue>(
        &self,
        script: &LuaScript,
        keys: &[&str],
        arguments: &[&[u8]],
    ) -> Result<T, CommandFailure> {
        self.connection.invoke(script, keys, arguments).await.map_err(failed)
    }

    /// The pattern of a scan also matches keys that contain the kind later on, such as in an idempotency key.
    fn parse(&self, name: Vec<u8>, kind: &str) -> Option<Key> {
        let name = String::from_utf8(name).ok()?;
        let slot = Slot::of(&name)?.number();
        let rest = name.strip_prefix(&self.key(slot, kind, ""))?.to_owned();
        Some(Key { name, slot, rest })
    }
}

impl Scan<'_> {
    /// Returns the next page, which may be empty.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Key>>, CommandFailure> {
        let Some((anchor, others)) = self.anchors.split_first() else { return Ok(None) };
        let pattern = format!("{}:{{p*}}:{}:*", self.keyspace.prefix, self.kind);
        let mut arguments = vec![self.cursor.as_bytes(), b"MATCH", pattern.as_bytes(), b"COUNT", SCAN_COUNT];
        if let Some(redis_type) = self.redis_type {
            arguments.extend([b"TYPE".as_slice(), redis_type.as_bytes()]);
        }
        let (cursor, names): (String, Vec<Vec<u8>>) =
            self.keyspace.invoke(&LuaScript::new(SCAN), &[anchor], &arguments).await?;
        if cursor == "0" {
            self.anchors = others;
        }
        self.cursor = cursor;
        Ok(Some(names.into_iter().filter_map(|name| self.keyspace.parse(name, self.kind)).collect()))
    }
}

pub(super) fn failed(cause: impl Display) -> CommandFailure {
    CommandFailure::failed(format!(
        "failed to migrate Redis: {cause}; when the cause is fixed, run `convoke migrate` again"
    ))
}
