use std::time::Duration;

use async_nats::jetstream;
use convoke_testing::servers::{Error, ErrorKind, NatsBuilder, NatsServer, free_port, started_or_skipped};
use futures_util::TryStreamExt;
use tokio::time::{Instant, sleep, timeout};

use crate::TcpProxy;

const SERVERS: usize = 3;
/// The number of times that a start is tried on other ports when somebody else was faster on one of them.
const STARTS_MAX: u32 = 5;
/// The longest time that the servers may take to choose a leader and see each other.
const READY_WITHIN: Duration = Duration::from_secs(30);
const PROBE_WITHIN: Duration = Duration::from_secs(2);
/// The longest time that the servers may take to tell about all streams.
const WHOLE_WITHIN: Duration = Duration::from_secs(10);
const PROBE_EVERY: Duration = Duration::from_millis(50);
/// A stream with a copy on each server can be made when all of them are there.
const PROBE_STREAM: &str = "CONVOKE_TEST_READY";

/// The pings of every server: a client, or another server, that vanished without a word is given up after 6 s. By
/// default that takes NATS some minutes.
const PINGS: &str = "ping_interval: \"2s\"\nping_max: 2";

/// A private JetStream cluster of three `nats-server` processes for one test.
#[derive(Debug)]
pub struct NatsCluster {
    servers: Vec<NatsServer>,
    /// From each server to each other one.
    routes: Vec<ClusterRoute>,
}

/// The way on which one server calls another one.
#[derive(Debug)]
struct ClusterRoute {
    ends: [usize; 2],
    link: TcpProxy,
}

impl NatsCluster {
    /// Starts three servers, and waits until they can host streams with three replicas.
    ///
    /// # Errors
    /// Returns [`Missing`](ErrorKind::Missing) if no recent enough executable is installed, or
    /// [`Failed`](ErrorKind::Failed) if the servers do not start.
    pub async fn start() -> Result<Self, Error> {
        Self::start_with(NatsServer::builder()).await
    }

    /// Like [`start`](Self::start), with custom settings for all three servers.
    ///
    /// # Errors
    /// The same as [`start`](Self::start).
    pub async fn start_with(builder: NatsBuilder) -> Result<Self, Error> {
        let mut tries = 1;
        loop {
            match Self::try_start(&builder).await {
                Err(error) if error.kind() != ErrorKind::Missing && tries < STARTS_MAX => tries += 1,
                started => return started,
            }
        }
    }

    /// Like [`start`](Self::start), but prints a notice and returns `None` if the executable is missing.
    ///
    /// # Panics
    /// Panics if the server fails to start, or if it is missing and servers are required.
    pub async fn start_or_skip(test: &str) -> Option<Self> {
        started_or_skipped(test, Self::start().await)
    }

    /// The address for clients: all three addresses, with commas between them.
    #[must_use]
    pub fn url(&self) -> String {
        self.servers.iter().map(NatsServer::url).collect::<Vec<_>>().join(",")
    }

    /// Returns the servers, so that you can kill, pause and restart them.
    #[must_use]
    pub fn servers(&self) -> &[NatsServer] {
        &self.servers
    }

    /// Partitions one server from the other two. Its connections stay open but carry no data. Clients can
    /// still reach it.
    pub fn isolate(&self, server: usize) {
        self.routes
            .iter()
            .filter(|route| route.ends.contains(&server))
            .for_each(|route| route.link.blackhole());
    }

    /// Undoes every [`isolate`](Self::isolate).
    pub fn heal(&self) {
        self.routes.iter().for_each(|route| route.link.heal());
    }

    /// Returns the index of a stream's leader, or `None` if no leader is known.
    pub async fn leader_of(&self, stream: &str) -> Option<usize> {
        let asked = async {
            let urls: Vec<_> = self.servers.iter().map(NatsServer::url).collect();
            let client = async_nats::connect(urls).await.ok()?;
            let stream = jetstream::new(client).get_stream(stream).await.ok()?;
            let leader = stream.cached_info().cluster.as_ref()?.leader.clone()?;
            self.servers.iter().position(|server| server.name() == leader)
        };
        timeout(PROBE_WITHIN, asked).await.ok().flatten()
    }

