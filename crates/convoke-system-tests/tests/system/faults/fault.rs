use std::time::Duration;

use convoke_conformance::TcpProxy;
use convoke_testing::eventually;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use crate::faults::fleet::{Fleet, LINKED};
use crate::timing::soak_limit;

/// How long what was killed stays away: callers meet its absence.
const AWAY: Duration = Duration::from_millis(700);
/// Longer than the lease of a claim, which is 4 s.
const STOPPED: Duration = Duration::from_millis(5500);
/// How long a link is lost.
const LOST: Duration = Duration::from_secs(4);
/// Long enough for NATS clients and servers to give a connection up.
const LOST_LONG: Duration = Duration::from_secs(18);
/// How long a server of a cluster is away: longer than the others take to choose who leads instead.
const SERVER_AWAY: Duration = Duration::from_secs(6);
const ISOLATED: Duration = Duration::from_secs(10);
const WITHOUT_QUORUM: Duration = Duration::from_secs(12);
const WITHOUT_QUORUM_LONG: Duration = Duration::from_secs(20);
/// Where the nodes publish.
const EVENTS: &str = "CONVOKE_EVENTS";
/// How long a node that was told to stop may take.
const ENDS_WITHIN: Duration = Duration::from_secs(10);

/// Something that breaks, and is whole again in the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// SIGKILL, and a new start.
    KillNode,
    /// SIGSTOP for longer than a lease, then SIGCONT.
    StopNode,
    /// SIGTERM, and a new start.
    TermNode,
    KillNats,
    KillStore,
    /// Killed, and what was not synced is gone.
    FailNatsPower,
    FailRedisPower,
    /// One node's connections stay open and carry nothing.
    LoseNats,
    LoseStore,
    /// What one node asks arrives, and the answers do not.
    LoseNatsAnswers,
    LoseStoreAnswers,
    /// One server of a cluster is killed, and comes back.
    KillServer,
    /// One server of a cluster after the other ends and comes back.
    RestartServers,
    /// The server that leads the events hears none of the others, and clients reach it as before.
    IsolateLeader,
    /// One server of a cluster comes back without its files.
    EraseServer,
    /// Two servers of a cluster are away: the third one stores nothing.
    KillTwoServers,
}

impl Fault {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::KillNode => "node killed",
            Self::StopNode => "node stopped",
            Self::TermNode => "node replaced",
            Self::KillNats => "nats killed",
            Self::KillStore => "store killed",
            Self::FailNatsPower => "power of nats failed",
            Self::FailRedisPower => "power of redis failed",
            Self::LoseNats => "link to nats lost",
            Self::LoseStore => "link to the store lost",
            Self::LoseNatsAnswers => "answers of nats lost",
            Self::LoseStoreAnswers => "answers of the store lost",
            Self::KillServer => "a server killed",
            Self::RestartServers => "servers restarted in turn",
            Self::IsolateLeader => "leader of events cut off",
            Self::EraseServer => "a server without its files",
            Self::KillTwoServers => "two servers killed",
        }
    }

    /// Whether the servers need disks of their own.
    pub(crate) fn is_of_power(self) -> bool {
        matches!(self, Self::FailNatsPower | Self::FailRedisPower)
    }

    /// Whether it takes a cluster of servers.
    pub(crate) fn is_of_cluster(self) -> bool {
        use Fault::{EraseServer, IsolateLeader, KillServer, KillTwoServers, RestartServers};
        matches!(self, KillServer | RestartServers | IsolateLeader | EraseServer | KillTwoServers)
    }

    /// Breaks it and mends it, and tells when that was; `turn` chooses the node. Panics when it could not be broken.
    pub(crate) async fn inject(self, fleet: &Fleet, turn: usize, long: bool) -> Instant {
        let lost = if long && turn % 5 == 4 { LOST_LONG } else { LOST };
        match self {
            Self::KillNode => kill(fleet, turn % 3).await,
            Self::StopNode => stop(fleet, turn % 3).await,
            Self::TermNode => replace(fleet, turn % 3).await,
            Self::KillNats | Self::FailNatsPower => {
                fleet.nats().kill();
                if self == Self::FailNatsPower {
                    fleet.disks().nats.fail();
                }
                sleep(AWAY).await;
                let mended = Instant::now();
                fleet.nats().restart().await.expect("nats comes back");
                mended
            }
            Self::KillStore | Self::FailRedisPower => {
                let store = fleet.store.as_ref().expect("there is one");
                store.kill();
                if self == Self::FailRedisPower {
                    fleet.disks().redis.fail();
                }
                sleep(AWAY).await;
                store.restart().await.expect("the store comes back");
                Instant::now() // a Postgres that was killed reads its log first, which takes it seconds on a busy disk
            }
            Self::LoseNats => lose(&fleet.nats_link, TcpProxy::blackhole, lost).await,
            Self::LoseNatsAnswers => lose(&fleet.nats_link, TcpProxy::drop_replies, lost).await,
            Self::LoseStore => lose(store_link(fleet), TcpProxy::blackhole, lost).await,
            Self::LoseStoreAnswers => lose(store_link(fleet), TcpProxy::drop_replies, lost).await,
            Self::KillServer
            | Self::RestartServers
            | Self::IsolateLeader
            | Self::EraseServer
            | Self::KillTwoServers => self.break_cluster(fleet, turn % 3, long).await,
        }
    }
}

