use std::{
    collections::BTreeSet,
    io,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, RwLock},
    time::{SystemTime, UNIX_EPOCH},
};

use convoke_core::{BoxFuture, Leadership};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    time::{Duration, Instant, sleep},
};
use uuid::Uuid;

use super::{Cluster, ClusterInner, measure::ClusterGauges};
use crate::engine::runtime::watch;
use crate::{
    Config, Error, StateMachine,
    engine::{
        bootstrap::{
            NodeBootstrap, NodeDisk, NodePhase, disk_failed, put_aside_if_removed,
            superseded::check_not_superseded,
        },
        forwarded::ForwardedHandler,
        inbound::InboundService,
        log::RaftLog,
        net::{
            ConnectMembers, HttpUpgrade, LinkTiming, MemberIdentity, MemberListener, MemberTls, Net,
            PlainTcp, SecureConnection, TcpConnect,
        },
        node::Clock,
        node_file::NodeFile,
        node_log::NodeLog,
        recovery,
        snapshot::SnapshotFolder,
    },
    metrics::{KvMetrics, export},
    state::ReplicatedState,
};
#[expect(unused_imports, reason = "named in the documentation")]
use crate::{UPGRADE_PATH, UPGRADE_PROTOCOL};

/// Connections that are open at once, whoever they are from.
const CONNECTIONS_MAX: usize = 512;
/// The longest time that another one may still listen at our address.
const LISTEN_WAIT_MAX: Duration = Duration::from_secs(2);
/// The interval at which it is looked whether it ended.
const LISTEN_WAIT_STEP: Duration = Duration::from_millis(20);
/// The time for which the start waits to hear that this node is refused. Later it is an error of every call, and in the
/// log.
const REFUSAL_WITHIN: Duration = Duration::from_millis(300);

/// The world around a node, of which a simulation brings its own. A simulation brings its own.
pub(crate) struct ClusterWorld {
    pub(crate) connect: Arc<dyn ConnectMembers>,
    pub(crate) clock: Clock,
    /// The name of this run of the node.
    pub(crate) client: Uuid,
    pub(crate) disk: NodeDisk,
}

impl<M: StateMachine> Cluster<M> {
    /// Starts this node with a custom state machine. Pass the machine in its initial state. Any stored state
    /// is restored into it.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid, the port is in use or the disk is unusable. It also
    /// fails if the cluster rejects this node soon after it starts.
    pub async fn start_with(config: Config, machine: M) -> Result<Self, Error> {
        Ok(Self::of(ClusterInner::start(config, ReplicatedState::new(machine)).await?))
    }

    /// Serves another member's connection that arrived through your HTTP server, and returns when the
    /// connection ends.
    ///
    /// Call it after you respond with `101` to a `GET` of [`UPGRADE_PATH`] with `Upgrade:`
    /// [`UPGRADE_PROTOCOL`].
    ///
    /// `peer` is the client's address. Without a secret or TLS, the cluster accepts only local peers, because
    /// any HTTP client could otherwise impersonate a member.
    pub async fn serve_upgraded(
        &self,
        wire: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        peer: SocketAddr,
    ) {
        if self.inner.config.is_open() && !peer.ip().to_canonical().is_loopback() {
            tracing::warn!(%peer, "rejected a member's connection; set `secret` or `tls` on all members to allow connections from other machines");
            return;
        }
        self.inner.server.serve(Box::new(wire), &peer.to_string()).await;
    }
}

