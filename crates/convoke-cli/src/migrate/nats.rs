//! Converts a NATS namespace to the shape of storage format 2, which nodes open as it is.
//!
//! Events, enqueued and delayed commands, dead letters and replays have the same form in both, and are not touched.
mod advisories;
mod buckets;
mod consumers;
mod foreign_ids;
mod parked;
mod parked_keys;
mod positions;
mod running_nodes;
mod server;

use std::time::Duration;

use serde_json::{Value, json};

use super::progress::Progress;
use crate::{
    CommandFailure,
    settings::{self, Settings},
};
pub(super) use foreign_ids::ForeignIds;
use parked::ParkedPlan;
pub(super) use positions::NodePositions;
use server::{Server, Stream};

/// The stream metadata that is set first and removed last. Nodes do not start while it is there.
const IN_PROGRESS: &str = "convoke-migration";
/// The stream metadata that nodes write since storage format 5.
const FORMAT: &str = "convoke-format";

/// The migration of one namespace.
pub(super) struct NatsMigration {
    namespace: Namespace,
    ack_wait: Duration,
    /// `None` if nothing is in format 1.
    parked: Option<ParkedPlan>,
    had_old_streams: bool,
}

/// A namespace on its server.
struct Namespace {
    server: Server,
    name: String,
}

impl NatsMigration {
    /// Connects, and checks that the namespace can be converted. Changes nothing.
    pub(super) async fn inspect(
        settings: &Settings,
        parked_keys: &[String],
        progress: &mut Progress,
    ) -> Result<Self, CommandFailure> {
        let transport = settings::connect(settings).await?;
        transport.client_of(&settings.namespace)?; // checks the name
        let has_domain = settings.nats.as_ref().is_some_and(|nats| nats.domain.is_some());
        let server = Server::new(transport, has_domain, progress.is_dry_run());
        let namespace = Namespace { server, name: settings.namespace.clone() };
        let others = namespace.others_in_format_1().await?;
        if let Some(other) = others.first()
            && namespace.marked_stream().await?.is_none()
        {
            return Err(CommandFailure::failed(format!(
                "cannot migrate the namespace {}: NATS has no data in it, but {other} is in format 1; pass --namespace {other}",
                namespace.name
            )));
        }
        for other in others {
            progress.warn(format!("the namespace {other} is in format 1; migrate it with --namespace"));
        }
        let mut parked = None;
        let had_old_streams = namespace.has_old_streams().await?;
        if namespace.is_format_1().await? {
            namespace.check_spelling().await?;
            running_nodes::refuse(&namespace).await?;
            parked = Some(ParkedPlan::make(&namespace, parked_keys, progress).await?);
            if settings.redis.is_none() && namespace.bucket("CLAIMS").await?.is_none() {
                progress.warn(
                    "NATS has no claims in this namespace; if your nodes keep them in Redis, add --redis",
                );
            }
        }
        Ok(Self { namespace, ack_wait: settings::nats(settings).ack_wait, parked, had_old_streams })
    }

    pub(super) fn is_needed(&self) -> bool {
        self.parked.is_some()
    }

    pub(super) async fn foreign_ids(&self) -> Result<ForeignIds<'_>, CommandFailure> {
        ForeignIds::of(&self.namespace).await
    }

    pub(super) async fn node_positions(&self) -> Result<NodePositions, CommandFailure> {
        NodePositions::of(&self.namespace).await
    }

    /// Keeps the nodes of every release from starting.
    pub(super) async fn lock(&self, progress: &mut Progress) -> Result<(), CommandFailure> {
        let namespace = &self.namespace;
        progress.step("NATS: lock out all nodes");
        let Some(marked) = namespace.marked_stream().await? else { return Ok(()) };
        let is_nodes = marked.name() == namespace.bucket_name("NODES");
        let republish =
            json!({ "src": namespace.record("NODES", ">"), "dest": format!("{}.nodes.>", namespace.name) });
        let mark = |config: &mut Value| {
            config["metadata"][IN_PROGRESS] = "1".into();
            if is_nodes {
                config["republish"] = republish; // format 2 needs it, and nodes of format 1 reject it
            }
        };
        namespace.server.edit(marked.name(), mark).await?;
        progress.advance(1);
        if self.had_old_streams && !namespace.has_old_streams().await? {
            namespace.unlock().await?; // or the upgraded nodes would stop
            return Err(CommandFailure::failed(
                "another `convoke migrate` has converted NATS meanwhile; run the command again to check that nothing is left",
            ));
        }
        running_nodes::refuse(namespace).await // one may have started since the inspection
    }

    /// Writes the new form next to the old one.
    pub(super) async fn copy(&self, progress: &mut Progress) -> Result<(), CommandFailure> {
        let namespace = &self.namespace;
        advisories::copy(namespace, progress).await?;
        buckets::copy_checkpoints(namespace, &self.node_positions().await?, progress).await?;
        buckets::copy_claims(namespace, &self.foreign_ids().await?, progress).await?;
        buckets::copy_groups(namespace, progress).await?;
        consumers::convert(namespace, self.ack_wait, progress).await?;
        match &self.parked {
            Some(parked) => parked.copy(namespace, progress).await,
            None => Ok(()),
        }
    }

    /// Removes the old form, and lets nodes start.
    pub(super) async fn finish(&self, progress: &mut Progress) -> Result<(), CommandFailure> {
        let (namespace, server) = (&self.namespace, &self.namespace.server);
        progress.step("NATS: remove the old form");
        if let Some(parked) = &self.parked {
            parked.remove_old(namespace).await?;
        }
        consumers::remove_old(namespace, progress).await?;
        buckets::remove_old(namespace, progress).await?;
        server.remove(&format!("STREAM.DELETE.{}", namespace.stream_name("GIVEN_UP")), &json!({})).await?;
        progress.step("NATS: let nodes start");
        namespace.unlock().await?;
        progress.advance(1);
        Ok(())
    }
}

