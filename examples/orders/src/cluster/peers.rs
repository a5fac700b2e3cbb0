use std::net::{IpAddr, Ipv6Addr};

use crate::settings::Settings;

/// A node of the cluster, and where it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its id.
    pub name: String,
    /// Its host or address.
    pub host: String,
    /// Where other nodes talk about who leads.
    pub raft_port: u16,
    /// Where it serves HTTP.
    pub http_port: u16,
}

/// Who the nodes of the cluster are at its beginning, and which one this is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    peers: Vec<Peer>,
    own: usize,
}

/// Nodes of a cluster whose peers are not named: `node0`, `node1` and `node2` on this machine.
const NODES: u16 = 3;
/// How far the Raft port is from the HTTP port, unless it is given.
const RAFT_AFTER_HTTP: u16 = 1000;

impl Peer {
    fn read(text: &str) -> Result<Self, String> {
        let wrong = || format!("invalid peer {text:?}: use NAME=HOST:RAFT_PORT:HTTP_PORT");
        let (name, place) = text.trim().split_once('=').ok_or_else(wrong)?;
        let (place, http_port) = place.rsplit_once(':').ok_or_else(wrong)?;
        let (host, raft_port) = place.rsplit_once(':').ok_or_else(wrong)?;
        let port = |text: &str| text.parse::<u16>().map_err(|_| wrong());
        if name.is_empty() || host.is_empty() {
            return Err(wrong());
        }
        let (raft_port, http_port) = (port(raft_port)?, port(http_port)?);
        let host = if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_owned() };
        Ok(Self { name: name.to_owned(), host, raft_port, http_port })
    }

    /// Creates the peer that serves HTTP at this address, and names it after the address.
    pub(crate) fn at(endpoint: &str) -> Result<Self, String> {
        let wrong =
            || "invalid `cluster.local_node_endpoint` or `cluster.members`: use http://HOST:PORT".to_owned();
        let address = endpoint.trim().trim_start_matches("http://").trim_end_matches('/');
        let (host, port) = address.rsplit_once(':').ok_or_else(wrong)?;
        let http_port = port.parse::<u16>().map_err(|_| wrong())?;
        let raft_port = http_port.checked_add(RAFT_AFTER_HTTP).ok_or_else(wrong)?;
        if host.is_empty() || host.contains(['/', '@']) || http_port == 0 {
            return Err(wrong());
        }
        let name = address.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        Ok(Self { name, host: host.to_owned(), raft_port, http_port })
    }

    /// Where it must listen to serve its URL.
    pub(crate) fn http_listen(&self) -> String {
        let of_name = if self.is_on_loopback() { "127.0.0.1" } else { "0.0.0.0" };
        format!("{}:{}", if self.ip().is_some() { &self.host } else { of_name }, self.http_port)
    }

    /// `host:port` for the other nodes.
    #[must_use]
    pub fn raft(&self) -> String {
        format!("{}:{}", self.host, self.raft_port)
    }

    /// Where its HTTP server is.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}:{}", self.host, self.http_port)
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host.trim_matches(['[', ']']).parse().ok()
    }

    fn is_on_loopback(&self) -> bool {
        self.host == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// Orders peers by name, with `node2` before `node10`.
    fn rank(&self) -> (&str, usize, &str) {
        (self.name.trim_end_matches(|c: char| c.is_ascii_digit()), self.name.len(), &self.name)
    }
}

impl Layout {
    /// As the settings say: the peers that are named, or else three nodes on this machine whose ports and names count
    /// up together.
    ///
    /// # Errors
    /// A sentence that says what to give.
    pub fn of(settings: &Settings) -> Result<Self, String> {
        let cluster = &settings.own.cluster;
        let id = settings.service.node.clone();
        let id = id.ok_or("a cluster node needs an ID: set CONVOKE_NODE, --node or --node-id")?;
        let (mut peers, name) = match (&cluster.peers[..], &cluster.local_node_endpoint, &cluster.members[..])
        {
            ([], None, []) => (counted(&id, settings)?, id),
            (given, None, []) => (given.iter().map(|peer| Peer::read(peer)).collect::<Result<_, _>>()?, id),
            ([], Some(own), members) => {
                let own = Peer::at(own)?;
                let mut peers =
                    members.iter().map(|member| Peer::at(member)).collect::<Result<Vec<_>, _>>()?;
                if !peers.contains(&own) {
                    peers.push(own.clone());
                }
                (peers, own.name)
            }
            _ => {
                return Err(
                    "set either --peers, or `cluster.local_node_endpoint` and `cluster.members`".to_owned()
                );
            }
        };
        // All nodes must number the peers alike, however each lists them. A folder keeps the number that it has stored.
        peers.sort_by(|a, b| a.rank().cmp(&b.rank()));
        if let Some(pair) = peers.windows(2).find(|pair| pair[0].name == pair[1].name) {
            return Err(format!("`{}` is listed twice in --peers", pair[0].name));
        }
        let own = peers.iter().position(|peer| peer.name == name);
        let own = own.ok_or_else(|| {
            format!("`{name}` is not among its peers: --peers must list every node, including this one")
        })?;
        let mut layout = Self { peers, own };
        if let Some(port) = cluster.raft_port {
            layout.peers[own].raft_port = port;
        }
        Ok(layout)
    }

    /// This node.
    #[must_use]
    pub fn own(&self) -> &Peer {
        &self.peers[self.own]
    }

    /// Its number.
    #[must_use]
    pub fn own_id(&self) -> u64 {
        self.own as u64 + 1
    }

    /// All of them, with their numbers.
    pub fn peers(&self) -> impl Iterator<Item = (u64, &Peer)> {
        (1..).zip(&self.peers)
    }

