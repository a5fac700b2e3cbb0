//! Three nodes, their servers, and links that can be broken.
use std::{
    path::PathBuf,
    sync::{Mutex as Lock, PoisonError},
    time::Duration,
};

use convoke_conformance::{Disk, NatsCluster, TcpProxy};
use convoke_testing::servers::{NatsBuilder, NatsServer, RedisServer};
use reqwest::Client;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use crate::{
    faults::{
        planted::Planted,
        power::{nats_on, redis_on},
        store::{Store, StoreServer},
    },
    guarded,
    process::Node,
};

pub(crate) const NODES: [&str; 3] = ["node1", "node2", "node3"];
/// The node whose links can be broken.
pub(crate) const LINKED: usize = 2;

/// Lines of each node that are printed after a failure.
const TAIL: usize = 40;
/// How long one question about readiness may take.
const ASK_WITHIN: Duration = Duration::from_secs(2);
/// When a node that is not ready is given up.
const NEVER_READY: Duration = Duration::from_secs(60);

/// What a fleet stands on.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Setup {
    pub(crate) store: Store,
    pub(crate) planted: Option<Planted>,
    /// Whether the servers have disks of their own, and always sync.
    pub(crate) disks: bool,
    /// Whether NATS is a cluster of three, and the nodes keep what such a one must survive.
    pub(crate) cluster: bool,
}

/// What carries the messages.
pub(crate) enum Nats {
    One(NatsServer),
    Three(NatsCluster),
}

/// As every server should be told: a node that vanished without a word is given up after 6 s.
const PINGS: &str = "ping_interval: \"2s\"\nping_max: 2";

impl Nats {
    async fn start_or_skip(test: &str, cluster: bool, one: NatsBuilder) -> Option<Self> {
        if cluster {
            return NatsCluster::start_or_skip(test).await.map(Self::Three);
        }
        one.config_text(PINGS).start_or_skip(test).await.map(Self::One)
    }

    fn url(&self) -> String {
        match self {
            Self::One(server) => server.url(),
            Self::Three(cluster) => cluster.url(),
        }
    }

    fn first(&self) -> &NatsServer {
        match self {
            Self::One(server) => server,
            Self::Three(cluster) => &cluster.servers()[0],
        }
    }
}

pub(crate) struct Disks {
    pub(crate) nats: Disk,
    pub(crate) redis: Disk,
}

impl Disks {
    fn new_or_skip(test: &str) -> Option<Self> {
        Some(Self { nats: Disk::new_or_skip(test)?, redis: Disk::new_or_skip(test)? })
    }
}

pub(crate) struct Fleet {
    test: &'static str,
    pub(crate) nodes: [Mutex<Node>; 3],
    urls: [Lock<String>; 3],
    /// What earlier runs of each node said.
    said: [Lock<Vec<String>>; 3],
    pub(crate) nats_link: TcpProxy,
    pub(crate) store_link: Option<TcpProxy>,
    nats: Nats,
    pub(crate) store: Option<StoreServer>,
    // After the servers, so that nobody uses them any more when they go.
    disks: Option<Disks>,
    client: Client,
}

impl Fleet {
    /// Three ready nodes on servers of their own; `None` when a server is missing here.
    pub(crate) async fn start(test: &'static str, setup: Setup, effects_url: &str) -> Option<Self> {
        let disks = if setup.disks { Some(Disks::new_or_skip(test)?) } else { None };
        let (nats, redis) = match &disks {
            Some(disks) => (nats_on(&disks.nats, "always"), redis_on(&disks.redis, "always")),
            None => {
                let redis = RedisServer::builder().append_only().option("appendfsync", "always");
                (guarded::nats(), redis)
            }
        };
        let nats = Nats::start_or_skip(test, setup.cluster, nats).await?;
        let store = StoreServer::start_or_skip(test, setup.store, redis).await?;
        let nats_link = TcpProxy::to_port(nats.first().port()).await.expect("a port");
        let store_link = match &store {
            Some(store) => Some(TcpProxy::to_port(store.port()).await.expect("a port")),
            None => None,
        };
        let start = async |node: usize| {
            let linked = node == LINKED && !setup.cluster;
            let nats_url = if linked { format!("nats://{}", nats_link.address()) } else { nats.url() };
            let store_port = store_link.as_ref().filter(|_| linked).map(TcpProxy::port);
            let store = store.as_ref().map(|store| store.arguments(store_port.unwrap_or(store.port())));
            let planted = setup.planted.map(Planted::name);
            let mut arguments: Vec<_> =
                planted.iter().flat_map(|name| [crate::faults::planted::FLAG, name.as_str()]).collect();
            arguments.extend(["--node", NODES[node], "--nats", &nats_url, "--effects-url", effects_url]);
            arguments.extend(store.iter().flatten().map(String::as_str));
            arguments.extend(["--profile", if setup.cluster { "ha" } else { "fast" }]);
            Node::start(&arguments).await
        };
        let nodes: [Node; 3] = tokio::join!(start(0), start(1), start(2)).into();
        for node in &nodes {
            node.ready().await;
        }
        let urls = [0, 1, 2].map(|node: usize| Lock::new(nodes[node].url.clone()));
        let client = Client::builder().timeout(ASK_WITHIN).build().expect("a client");
        let nodes = nodes.map(Mutex::new);
        let said = Default::default();
        Some(Self { test, nodes, urls, said, nats_link, store_link, nats, store, disks, client })
    }

