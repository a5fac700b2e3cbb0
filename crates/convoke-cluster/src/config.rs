mod check;
mod durability;
mod file;
mod read;
#[cfg(test)]
mod tests;
mod timing;

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

pub(crate) use check::{FOUNDER_ID_MAX, is_address, is_dialable, is_ip, name_problem};
pub use durability::Durability;
pub use timing::Timing;

use crate::{Consistency, Member, NodeId, PeerTls, Secret, join_token::JoinToken};

/// The configuration of a cluster member.
///
/// ```
/// use convoke_cluster::{Config, Member, Timing};
///
/// let config = Config::new("127.0.0.1:9081")
///     .node_id(1)
///     .founder(1, Member::new("n1", "127.0.0.1:9081"))
///     .founder(2, Member::new("n2", "127.0.0.1:9082"))
///     .founder(3, Member::new("n3", "127.0.0.1:9083"))
///     .timing(Timing::LAN_FAST)
///     .persistent("raft-state/n1");
/// assert!(config.check().is_ok());
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Config {
    /// The cluster's name. Nodes with a different name are rejected, as are nodes of another cluster with the
    /// same name. Default: `convoke`.
    pub cluster: String,
    /// This node's name. Default: its name in `founders`, or else `listen`.
    pub node: Option<String>,
    /// This node's ID among the initial members. A node that joins later is assigned an ID, and a node with
    /// stored state keeps its stored ID.
    pub node_id: Option<NodeId>,
    /// The `host:port` on which to listen for other members. Port 0 picks a free port. A DNS name is stored as
    /// a name, and other members resolve it for each connection.
    pub listen: String,
    /// The `host:port` at which other members reach this node, if it differs from `listen`, as in a
    /// container.
    pub advertise: Option<String>,
    /// The base URL of this node's HTTP server, for redirects to the leader.
    pub http: Option<String>,
    /// The initial members, which must be the same on each of them. They are read only if the node has no
    /// state yet. The member with the lowest ID must be running at bootstrap. A sole initial member first
    /// listens briefly for an existing cluster.
    #[doc(alias = "bootstrap", alias = "initial members")]
    pub founders: BTreeMap<NodeId, Member>,
    /// The addresses of members of an existing cluster to join. If there are neither initial members nor
    /// addresses, the node waits until a member [adds](crate::Cluster::add_voter) it.
    pub join: Vec<String>,
    /// Whether a node without state asks the cluster to add it. It joins as a new member, or replaces a
    /// member with the same name or address that lost its state. A removed node rejoins at its next start if
    /// it has [`join`](Self::join) addresses. Default: false.
    pub auto_join: bool,
    /// The shared secret that authenticates members. Default: none.
    pub secret: Option<Secret>,
    pub(crate) join_token: Option<JoinToken>,
    /// TLS between members. Default: none.
    pub tls: Option<PeerTls>,
    /// Whether members connect through their HTTP servers instead of a dedicated port. The servers pass the
    /// connections to [`Cluster::serve_upgraded`](crate::Cluster::serve_upgraded). Without a secret or TLS,
    /// only local connections are accepted. Default: false.
    pub upgraded: bool,
    /// The heartbeat interval and election timeouts.
    pub timing: Timing,
    /// The directory for the log and snapshots. Without one, the state is only in memory, and the node warns at
    /// startup unless you call [`in_memory`](Self::in_memory). Default: none.
    pub path: Option<PathBuf>,
    is_disposable: bool,
    /// The data directories of the stopped survivors of a cluster that permanently lost its majority. This
    /// node bootstraps a new cluster from the most complete one, and rejects members of the old cluster.
    /// Writes that only other members had are lost. It is ignored once [`path`](Self::path) holds state.
    /// Default: none.
    pub recover_from: Vec<PathBuf>,
    /// Whether [`path`](Self::path) itself is a survivor to recover from, in addition to
    /// [`recover_from`](Self::recover_from). Its old state is kept in a `lost-..` subdirectory. Every start
    /// with this option bootstraps another cluster, so tie it to a command-line flag. Default: false.
    pub recover_in_place: bool,
    /// When a log entry counts as stored. Default: when it is synced.
    pub durability: Durability,
    /// The consistency of reads that do not specify one. Default: linearizable.
    pub consistency: Consistency,
    /// The duration of the leader's lease. It cannot exceed the maximum election timeout. Default: the
    /// maximum election timeout.
    pub lease: Option<Duration>,
    /// Whether a follower forwards proposals to the leader instead of rejecting them. Default: true.
    pub forward: bool,
    /// The timeout of proposals and reads that have no deadline. Default: 5 s.
    pub forward_timeout: Duration,
    /// The maximum size of one command. Default: 1 MiB.
    pub command_bytes_max: usize,
    /// The maximum number of in-flight proposals from this node. Default: 16,384.
    pub proposals_max: usize,
    /// The number of log entries between snapshots. The same number of older entries is kept for lagging
    /// members. Default: 50,000.
    pub snapshot_every: u64,
    /// The maximum size of the log's entries. Exceeding it also triggers a snapshot, and the oldest entries
    /// are purged. Default: 64 MiB.
    pub log_bytes_max: u64,
    /// How long a stopping leader tries to transfer leadership. Default: 2 s.
    pub leave_timeout: Duration,
}