impl ClusterInner {
    /// Starts this node with a state. Boxed, as the other calls behind a [`Cluster`]: so the engine is compiled here, and not
    /// once more for each program.
    fn start(config: Config, state: ReplicatedState) -> BoxFuture<'static, Result<Arc<Self>, Error>> {
        Box::pin(Self::start_on_disk(config, state))
    }

    async fn start_on_disk(config: Config, state: ReplicatedState) -> Result<Arc<Self>, Error> {
        config.check()?;
        if let Some(lease) = config.lease.filter(|lease| *lease > config.timing.lease()) {
            let clamped = config.timing.lease();
            tracing::warn!(?lease, ?clamped, "shortened the lease to fit the election timeout");
        }
        if config.lacks_path() {
            tracing::warn!(
                "the Raft state is only in memory, and is lost if a majority restarts; set `cluster.persistent_state_path` or call \
                 `persistent(..)`, or call `in_memory()` if the state is disposable"
            );
        }
        let tls = config.tls.as_ref().map(MemberTls::open).transpose()?;
        // Members that meet at HTTP servers have no port of their own.
        let socket = if config.upgraded { None } else { Some(listen(&config.listen).await?) };
        let listens = socket.as_ref().map(TcpListener::local_addr).transpose().map_err(disk_failed)?;
        if let Some(listens) = listens.filter(|listens| config.is_open() && !listens.ip().is_loopback()) {
            tracing::warn!(%listens, "no secret and no TLS: any client that reaches this port can impersonate a member");
        }
        let address = config.address(listens);
        let name = config.name(&address);
        let (connect, secure) = wires(tls, config.upgraded);
        recovery::recover(&config).await?;
        check_not_superseded(&config)?;
        put_aside_if_removed(&config, &address, Arc::clone(&connect)).await?;
        let (disk, measured) = open(&config).await.map_err(disk_failed)?;
        let world = ClusterWorld { connect, clock: running_clock(), client: Uuid::now_v7(), disk };
        let mut inner = Self::launch(config, address, state, world, measured);
        if let Some(socket) = socket {
            let listener = MemberListener {
                socket,
                secure,
                server: inner.server.clone(),
                connections_max: CONNECTIONS_MAX,
                secure_within: LinkTiming::default().handshake,
            };
            inner.tasks.push(tokio::spawn(listener.run()).abort_handle());
        }
        inner.listens = listens;
        let inner = Arc::new(inner);
        let node = Arc::downgrade(&inner);
        export(&name, Arc::new(move || node.upgrade().map(|node| node.metrics())));
        inner.welcome().await?;
        Ok(inner)
    }

    /// Returns as soon as the node has its place, and at the latest when it is not refused for a while.
    async fn welcome(&self) -> Result<(), Error> {
        let mut phase = self.phase.subscribe();
        let settled =
            async { phase.wait_for(|phase| !matches!(phase, NodePhase::Waiting(_))).await.map(|_| ()) };
        tokio::select! {
            biased;
            _ = settled => {}
            () = sleep(REFUSAL_WITHIN) => return Ok(()),
        }
        self.phase.borrow().node().map(|_| ())
    }

    /// Brings a node to life. Its `server` serves the connections that others make to it. `measured` is the log whose
    /// metrics are told.
    pub(crate) fn launch(
        config: Config,
        address: String,
        state: ReplicatedState,
        world: ClusterWorld,
        measured: RaftLog,
    ) -> Self {
        let ClusterWorld { connect, clock, client, disk } = world;
        let kv_metrics = KvMetrics::new(&config.name(&address)).map(Arc::new);
        let identity = MemberIdentity::new(&config.cluster, &address, config.secret.as_ref());
        // Known before anybody calls: a founder, by its number, also before it has a place.
        match (disk.plate.place, config.node_id) {
            (Some(place), _) => identity.set_place(place),
            (None, Some(id)) => identity.set_id(id),
            (None, None) => {}
        }
        let net = Net::new(identity.clone(), LinkTiming::default(), connect);
        let door = Arc::new(InboundService::closed(identity.clone()));
        let server = net.server(Arc::clone(&door) as _);
        let system = Arc::new(RwLock::new(state));
        let (applied, applied_here) = watch::channel(0);
        let phase = watch::Sender::new(NodePhase::Waiting(
            "this node is bootstrapping or joining the cluster".to_owned(),
        ));
        let leadership = tokio::sync::watch::Sender::new(Leadership::NoLeader);
        let application = ForwardedHandler::default();
        let members_at = watch::Sender::new(BTreeSet::new());
        let gauges = ClusterGauges { log: measured, snapshots: disk.snapshots.clone() };
        let life = NodeBootstrap {
            config: config.clone(),
            address,
            disk,
            system: Arc::clone(&system),
            net,
            identity: identity.clone(),
            door,
            clock,
            client,
            applied,
            phase: phase.clone(),
            leadership: leadership.clone(),
            application: application.clone(),
            members_at: members_at.subscribe(),
        };
        let tasks = vec![tokio::spawn(life.live()).abort_handle()];
        Self {
            config,
            identity,
            listens: None,
            phase,
            leadership,
            application,
            members_at,
            applied: applied_here,
            system,
            server,
            gauges,
            kv_metrics,
            tasks,
        }
    }
}

/// The way in which members are called, and what becomes of their calls before the handshake.
fn wires(tls: Option<MemberTls>, upgraded: bool) -> (Arc<dyn ConnectMembers>, Arc<dyn SecureConnection>) {
    let plain: Arc<dyn ConnectMembers> = Arc::new(TcpConnect);
    let connect = match (&tls, upgraded) {
        (None, false) => plain,
        (None, true) => Arc::new(HttpUpgrade::new(plain)),
        (Some(tls), false) => tls.over(plain),
        (Some(tls), true) => Arc::new(HttpUpgrade::new(tls.over_to_http(plain))),
    };
    let secure = tls.map_or_else(|| Arc::new(PlainTcp) as Arc<dyn SecureConnection>, |tls| Arc::new(tls));
    (connect, secure)
}

/// Listens at this address. One who listened there before may be about to end.
async fn listen(address: &str) -> Result<TcpListener, Error> {
    let until = Instant::now() + LISTEN_WAIT_MAX;
    loop {
        match TcpListener::bind(address).await {
            Ok(socket) => return Ok(socket),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < until => {
                sleep(LISTEN_WAIT_STEP).await;
            }
            Err(error) => {
                let text = format!("failed to listen on `listen_address` {address:?}: {error}");
                return Err(Error::config(text).because(error));
            }
        }
    }
}

/// Opens what the disk has, away from the runtime: it may be much. With the log by its own type, which tells metrics.
async fn open(config: &Config) -> io::Result<(NodeDisk, RaftLog)> {
    let (cluster, new) = (config.cluster.clone(), Uuid::now_v7());
    let Some(path) = config.path.clone() else {
        let log = RaftLog::in_memory();
        let disk = NodeDisk {
            log: NodeLog::new(log.clone()),
            snapshots: SnapshotFolder::in_memory(),
            plate: NodeFile::in_memory(&cluster, new),
        };
        return Ok((disk, log));
    };
    let durability = config.durability;
    let open = move |path: PathBuf| {
        // The log is locked: first of all nobody else may be at work here.
        let log = RaftLog::open(&path.join("log"), durability)?;
        let plate = NodeFile::open(&path, &cluster, new)?;
        let snapshots = SnapshotFolder::open(&path.join("snapshots"))?;
        Ok((NodeDisk { log: NodeLog::new(log.clone()), snapshots, plate }, log))
    };
    tokio::task::spawn_blocking(move || open(path)).await.map_err(io::Error::other)?
}

/// A clock that begins with the wall clock and runs on from there: setting the wall clock later would end leases early.
fn running_clock() -> Clock {
    // A clock before 1970 is wrong anyway, and time in the log never goes back.
    let (wall, begun) = (SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(), Instant::now());
    Arc::new(move || u64::try_from((wall + begun.elapsed()).as_millis()).unwrap_or(u64::MAX))
}
