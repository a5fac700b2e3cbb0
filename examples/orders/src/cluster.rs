//! Nodes that form a cluster: one leads, gives out shipping numbers and reports; all keep the orders, when nobody else
//! does.
mod peers;

use convoke::{
    App, Error, SingletonContext,
    cluster::{Cluster, Config, Member, Secret, Timing, kv::Kv},
};
use serde_json::json;
use std::time::Duration;
use tracing::info;

use crate::{
    Repository,
    repository::ClusterOrders,
    settings::{ClusterSettings, Settings},
    shipping::Shipping,
    start_error,
};

pub use peers::{Layout, Peer};

/// The default folder for the Raft log.
const STATE: &str = "raft-state";
/// How often the leader reports on the outbox.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// Where the report lies.
pub const REPORT: &str = "report/outbox";

/// This node's part in the cluster.
#[derive(Debug, Clone)]
pub struct Membership {
    cluster: Cluster,
}

impl Membership {
    /// Starts the node of the cluster. `None`: the settings speak of none.
    ///
    /// # Errors
    /// What is wrong for good, as a sentence.
    pub async fn start(settings: &Settings) -> Result<Option<Self>, Error> {
        let cluster = &settings.own.cluster;
        if !cluster.enabled {
            return Ok(None);
        }
        let layout = Layout::of(settings).map_err(Error::start)?;
        let secret = secret(settings, &layout)?;
        let peer = layout.own();
        let state = cluster.state.as_deref().unwrap_or(STATE.as_ref()).join(&peer.name);
        let mut config =
            Config::new(format!("{}:{}", layout.listen_host(&settings.service.listen), peer.raft_port))
                .cluster(&settings.service.namespace)
                .node(&peer.name)
                .node_id(layout.own_id())
                .http(peer.url())
                .timing(timing(cluster)?)
                .persistent(state);
        config.secret = secret;
        for (id, peer) in layout.peers() {
            config = config.founder(id, Member::new(&peer.name, peer.raft()).http(peer.url()));
        }
        let cluster = Cluster::start(config).await.map_err(start_error)?;
        Ok(Some(Self { cluster }))
    }

    /// That of a node which is described and never started: it is the only member, and asks nobody.
    ///
    /// # Errors
    /// When no port of this machine is free.
    pub async fn described() -> Result<Self, Error> {
        let config =
            Config::new("127.0.0.1:0").node_id(1).founder(1, Member::new("described", "127.0.0.1:1"));
        let cluster = Cluster::start(config).await.map_err(start_error)?;
        Ok(Self { cluster })
    }

    /// The app with what the cluster adds: handlers for the leader, and the singleton that reports.
    #[must_use]
    pub fn join(&self, app: App, orders: Repository) -> App {
        let kv = self.kv();
        app.cluster(self.cluster.clone())
            .service(Shipping::new(self.kv(), orders))
            .singleton("outbox-report", move |cx| report(cx, kv.clone()))
    }

    /// Orders that the cluster keeps.
    #[must_use]
    pub fn orders(&self) -> Repository {
        std::sync::Arc::new(ClusterOrders::new(self.kv()))
    }

    /// The replicated key-value store.
    #[must_use]
    pub fn kv(&self) -> Kv {
        self.cluster.kv()
    }

    /// The cluster itself, for its locks.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }
}

/// On the leader, and there alone: writes down how far the outbox is behind. A report of a former leader is refused.
async fn report(cx: SingletonContext, kv: Kv) -> Result<(), convoke::cluster::Error> {
    let fence = cx.fence();
    info!(node = cx.node(), term = fence.term, "{} reports on the outbox in term {}", cx.node(), fence.term);
    loop {
        let waiting = cx.mediator().health().await.outbox.map(|outbox| outbox.waiting);
        let report = json!({
            "node": cx.node(),
            "term": fence.term,
            "index": fence.index,
            "outboxWaiting": waiting,
            "at": jiff::Timestamp::now(),
        });
        kv.put(REPORT, report.to_string().into_bytes()).fence(REPORT, fence.term).await?;
        tokio::time::sleep(REPORT_EVERY).await;
    }
}

/// Returns the preset, with the times that override it.
fn timing(cluster: &ClusterSettings) -> Result<Timing, Error> {
    if let Some(preset) = cluster.preset.as_ref().filter(|preset| Timing::named(preset).is_none()) {
        let preset = preset.escape_debug();
        return Err(Error::start(format!("`cluster.preset` is `{preset}`: use lan-fast, default or wan")));
    }
    // The cluster parses and checks times only as part of a whole configuration, which needs an address.
    let keys = [
        ("LocalNodeEndpoint", Some("127.0.0.1:1")),
        ("Preset", cluster.preset.as_deref()),
        ("ElectionTimeout", cluster.election_timeout.as_deref()),
        ("HeartbeatInterval", cluster.heartbeat_interval.as_deref()),
    ];
    let given =
        keys.into_iter().filter_map(|(key, text)| Some((format!("Cluster__{key}"), text?.to_owned())));
    Ok(Config::from_sources(None, given).map_err(start_error)?.timing)
}

/// What all members know and nobody else does. Nodes that are all on one machine need none; over a network anybody could
/// join without one.
fn secret(settings: &Settings, layout: &Layout) -> Result<Option<Secret>, Error> {
    match &settings.own.cluster.secret {
        Some(secret) => Secret::new(secret.expose()).map(Some).map_err(start_error),
        None if layout.is_on_loopback() => Ok(None),
        None => Err(Error::start(
            "the nodes of a cluster need a shared secret: give each the same --cluster-secret, such as the output of `openssl rand -hex 32`",
        )),
    }
}
