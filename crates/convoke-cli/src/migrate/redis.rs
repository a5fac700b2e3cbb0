//! Converts the keys under one Redis prefix to layout 2.
//!
//! The key `<prefix>:layout` records how far the migration is. Nodes of every release reject the two values in between.
//!
//! | Value | State |
//! |---|---|
//! | `1 partitions=N` | Nothing has changed. |
//! | `migrating partitions=N copying <run>` | Claims and checkpoints are being converted. A second run starts the outboxes again. |
//! | `migrating partitions=N switching <run>` | The new outboxes are complete. A second run continues to rename them. |
//! | `2 partitions=N` | The migration is complete. |
mod keyspace;
mod outbox;
mod records;

use std::time::Duration;

use convoke_redis::{Config, Connection, LuaScript, cmd};
use uuid::Uuid;

use super::{
    nats::{NatsMigration, NodePositions},
    progress::Progress,
};
use crate::CommandFailure;
use keyspace::{Keyspace, failed};

/// The longest time that one command may take. A page of claims is sent at once.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const SWAP: &str = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end \
    redis.call('SET', KEYS[1], ARGV[2]) return 1";

/// The migration of one key prefix.
pub(super) struct RedisMigration {
    keyspace: Keyspace,
    abandoned_retention: Duration,
    /// The value of the layout key, as last read or written.
    layout: String,
    /// Names the staged outboxes, so that two runs at once cannot mix their rows.
    run: String,
    /// The run that was interrupted while it was copying.
    interrupted: Option<String>,
    is_switching: bool,
}

impl RedisMigration {
    /// Connects and reads the layout. Returns `None` if there is nothing to convert. Changes nothing.
    pub(super) async fn inspect(
        config: &Config,
        progress: &mut Progress,
    ) -> Result<Option<Self>, CommandFailure> {
        let timeout = config.command_timeout.max(CALL_TIMEOUT);
        let connection =
            Connection::__unchecked(&config.clone().command_timeout(timeout).attempt_timeout(timeout))
                .await?;
        let key = format!("{}:layout", config.key_prefix);
        let layout: Option<String> = connection.query(cmd("GET").arg(&key)).await.map_err(failed)?;
        let Some(layout) = layout else {
            progress.warn(format!(
                "Redis has no key {key}; if your nodes have used it, check `redis.key_prefix`"
            ));
            return Ok(None);
        };
        let unknown = || {
            CommandFailure::failed(format!(
                "cannot migrate Redis: {key} is `{layout}`, which this release does not know; use a newer `convoke`"
            ))
        };
        let new_run = Uuid::now_v7().simple().to_string();
        let (partitions, run, interrupted, is_switching) = match layout.split(' ').collect::<Vec<_>>()[..] {
            ["2", ..] => return Ok(None),
            ["1", partitions] => (partitions, new_run, None, false),
            ["migrating", partitions, "copying", run] => (partitions, new_run, Some(run.to_owned()), false),
            ["migrating", partitions, "switching", run] => (partitions, run.to_owned(), None, true),
            _ => return Err(unknown()),
        };
        let partitions = partitions.strip_prefix("partitions=").and_then(|count| count.parse().ok());
        let partitions = partitions.filter(|count| *count > 0).ok_or_else(unknown)?;
        let keyspace = Keyspace::new(connection, &config.key_prefix, partitions).await?;
        let abandoned_retention = config.abandoned_retention;
        Ok(Some(Self { keyspace, abandoned_retention, layout, run, interrupted, is_switching }))
    }

    /// Returns `true` if an earlier run has locked out the nodes.
    pub(super) fn has_begun(&self) -> bool {
        self.is_switching || self.interrupted.is_some()
    }

    /// Fails if a client that behaves like a node is connected. Redis cannot tell which prefix a client uses.
    pub(super) async fn refuse_clients(&self) -> Result<(), CommandFailure> {
        let hint = "if no node uses this key prefix any more, add --shared-redis";
        let clients: String = self.keyspace.query(cmd("CLIENT").arg("LIST")).await.map_err(|error| {
            CommandFailure::failed(format!("failed to look for running nodes ({error}); {hint}"))
        })?;
        let field = |client: &'_ str, name: &str| {
            client.split(' ').find_map(|field| field.strip_prefix(name)).unwrap_or_default().to_owned()
        };
        let own = clients.lines().find(|client| field(client, "cmd=").starts_with("client"));
        let database = own.map(|own| field(own, "db="));
        let node = clients.lines().find(|client| {
            ["eval", "evalsha", "ping", "subscribe"].contains(&&*field(client, "cmd="))
                && field(client, "resp=") == "3"
                && database.as_ref().is_none_or(|database| *database == field(client, "db="))
        });
        node.map_or(Ok(()), |node| {
            Err(CommandFailure::failed(format!(
                "cannot migrate Redis: a node seems to be still running at {}; stop all nodes first, or, {hint}",
                field(node, "addr=")
            )))
        })
    }

    /// Keeps the nodes of every release from starting.
    pub(super) async fn lock(&mut self, progress: &mut Progress) -> Result<(), CommandFailure> {
        if self.is_switching {
            return Ok(());
        }
        progress.step("Redis: lock out all nodes");
        self.set_layout("migrating", Some("copying"), progress).await?;
        progress.advance(1);
        match &self.interrupted {
            Some(run) if !progress.is_dry_run() => outbox::discard(&self.keyspace, run).await,
            _ => Ok(()),
        }
    }

    /// Converts claims and checkpoints, and writes the new outboxes next to the old ones.
    pub(super) async fn copy(
        &self,
        nats: Option<&NatsMigration>,
        progress: &mut Progress,
    ) -> Result<(), CommandFailure> {
        if self.is_switching {
            return Ok(());
        }
        let (foreign, positions) = match nats {
            Some(nats) => (Some(nats.foreign_ids().await?), nats.node_positions().await?),
            None => (None, NodePositions::default()),
        };
        outbox::stage(&self.keyspace, &self.run, progress).await?;
        records::convert_claims(&self.keyspace, self.abandoned_retention, foreign.as_ref(), progress).await?;
        records::rename_checkpoints(&self.keyspace, &positions, progress).await
    }

    /// Replaces the old outboxes, and lets nodes start.
    pub(super) async fn finish(&mut self, progress: &mut Progress) -> Result<(), CommandFailure> {
        progress.step("Redis: replace the old outboxes");
        if !progress.is_dry_run() {
            self.set_layout("migrating", Some("switching"), progress).await?;
            outbox::switch(&self.keyspace, &self.run, progress).await?;
        }
        progress.step("Redis: let nodes start");
        self.set_layout("2", None, progress).await?;
        progress.advance(1);
        Ok(())
    }

    async fn set_layout(
        &mut self,
        version: &str,
        phase: Option<&str>,
        progress: &Progress,
    ) -> Result<(), CommandFailure> {
        if progress.is_dry_run() {
            return Ok(());
        }
        let phase = phase.map(|phase| format!(" {phase} {}", self.run)).unwrap_or_default();
        let (key, layout) =
            (self.keyspace.layout_key(), format!("{version} partitions={}{phase}", self.keyspace.partitions));
        let arguments = [self.layout.as_bytes(), layout.as_bytes()];
        if !self.keyspace.invoke::<bool>(&LuaScript::new(SWAP), &[&key], &arguments).await? {
            return Err(failed(format!("another `convoke migrate` has changed {key}")));
        }
        self.layout = layout;
        Ok(())
    }
}