impl Config {
    /// Creates the configuration of a single in-memory node that listens on this `host:port`.
    #[must_use]
    pub fn new(listen: impl Into<String>) -> Self {
        Self {
            cluster: "convoke".to_owned(),
            node: None,
            node_id: None,
            listen: listen.into(),
            advertise: None,
            http: None,
            founders: BTreeMap::new(),
            join: Vec::new(),
            auto_join: false,
            secret: None,
            join_token: None,
            tls: None,
            upgraded: false,
            timing: Timing::DEFAULT,
            path: None,
            is_disposable: false,
            recover_from: Vec::new(),
            recover_in_place: false,
            durability: Durability::Sync,
            consistency: Consistency::Linearizable,
            lease: None,
            forward: true,
            forward_timeout: Duration::from_secs(5),
            command_bytes_max: 1024 * 1024,
            proposals_max: 16_384,
            snapshot_every: 50_000,
            log_bytes_max: 64 * 1024 * 1024,
            leave_timeout: Duration::from_secs(2),
        }
    }

    /// The address at which other members reach this node, which listens here.
    pub(crate) fn address(&self, listens: Option<SocketAddr>) -> String {
        let founder = self.node_id.and_then(|id| self.founders.get(&id));
        let given = self.advertise.clone().or_else(|| founder.map(|member| member.raft.clone()));
        given.unwrap_or_else(|| match (self.listen.rsplit_once(':'), listens) {
            // A name stays a name: what it resolves to may differ after the next start.
            (Some((name, _)), Some(listens)) if !is_ip(&self.listen) => format!("{name}:{}", listens.port()),
            (_, Some(listens)) => listens.to_string(),
            (_, None) => self.listen.clone(),
        })
    }

    /// The name of this node, which is reached at this address.
    pub(crate) fn name(&self, address: &str) -> String {
        let founder = self.node_id.and_then(|id| self.founders.get(&id));
        let given = self.node.clone().or_else(|| founder.map(|member| member.name.clone()));
        given.unwrap_or_else(|| address.to_owned())
    }

