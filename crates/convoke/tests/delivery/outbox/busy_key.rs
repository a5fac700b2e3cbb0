//! The relay publishes a busy key's events in batches, and keeps their order if a batch fails.

use std::{ops::Range, time::Duration};

use async_nats::jetstream::{self, stream::Stream};
use convoke::{App, Command, Config, Context, Event, Node, Outcome, handler, nats, redis};
use convoke_conformance::NatsCluster;
use convoke_testing::{
    proxy::TcpProxy,
    servers::{NatsServer, RedisServer},
};
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

const TEST: &str = "busy_key";
const STREAM: &str = "CONVOKE_EVENTS";
const PATIENCE: Duration = Duration::from_mins(1);
/// A sweep during a commit can take the slot over, and then repeats its first events one by one. That would change a count.
const NO_SWEEPS: Duration = Duration::from_hours(1);
const SWEEP: Duration = Duration::from_millis(200);
const EVENT_BYTES_MAX: u16 = 2000;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "busy-key.import.v1", idempotent)]
struct Import {
    numbers: Range<u32>,
    too_large: Option<u32>,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "busy-key.imported.v1", key = account)]
struct Imported {
    account: u32,
    number: u32,
    note: String,
}

#[handler]
async fn import(Import { numbers, too_large }: Import, cx: &Context) -> Outcome<Import> {
    for number in numbers {
        let note = "x".repeat(if too_large == Some(number) { EVENT_BYTES_MAX.into() } else { 0 });
        cx.publish(Imported { account: 7, number, note }).idempotency_key(number.to_string());
    }
    Ok(())
}

struct Importer {
    node: Node,
    client: async_nats::Client,
    stream: Stream,
    _redis: RedisServer,
}

impl Importer {
    /// The node connects with `nats`, and the test to `url`.
    async fn start(mut nats: nats::Config, url: &str, sweep: Duration) -> Option<Self> {
        let server = RedisServer::start_or_skip(TEST).await?;
        let mut config = Config::default();
        config.outbox_sweep = sweep;
        nats.events.event_bytes_max = EVENT_BYTES_MAX.into();
        let app = App::new("imports").node("n1").config(config).function(import);
        let app = app.stores(redis::Stores::connect(server.url()).await.unwrap());
        let node = app.transport(nats::Transport::connect_with(nats).await.unwrap()).start().await.unwrap();
        node.ready(PATIENCE).await.unwrap();
        let client = async_nats::connect(url).await.unwrap();
        let stream = jetstream::new(client.clone()).get_stream(STREAM).await.unwrap();
        Some(Self { node, client, stream, _redis: server })
    }

    async fn import(&self, numbers: Range<u32>, too_large: Option<u32>) {
        self.node.mediator().send(Import { numbers, too_large }).local().timeout(PATIENCE).await.unwrap();
    }

    async fn watch(&self) -> async_nats::Subscriber {
        let sent = self.client.subscribe("convoke.evt.>").await.unwrap();
        self.stream.get_info().await.unwrap(); // the server has the subscription once it has replied
        sent
    }

    /// Waits until the stream has as many events as expected, and compares them.
    async fn has(&self, expected: impl IntoIterator<Item = u32>) {
        let expected: Vec<_> = expected.into_iter().collect();
        let reading = async {
            let mut stored = Vec::new();
            while stored.len() < expected.len() {
                match timeout(Duration::from_secs(1), self.stream.get_raw_message(stored.len() as u64 + 1))
                    .await
                {
                    Ok(Ok(message)) => stored.push(number_of(&message.payload)),
                    _ => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            }
            stored
        };
        assert_eq!(timeout(PATIENCE, reading).await.expect("all events are stored"), expected);
    }
}

fn number_of(payload: &[u8]) -> u32 {
    convoke::codec::Codec::default()
        .decode::<Imported>(payload, &convoke::codec::Limits::default())
        .unwrap()
        .number
}

/// Counts the messages that ask for an acknowledgement, up to the event with this number.
async fn round_trips(sent: &mut async_nats::Subscriber, last: u32) -> u32 {
    let mut count = 0;
    loop {
        let message = timeout(PATIENCE, sent.next()).await.unwrap().unwrap();
        count += u32::from(message.reply.is_some());
        if number_of(&message.payload) == last {
            return count;
        }
    }
}

#[tokio::test]
async fn the_relay_publishes_at_least_20_events_of_a_busy_key_per_round_trip() {
    let Some(nats) = NatsServer::start_or_skip(TEST).await else { return };
    let Some(importer) = Importer::start(nats::Config::new(nats.url()), &nats.url(), NO_SWEEPS).await else {
        return;
    };
    let mut sent = importer.watch().await;
    importer.import(0..1000, None).await;
    let count = round_trips(&mut sent, 999).await;
    assert!(count <= 1000 / 20, "1,000 events took {count} round trips");
    importer.has(0..1000).await;

    // An operator turns batches off while the node runs.
    let config = jetstream::stream::Config {
        allow_atomic_publish: false,
        ..importer.stream.cached_info().config.clone()
    };
    jetstream::new(importer.client.clone()).update_stream(config).await.unwrap();
    importer.import(1000..1070, None).await;
    importer.has(0..1070).await;
}

#[tokio::test]
async fn a_duplicate_or_a_rejected_event_in_a_batch_leaves_the_others_in_order() {
    let Some(single) = NatsServer::start_or_skip(TEST).await else { return };
    let Some(cluster) = NatsCluster::start_or_skip(TEST).await else { return };
    for (url, replicas) in [(single.url(), 1), (cluster.servers()[0].url(), 3)] {
        let Some(importer) =
            Importer::start(nats::Config::new(&url).replicas(replicas), &url, NO_SWEEPS).await
        else {
            return;
        };
        importer.import(20..21, None).await;
        importer.import(0..70, None).await;
        let expected = || [20].into_iter().chain((0..70).filter(|number| *number != 20));
        importer.has(expected()).await;
        importer.import(70..140, Some(100)).await;
        importer.has(expected().chain(70..100).chain(101..140)).await;
        let mut sent = importer.watch().await;
        importer.import(140..210, None).await;
        importer.has(expected().chain(70..100).chain(101..210)).await;
        assert_eq!(round_trips(&mut sent, 209).await, 1, "with {replicas} replicas");
    }
}

#[tokio::test]
async fn a_batch_whose_acknowledgement_is_lost_is_stored_once() {
    let Some(nats) = NatsServer::start_or_skip(TEST).await else { return };
    let proxy = TcpProxy::to_port(nats.port()).await.unwrap();
    let config = nats::Config::new(format!("nats://{}", proxy.address()));
    let Some(importer) = Importer::start(config, &nats.url(), SWEEP).await else { return };
    proxy.drop_replies();
    tokio::join!(importer.import(0..200, None), async {
        importer.has(0..128).await;
        proxy.heal();
    });
    importer.has(0..200).await;
}

#[tokio::test]
async fn a_busy_key_keeps_its_order_when_the_streams_leader_is_killed() {
    let Some(cluster) = NatsCluster::start_or_skip(TEST).await else { return };
    let config = nats::Config::new(cluster.url()).replicas(3);
    let Some(importer) = Importer::start(config, &cluster.servers()[0].url(), SWEEP).await else { return };
    let leader = cluster.leader_of(STREAM).await.unwrap();
    let mut sent = importer.watch().await;
    tokio::join!(importer.import(0..1000, None), async {
        round_trips(&mut sent, 200).await;
        cluster.servers()[leader].kill();
    });
    importer.has(0..1000).await;
}
