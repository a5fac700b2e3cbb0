//! A TCP proxy that can break the link.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

mod counting;
mod link;
pub use counting::{CountingProxy, RoundTrip};
use link::{LinkFault, LinkSwitch};

const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// A loopback TCP proxy that injects network faults.
///
/// Clients notice a killed server immediately. This proxy can also simulate the harder case: a connection
/// that stays open but carries no data. Dropping the proxy closes every connection.
///
/// ```no_run
/// # use convoke_testing::proxy as convoke_conformance;
/// # async fn test(server: std::net::SocketAddr) -> std::io::Result<()> {
/// let proxy = convoke_conformance::TcpProxy::start(server).await?;
/// let url = format!("redis://{}", proxy.address());
/// proxy.blackhole(); // connections stay open, nothing gets through
/// proxy.heal();
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TcpProxy {
    address: SocketAddr,
    switch: watch::Sender<LinkSwitch>,
    accepted: Arc<AtomicU64>,
    accepting: JoinHandle<()>,
}

impl TcpProxy {
    /// Listens on a free loopback port and forwards to `server`.
    ///
    /// # Errors
    /// Returns an error if no port is available.
    pub async fn start(server: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let switch = watch::Sender::new(LinkSwitch::default());
        let accepted = Arc::new(AtomicU64::new(0));
        let accepting = tokio::spawn(accept(listener, server, switch.clone(), Arc::clone(&accepted)));
        Ok(Self { address, switch, accepted, accepting })
    }

    /// Like [`start`](Self::start), for a server on a loopback port.
    ///
    /// # Errors
    /// Returns an error if no port is available.
    pub async fn to_port(port: u16) -> io::Result<Self> {
        Self::start((Ipv4Addr::LOCALHOST, port).into()).await
    }

    /// The address for clients.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The port clients connect to.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// The number of connections that were accepted so far, closed ones included.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }

    /// Keeps connections open and accepts new ones, but forwards nothing in either direction. As on a real
    /// network, the held data arrives after [`heal`](Self::heal).
    pub fn blackhole(&self) {
        self.switch.send_modify(|switch| switch.fault = LinkFault::Blackhole);
    }

    /// Forwards requests and discards the server's responses. [`heal`](Self::heal) closes the connections
    /// that lost data, because a real TCP stream cannot have gaps.
    pub fn drop_replies(&self) {
        self.switch.send_modify(|switch| switch.fault = LinkFault::DropReplies);
    }

    /// Keeps the current connections open but never forwards their data again, even after
    /// [`heal`](Self::heal). New connections work, so a client recovers only if it reconnects.
    pub fn strand(&self) {
        self.switch.send_modify(|switch| switch.strandings += 1);
    }

    /// Closes all current connections. New connections work.
    pub fn cut(&self) {
        self.switch.send_modify(|switch| switch.cuts += 1);
    }

    /// Closes all connections and every new one, until [`heal`](Self::heal).
    pub fn refuse(&self) {
        self.switch.send_modify(|switch| {
            switch.cuts += 1;
            switch.fault = LinkFault::Refuse;
        });
    }

    /// Forwards everything again.
    pub fn heal(&self) {
        self.switch.send_modify(|switch| switch.fault = LinkFault::None);
    }
}

impl Drop for TcpProxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

/// Owns the links, so that they end with it.
async fn accept(
    listener: TcpListener,
    server: SocketAddr,
    switch: watch::Sender<LinkSwitch>,
    accepted: Arc<AtomicU64>,
) {
    let mut links = JoinSet::new();
    loop {
        tokio::select! {
            connection = listener.accept() => match connection {
                Ok((client, _)) => {
                    accepted.fetch_add(1, Ordering::Relaxed);
                    links.spawn(serve(client, server, switch.subscribe()));
                }
                // Out of file descriptors, most likely: ones will come free.
                Err(_) => sleep(ACCEPT_PAUSE).await,
            },
            Some(_) = links.join_next() => {}
        }
    }
}

async fn serve(client: TcpStream, server: SocketAddr, switch: watch::Receiver<LinkSwitch>) {
    if switch.borrow().fault == LinkFault::Refuse {
        return;
    }
    let born = switch.borrow().cuts;
    tokio::select! {
        () = link::until_cut(switch.clone(), born) => {}
        _ = link::carry(client, server, switch) => {}
    }
}