    /// The host on which this node listens for the others: only on loopback if they are all on this machine.
    ///
    /// It is IPv6 if this node's address is. For a host name, it follows `http`, the HTTP listen address.
    #[must_use]
    pub fn listen_host(&self, http: &str) -> &str {
        let own = self.own();
        match (self.is_on_loopback(), own.ip()) {
            (true, Some(_)) => &own.host,
            (true, None) => "127.0.0.1",
            (false, ip) if ip.map_or(http.starts_with("[::]"), |ip| ip.is_ipv6()) => "[::]",
            (false, _) => "0.0.0.0",
        }
    }

    /// Whether all nodes are on this machine.
    #[must_use]
    pub fn is_on_loopback(&self) -> bool {
        self.peers.iter().all(Peer::is_on_loopback)
    }
}

/// `node2` on port 5002 has `node0` on port 5000 before it and `node1` on port 5001.
fn counted(name: &str, settings: &Settings) -> Result<Vec<Peer>, String> {
    let wrong = || {
        format!(
            "`{name}` cannot be found among its peers: name the nodes node0, node1 and node2 on consecutive ports, or set --peers"
        )
    };
    let digits = name.trim_start_matches(|c: char| !c.is_ascii_digit());
    let number: u16 = digits.parse().ok().filter(|number| *number < NODES).ok_or_else(wrong)?;
    let prefix = &name[..name.len() - digits.len()];
    let port = settings.service.listen.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let first = port.and_then(|port| port.checked_sub(number)).filter(|port| *port > 0).ok_or_else(wrong)?;
    let peer = |n| {
        let http_port = first.checked_add(n)?;
        let raft_port = http_port.checked_add(RAFT_AFTER_HTTP)?;
        Some(Peer { name: format!("{prefix}{n}"), host: "127.0.0.1".to_owned(), raft_port, http_port })
    };
    (0..NODES).map(peer).collect::<Option<_>>().ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(node: &str, listen: &str, peers: Option<&str>) -> Settings {
        Settings::of(&[("node", node), ("listen", listen), ("cluster.peers", peers.unwrap_or_default())])
            .expect("they can be read")
    }

    #[test]
    fn nodes_that_count_up_find_each_other() {
        let layout = Layout::of(&settings("node1", "127.0.0.1:5001", None)).expect("a good layout");
        let places: Vec<_> = layout
            .peers()
            .map(|(id, peer)| format!("{id} {} {} {}", peer.name, peer.raft(), peer.url()))
            .collect();
        assert_eq!(
            places,
            [
                "1 node0 127.0.0.1:6000 http://127.0.0.1:5000",
                "2 node1 127.0.0.1:6001 http://127.0.0.1:5001",
                "3 node2 127.0.0.1:6002 http://127.0.0.1:5002"
            ]
        );
        assert_eq!((layout.own_id(), layout.is_on_loopback()), (2, true));
        for (node, listen) in [
            ("other", "127.0.0.1:5000"),
            ("node3", "127.0.0.1:5003"),
            ("node2", "127.0.0.1:1"),
            ("node0", "127.0.0.1:65535"),
        ] {
            assert!(Layout::of(&settings(node, listen, None)).is_err(), "{node} {listen}");
        }
    }

    #[test]
    fn peers_have_the_same_numbers_in_any_order() {
        for peers in ["n2=h:1:2,n10=h:3:4,api=h:5:6", "api=h:5:6, n10=h:3:4,n2=h:1:2,"] {
            let layout = Layout::of(&settings("n2", "0.0.0.0:2", Some(peers))).expect("a good layout");
            let numbered: Vec<_> = layout.peers().map(|(id, peer)| (id, &*peer.name)).collect();
            assert_eq!((numbered, layout.own_id()), (vec![(1, "api"), (2, "n2"), (3, "n10")], 2));
        }
    }

    #[test]
    fn a_node_listens_where_its_peers_connect() {
        for (host, http, expected, raft) in [
            ("[::1]", "[::1]:2", "[::1]", "[::1]:1"),
            ("::1", "[::1]:2", "[::1]", "[::1]:1"),
            ("127.0.0.2", "127.0.0.2:2", "127.0.0.2", "127.0.0.2:1"),
            ("localhost", "[::]:2", "127.0.0.1", "localhost:1"),
            ("[2001:db8::1]", "0.0.0.0:2", "[::]", "[2001:db8::1]:1"),
            ("192.0.2.1", "[::]:2", "0.0.0.0", "192.0.2.1:1"),
            ("a.example", "[::]:2", "[::]", "a.example:1"),
            ("a.example", "0.0.0.0:2", "0.0.0.0", "a.example:1"),
        ] {
            let layout =
                Layout::of(&settings("a", http, Some(&format!("a={host}:1:2")))).expect("a good layout");
            assert_eq!((layout.listen_host(http), &*layout.own().raft()), (expected, raft));
        }
    }

    #[test]
    fn named_peers_are_where_they_say() {
        let peers = "a=10.0.0.1:6001:80, b=db.example:6001:8080";
        let mut given = settings("b", "0.0.0.0:8080", Some(peers));
        given.own.cluster.raft_port = Some(7000);
        let layout = Layout::of(&given).expect("a good layout");
        assert_eq!(
            (layout.own_id(), layout.own().raft(), layout.is_on_loopback()),
            (2, "db.example:7000".to_owned(), false)
        );
        for (node, peers) in [
            ("c", peers),
            ("a", "a=10.0.0.1:6001"),
            ("a", "=h:1:2"),
            ("a", "a=h:x:2"),
            ("a", "a=h:1:2,a=h:3:4"),
        ] {
            assert!(Layout::of(&settings(node, "0.0.0.0:80", Some(peers))).is_err(), "{peers}");
        }
    }
}