    /// Checks that every stream has a leader and an up-to-date replica on each server. Wait for this before
    /// you inject the next fault.
    ///
    /// # Errors
    /// Returns a description of the missing leader or replica.
    pub async fn is_whole(&self) -> Result<(), String> {
        let urls: Vec<_> = self.servers.iter().map(NatsServer::url).collect();
        let asked = async {
            let client = async_nats::connect(urls).await.map_err(|error| error.to_string())?;
            let streams = jetstream::new(client).streams().try_collect::<Vec<_>>().await;
            let streams = streams.map_err(|error| error.to_string())?;
            let broken = streams.iter().find(|stream| !has_all_copies(stream));
            broken.map_or(Ok(()), |stream| Err(format!("{}: {:?}", stream.config.name, stream.cluster)))
        };
        timeout(WHOLE_WITHIN, asked).await.map_err(|_| "no answer".to_owned())?
    }

    async fn try_start(builder: &NatsBuilder) -> Result<Self, Error> {
        let ports = (0..SERVERS).map(|_| free_port()).collect::<Result<Vec<_>, _>>()?;
        let mut routes = Vec::with_capacity(SERVERS * (SERVERS - 1));
        for (from, to) in (0..SERVERS).flat_map(|from| (0..SERVERS).map(move |to| (from, to))) {
            if from != to {
                let link =
                    TcpProxy::to_port(ports[to]).await.map_err(|error| Error::failed(error.to_string()))?;
                routes.push(ClusterRoute { ends: [from, to], link });
            }
        }
        let mut servers = Vec::with_capacity(SERVERS);
        for (server, port) in ports.into_iter().enumerate() {
            let calls = routes.iter().filter(|route| route.ends[0] == server);
            let calls: Vec<_> =
                calls.map(|route| format!("\"nats-route://{}\"", route.link.address())).collect();
            // nobody listens where it says it is: others reach it on the routes above alone
            let cluster = format!(
                "{PINGS}\ncluster {{ name: tests, listen: \"127.0.0.1:{port}\", advertise: \"127.0.0.1:1\", \
                 routes: [ {} ] }}",
                calls.join(", ")
            );
            servers.push(builder.clone().config_text(&cluster).start().await?);
        }
        let cluster = Self { servers, routes };
        cluster.until_ready().await?;
        Ok(cluster)
    }

    async fn until_ready(&self) -> Result<(), Error> {
        let deadline = Instant::now() + READY_WITHIN;
        let mut last = "nothing was asked".to_owned();
        while Instant::now() < deadline {
            match timeout(PROBE_WITHIN, self.probe()).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => last = error,
                Err(_) => "no answer".clone_into(&mut last),
            }
            sleep(PROBE_EVERY).await;
        }
        Err(Error::failed(format!("the cluster was not ready in {READY_WITHIN:?}: {last}")))
    }

    async fn probe(&self) -> Result<(), String> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let client = async_nats::connect(self.servers[0].url()).await.map_err(|error| text(&error))?;
        let context = jetstream::new(client);
        let config = jetstream::stream::Config {
            name: PROBE_STREAM.into(),
            subjects: vec![PROBE_STREAM.into()],
            num_replicas: SERVERS,
            ..Default::default()
        };
        context.get_or_create_stream(config).await.map_err(|error| text(&error))?;
        let stored = context.publish(PROBE_STREAM, "".into()).await.map_err(|error| text(&error))?;
        stored.await.map_err(|error| text(&error))?;
        context.delete_stream(PROBE_STREAM).await.map_err(|error| text(&error)).map(drop)
    }
}

fn has_all_copies(stream: &jetstream::stream::Info) -> bool {
    stream.cluster.as_ref().is_some_and(|cluster| {
        let copies = cluster.replicas.iter().filter(|copy| copy.current && !copy.offline).count();
        cluster.leader.is_some() && copies + 1 == stream.config.num_replicas
    })
}