    /// The server that stands alone.
    pub(crate) fn nats(&self) -> &NatsServer {
        self.nats.first()
    }

    pub(crate) fn cluster(&self) -> Option<&NatsCluster> {
        match &self.nats {
            Nats::One(_) => None,
            Nats::Three(cluster) => Some(cluster),
        }
    }

    /// Waits until a cluster of servers has mended all that the last fault broke.
    ///
    /// NATS can leave a replica behind without any fault of a client. That is reported, and the checks for loss still run.
    pub(crate) async fn nats_is_whole(&self) {
        let Some(cluster) = self.cluster() else { return };
        let since = Instant::now();
        while let Err(lag) = cluster.is_whole().await {
            if since.elapsed() > NEVER_READY {
                println!("  a NATS replica is still behind after {NEVER_READY:?}: {lag}");
                return;
            }
            sleep(Duration::from_millis(200)).await;
        }
    }

    pub(crate) fn disks(&self) -> &Disks {
        self.disks.as_ref().expect("the test asked for them")
    }

    /// Where a node is now: a new run has a new port.
    pub(crate) fn url(&self, node: usize) -> String {
        self.urls[node].lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Starts a node that ended again, under its id.
    pub(crate) async fn start_again(&self, index: usize, node: &mut Node) {
        let said = [node.lines(), node.complaints()].concat();
        self.said[index].lock().unwrap_or_else(PoisonError::into_inner).extend(said);
        *node = node.start_again().await;
        self.urls[index].lock().unwrap_or_else(PoisonError::into_inner).clone_from(&node.url);
    }

    /// How long it takes until all nodes are ready; counted no further than [`NEVER_READY`].
    pub(crate) async fn recovery(&self, since: Instant) -> Duration {
        for node in 0..3 {
            while !self.is_ready(node).await && since.elapsed() < NEVER_READY {
                sleep(Duration::from_millis(25)).await;
            }
        }
        since.elapsed()
    }

    pub(crate) async fn is_ready(&self, node: usize) -> bool {
        let answer = self.client.get(format!("{}/readyz", self.url(node))).send().await;
        answer.is_ok_and(|answer| answer.status() == 200)
    }

    /// All lines of a node, over all its runs.
    pub(crate) async fn lines(&self, node: usize) -> Vec<String> {
        let mut lines = self.said[node].lock().unwrap_or_else(PoisonError::into_inner).clone();
        let process = self.nodes[node].lock().await;
        lines.extend(process.lines());
        lines.extend(process.complaints());
        lines
    }

    /// Keeps what the nodes said in files, and prints the end of it after a failure.
    pub(crate) async fn keep_logs(&self, failed: bool) {
        let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(self.test);
        let kept = std::fs::create_dir_all(&directory);
        println!("  logs of the nodes: {} ({kept:?})", directory.display());
        for (node, id) in NODES.into_iter().enumerate() {
            let lines = self.lines(node).await;
            if let Err(error) = std::fs::write(directory.join(format!("{id}.log")), lines.join("\n")) {
                println!("--- the log of {id} was not kept: {error}");
            }
            if failed {
                println!("--- {id} said in the end");
                lines.iter().skip(lines.len().saturating_sub(TAIL)).for_each(|line| println!("{line}"));
            }
        }
    }
}