impl Namespace {
    fn stream_name(&self, suffix: &str) -> String {
        format!("{}_{suffix}", self.name.to_ascii_uppercase())
    }

    fn bucket_name(&self, suffix: &str) -> String {
        format!("KV_{}", self.stream_name(suffix))
    }

    /// The subject of a record in a bucket.
    fn record(&self, bucket: &str, name: &str) -> String {
        format!("$KV.{}.{name}", self.stream_name(bucket))
    }

    async fn stream(&self, suffix: &str) -> Result<Option<Stream>, CommandFailure> {
        self.server.stream(&self.stream_name(suffix)).await
    }

    async fn bucket(&self, suffix: &str) -> Result<Option<Stream>, CommandFailure> {
        self.server.stream(&self.bucket_name(suffix)).await
    }

    /// The stream on which nodes look for [`IN_PROGRESS`]. Stores without a transport have no bucket of nodes.
    async fn marked_stream(&self) -> Result<Option<Stream>, CommandFailure> {
        match self.bucket("NODES").await? {
            None => self.bucket("CLAIMS").await,
            nodes => Ok(nodes),
        }
    }

    async fn is_format_1(&self) -> Result<bool, CommandFailure> {
        if let Some(marked) = self.marked_stream().await? {
            let metadata = &marked.config["metadata"];
            if !metadata[IN_PROGRESS].is_null() {
                return Ok(true);
            }
            if !metadata[FORMAT].is_null() {
                return Ok(false);
            }
            if marked.name() == self.bucket_name("NODES") && marked.config["republish"].is_null() {
                return Ok(true);
            }
        }
        self.has_old_streams().await
    }

    /// Returns `true` until a migration has removed the old form.
    async fn has_old_streams(&self) -> Result<bool, CommandFailure> {
        Ok(self.stream("GIVEN_UP").await?.is_some() || self.bucket("MARKS").await?.is_some())
    }

    /// Stream names are in upper case, so they also match a namespace whose subjects are spelled differently.
    async fn check_spelling(&self) -> Result<(), CommandFailure> {
        let Some(events) = self.stream("EVENTS").await? else { return Ok(()) };
        let stored = events.config["subjects"][0].as_str().and_then(|subject| subject.split('.').next());
        match stored.filter(|stored| *stored != self.name) {
            Some(stored) => Err(CommandFailure::failed(format!(
                "cannot migrate the namespace {}: its nodes spell it `{stored}`; pass --namespace {stored}",
                self.name
            ))),
            None => Ok(()),
        }
    }

    async fn unlock(&self) -> Result<(), CommandFailure> {
        let Some(marked) = self.marked_stream().await? else { return Ok(()) };
        let unmark = |config: &mut Value| {
            if let Some(metadata) = config["metadata"].as_object_mut() {
                metadata.remove(IN_PROGRESS);
            }
        };
        self.server.edit(marked.name(), unmark).await
    }

    /// Names the account's other namespaces in format 1, because a run for the wrong one would look like a success.
    async fn others_in_format_1(&self) -> Result<Vec<String>, CommandFailure> {
        let advisories = json!({ "subject": format!("{}.>", advisories::SUBJECT) });
        let names: Value = self.server.ask("STREAM.NAMES", &advisories).await?.unwrap_or_default();
        let names = names["streams"].as_array().into_iter().flatten();
        let all = names.filter_map(|name| name.as_str()?.strip_suffix("_GIVEN_UP"));
        Ok(all.filter(|other| !other.eq_ignore_ascii_case(&self.name)).map(str::to_ascii_lowercase).collect())
    }
}