    /// Sets [`cluster`](Self::cluster).
    #[must_use]
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.cluster = name.into();
        self
    }

    /// Sets [`node`](Self::node).
    #[must_use]
    pub fn node(mut self, name: impl Into<String>) -> Self {
        self.node = Some(name.into());
        self
    }

    /// Sets [`node_id`](Self::node_id).
    #[must_use]
    pub fn node_id(mut self, id: NodeId) -> Self {
        self.node_id = Some(id);
        self
    }

    /// Sets [`advertise`](Self::advertise).
    #[must_use]
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertise = Some(address.into());
        self
    }

    /// Sets [`http`](Self::http).
    #[must_use]
    pub fn http(mut self, url: impl Into<String>) -> Self {
        self.http = Some(url.into());
        self
    }

    /// Adds an initial member to [`founders`](Self::founders).
    #[must_use]
    pub fn founder(mut self, id: NodeId, member: Member) -> Self {
        self.founders.insert(id, member);
        self
    }

    /// Adds the address of an existing member to [`join`](Self::join).
    #[must_use]
    pub fn join(mut self, address: impl Into<String>) -> Self {
        self.join.push(address.into());
        self
    }

    /// Sets [`auto_join`](Self::auto_join).
    #[must_use]
    pub fn auto_join(mut self, auto_join: bool) -> Self {
        self.auto_join = auto_join;
        self
    }

    /// Sets [`secret`](Self::secret).
    #[must_use]
    pub fn secret(mut self, secret: Secret) -> Self {
        self.secret = Some(secret);
        self
    }

    /// Sets the token that a node needs for [`auto_join`](Self::auto_join). Set it on every member, because
    /// the leader checks it. Default: none.
    ///
    /// Unlike a [`secret`](Self::secret), you can introduce it one member at a time. It keeps misconfigured
    /// nodes out, but only a secret or TLS stops a client that impersonates a member.
    #[must_use]
    pub fn join_token(mut self, token: impl AsRef<[u8]>) -> Self {
        self.join_token = Some(JoinToken::new(token.as_ref()));
        self
    }

    /// Sets [`tls`](Self::tls).
    #[must_use]
    pub fn tls(mut self, tls: PeerTls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Returns `true` if anybody who reaches this node may be a member.
    pub(crate) fn is_open(&self) -> bool {
        self.secret.is_none() && self.tls.is_none()
    }

    /// Sets [`upgraded`](Self::upgraded).
    #[must_use]
    pub fn upgraded(mut self, upgraded: bool) -> Self {
        self.upgraded = upgraded;
        self
    }

    /// Sets [`timing`](Self::timing).
    #[must_use]
    pub fn timing(mut self, timing: Timing) -> Self {
        self.timing = timing;
        self
    }

    /// Stores the log and snapshots in this directory.
    #[must_use]
    pub fn persistent(mut self, path: impl Into<PathBuf>) -> Self {
        self.path = Some(path.into());
        self
    }

    /// Keeps all state in memory, without a warning. After a restart, the node can rejoin only as a new member.
    #[must_use]
    pub fn in_memory(mut self) -> Self {
        (self.path, self.is_disposable) = (None, true);
        self
    }

    /// Returns `true` if the state is in memory, and nothing shows that this is intended. Only a disposable node, such as one in
    /// a test, listens on a random port.
    pub(crate) fn lacks_path(&self) -> bool {
        self.path.is_none() && !self.is_disposable && !self.listen.ends_with(":0")
    }

    /// Adds a survivor's data directory to [`recover_from`](Self::recover_from).
    #[must_use]
    pub fn recover_from(mut self, folder: impl Into<PathBuf>) -> Self {
        self.recover_from.push(folder.into());
        self
    }

    /// Sets [`recover_in_place`](Self::recover_in_place).
    #[must_use]
    pub fn recover_in_place(mut self, recover: bool) -> Self {
        self.recover_in_place = recover;
        self
    }

    /// Sets [`durability`](Self::durability).
    #[must_use]
    pub fn durability(mut self, durability: Durability) -> Self {
        self.durability = durability;
        self
    }

    /// Sets [`consistency`](Self::consistency).
    #[must_use]
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// Sets [`lease`](Self::lease).
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = Some(lease);
        self
    }

    /// Sets [`forward`](Self::forward).
    #[must_use]
    pub fn forward(mut self, forward: bool) -> Self {
        self.forward = forward;
        self
    }

    /// Sets [`forward_timeout`](Self::forward_timeout).
    #[must_use]
    pub fn forward_timeout(mut self, timeout: Duration) -> Self {
        self.forward_timeout = timeout;
        self
    }

    /// Sets [`command_bytes_max`](Self::command_bytes_max).
    #[must_use]
    pub fn command_bytes_max(mut self, bytes: usize) -> Self {
        self.command_bytes_max = bytes;
        self
    }

    /// Sets [`snapshot_every`](Self::snapshot_every).
    #[must_use]
    pub fn snapshot_every(mut self, entries: u64) -> Self {
        self.snapshot_every = entries;
        self
    }

    /// Sets [`log_bytes_max`](Self::log_bytes_max).
    #[must_use]
    pub fn log_bytes_max(mut self, bytes: u64) -> Self {
        self.log_bytes_max = bytes;
        self
    }

    /// Sets [`leave_timeout`](Self::leave_timeout).
    #[must_use]
    pub fn leave_timeout(mut self, timeout: Duration) -> Self {
        self.leave_timeout = timeout;
        self
    }
}