impl Fault {
    async fn break_cluster(self, fleet: &Fleet, server: usize, long: bool) -> Instant {
        let cluster = fleet.cluster().expect("there is one");
        let servers = cluster.servers();
        match self {
            Self::RestartServers => {
                for server in servers {
                    server.stop().await.expect("it ends");
                    server.restart().await.expect("it comes back");
                    fleet.nats_is_whole().await;
                }
            }
            Self::IsolateLeader => {
                let leader = eventually("somebody leads", async || cluster.leader_of(EVENTS).await).await;
                cluster.isolate(leader);
                sleep(ISOLATED).await;
                cluster.heal();
            }
            Self::KillTwoServers => {
                let two = [&servers[(server + 1) % 3], &servers[(server + 2) % 3]];
                two.iter().for_each(|server| server.kill());
                sleep(if long { WITHOUT_QUORUM_LONG } else { WITHOUT_QUORUM }).await;
                for server in two {
                    server.restart().await.expect("it comes back");
                }
            }
            _ => {
                servers[server].kill();
                if self == Self::EraseServer {
                    servers[server].erase().expect("its files are gone");
                }
                sleep(SERVER_AWAY).await;
                servers[server].restart().await.expect("it comes back");
            }
        }
        Instant::now()
    }
}

fn store_link(fleet: &Fleet) -> &TcpProxy {
    fleet.store_link.as_ref().expect("there is one")
}

async fn lose(link: &TcpProxy, how: impl FnOnce(&TcpProxy), lost: Duration) -> Instant {
    assert!(link.connections() > 0, "{} uses the link", crate::faults::fleet::NODES[LINKED]);
    how(link);
    sleep(lost).await;
    link.heal();
    Instant::now()
}

async fn kill(fleet: &Fleet, index: usize) -> Instant {
    let mut node = fleet.nodes[index].lock().await;
    node.kill();
    sleep(AWAY).await;
    let mended = Instant::now();
    fleet.start_again(index, &mut node).await;
    mended
}

async fn stop(fleet: &Fleet, index: usize) -> Instant {
    let node = fleet.nodes[index].lock().await;
    node.signal(Signal::STOP);
    // The signal is sent at once, and works a little later.
    eventually("the node has stopped", async || !fleet.is_ready(index).await).await;
    sleep(STOPPED).await;
    node.signal(Signal::CONT);
    Instant::now()
}

async fn replace(fleet: &Fleet, index: usize) -> Instant {
    let mut node = fleet.nodes[index].lock().await;
    node.signal(Signal::TERM);
    let status = node.ended(soak_limit(ENDS_WITHIN)).await;
    assert!(status.success(), "{status}: {:?}", node.lines());
    let mended = Instant::now();
    fleet.start_again(index, &mut node).await;
    mended
}
