//! A fresh query sees every command that was answered before it.
use std::{cell::Cell, time::Duration};

use convoke::{App, Node, Profile, SendError, nats};
use convoke_conformance::{NatsCluster, is_soak};
use convoke_testing::eventually_within;
use futures_util::future::join_all;

use crate::{
    lab::{EVENTS, Lab, PATIENCE, publish, ready},
    planted::Plant,
    service::{Add, InTable, InView, Noted, Tables, base, in_view, in_view_now, see, v1, viewing},
};

const CALLERS: i64 = 64;

async fn three(lab: &Lab, app: impl Fn(&str) -> App, plant: Option<Plant>) -> Vec<Node> {
    let start = async |id| {
        let app =
            lab.wire(app(id), |stores| plant.map_or(stores.clone(), |plant| plant.into_stores(stores))).await;
        ready(app.start().await.unwrap()).await
    };
    vec![start("n1").await, start("n2").await, start("n3").await]
}

/// Each caller sends one command twice at once, and after the first reply asks another node. Half of them share one key.
async fn stale_reads(nodes: &[Node], round: i64, has_table: bool) -> usize {
    let caller = async |caller: i64| {
        let node = |offset| nodes[usize::try_from(caller + round + offset).unwrap() % nodes.len()].mediator();
        let add = Add { key: caller % 2 * caller, number: round * CALLERS + caller + 1 };
        let send_and_ask = async |from, at| {
            let (from, at) = (node(from), node(at));
            // A store that is overloaded by the burst fails the claim or the commit, and the caller retries under its key.
            eventually_within(PATIENCE, "the command is answered", async || {
                match from
                    .send(add.clone())
                    .local()
                    .idempotency_key(add.number.to_string())
                    .timeout(PATIENCE)
                    .await
                {
                    Err(SendError::Unavailable(reason)) => Err(reason),
                    Err(SendError::Faulted(reason)) if reason.contains("became free in time") => Err(reason),
                    sent => Ok(sent),
                }
            })
            .await
            .unwrap();
            if has_table && caller % 4 >= 2 {
                at.query(InTable(add.number)).timeout(PATIENCE).await.unwrap()
            } else {
                at.query(InView(add.number)).timeout(PATIENCE).await.unwrap()
            }
        };
        tokio::join!(send_and_ask(0, 2), send_and_ask(1, 0)) != (true, true)
    };
    join_all((0..CALLERS).map(caller)).await.into_iter().filter(|is_stale| *is_stale).count()
}

fn with_both(node: &str) -> App {
    v1(node).function(see).function(in_view)
}

async fn is_never_stale(lab: Option<Lab>) {
    let Some(lab) = lab else { return };
    let has_table = !matches!(lab.tables, Tables::None);
    let nodes = three(&lab, if has_table { with_both } else { viewing }, None).await;
    for round in 0..if is_soak() { 200 } else { 1 } {
        assert_eq!(stale_reads(&nodes, round, has_table).await, 0, "round {round}");
    }
}

async fn is_found_stale(nodes: &[Node]) {
    let round = Cell::new(0);
    eventually_within(PATIENCE, "a read is stale", async || {
        stale_reads(nodes, round.replace(round.get() + 1), false).await > 0
    })
    .await;
}

mod a_fresh_query_sees_each_answered_command {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn in_process() {
        is_never_stale(Some(Lab::in_process())).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn on_nats_alone() {
        is_never_stale(Lab::nats("fresh").await).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn on_redis() {
        is_never_stale(Lab::redis("fresh").await).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn on_postgres() {
        is_never_stale(Lab::postgres("fresh").await).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn on_sqlite() {
        is_never_stale(Some(Lab::sqlite().await)).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn but_not_without_fresh() {
        let Some(lab) = Lab::redis("not fresh").await else { return };
        is_found_stale(&three(&lab, |id| base(id).function(see).function(in_view_now), None).await).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn but_not_without_the_wait_for_the_outbox() {
        let Some(lab) = Lab::redis("not drained").await else { return };
        is_found_stale(&three(&lab, viewing, Some(Plant::NoDrain)).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_query_is_never_stale_while_servers_of_a_cluster_are_cut_off() {
    let Some(mut lab) = Lab::postgres_alone("fresh on a cluster").await else { return };
    let Some(cluster) = NatsCluster::start_or_skip("fresh on a cluster").await else { return };
    let mut nodes = Vec::new();
    for (server, id) in cluster.servers().iter().zip(["n1", "n2", "n3"]) {
        lab.nats_config = Some(nats::Config::new(server.url()).profile(Profile::Ha));
        nodes.push(lab.start(with_both(id).keeps::<crate::service::Added>()).await);
    }
    let (next, is_over) = (Cell::new(0), Cell::new(false));
    // The replies of each node, from its view and from the projection.
    let replies: [[Cell<u32>; 2]; 3] = Default::default();
    let caller = async |at: usize, is_table: bool| {
        let (writer, reader) = (nodes[(at + 1) % 3].mediator(), nodes[at].mediator());
        while !is_over.get() {
            let number = next.replace(next.get() + 1) + 1;
            writer.send(Add { key: number, number }).local().timeout(PATIENCE).await.unwrap();
            // Longer than the node that is cut off holds the outbox slot of a command that it took.
            let within = Duration::from_secs(10);
            let reply = if is_table {
                reader.query(InTable(number)).timeout(within).await
            } else {
                reader.query(InView(number)).timeout(within).await
            };
            match reply {
                Ok(has) => assert!(has, "a stale reply from node {at} (table: {is_table})"),
                Err(SendError::NotReady | SendError::TimedOut) => continue,
                Err(error) => panic!("{error}"),
            }
            replies[at][usize::from(is_table)].update(|count| count + 1);
            tokio::time::sleep(Duration::from_millis(50)).await; // a light load
        }
    };
    let all_reply = async |except: Option<usize>| {
        replies.iter().flatten().for_each(|count| count.set(0));
        eventually_within(PATIENCE, "the nodes reply", async || {
            let mut others = replies.iter().enumerate().filter(|(at, _)| Some(*at) != except);
            if others.all(|(_, counts)| counts.iter().all(|count| count.get() >= 2)) {
                Ok(())
            } else {
                Err(replies.clone())
            }
        })
        .await;
    };
    let faults = async {
        all_reply(None).await;
        for _ in 0..if is_soak() { 10 } else { 1 } {
            eventually_within(PATIENCE, "the cluster is whole", async || cluster.is_whole().await).await;
            let leader =
                eventually_within(PATIENCE, "a leader", async || cluster.leader_of(EVENTS).await).await;
            cluster.isolate(leader);
            all_reply(Some(leader)).await;
            cluster.heal();
            all_reply(None).await;
        }
        is_over.set(true);
    };
    tokio::join!(faults, join_all((0..6).map(|n| caller(n / 2, n % 2 == 0))));
    let count = lab.tables.count("SELECT count(*) FROM commands").await;
    assert_eq!(crate::lab::fold(&nodes[0]).await.0, count, "each event is applied once");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_of_another_name_or_an_unreadable_one_holds_up_nobody() {
    let Some(lab) = Lab::nats("other events").await else { return };
    let mediator = &lab.start(viewing("n1")).await;
    let (node, stream) = (mediator.mediator(), nats::async_nats::jetstream::new(lab.client().await));
    let ask = async |number| node.query(InView(number)).timeout(PATIENCE).await.unwrap();
    assert!(!ask(1).await, "the stream is empty");
    node.publish(Noted).await.unwrap();
    assert!(!ask(1).await, "the stream has no event for the view");
    publish(&node, 1..2).await;
    node.publish(Noted).await.unwrap();
    assert!(ask(1).await);
    for (header, value) in [("content-type", "application/json"), ("Convoke", "no envelope")] {
        let mut headers = nats::async_nats::HeaderMap::new();
        headers.insert(header, value);
        let stored = stream.publish_with_headers("convoke.evt.64.reads.added.v1", headers, "{".into());
        stored.await.unwrap().await.unwrap();
        assert!(ask(1).await, "{header}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_view_that_is_behind_gives_not_ready_and_holds_up_no_command() {
    let lab = Lab::in_process();
    let node = lab.start(viewing("n1")).await;
    let mediator = node.mediator();
    lab.controls.held.send_replace(1);
    mediator.send(Add { key: 1, number: 1 }).await.unwrap();
    let late = mediator.query(InView(1)).await;
    assert!(matches!(late, Err(SendError::NotReady)), "{late:?}");
    mediator.send(Add { key: 2, number: 2 }).await.unwrap();
    lab.controls.held.send_replace(0);
    assert!(mediator.query(InView(2)).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_query_is_not_ready_while_the_broker_is_down() {
    let Some(lab) = Lab::redis("broker down").await else { return };
    let node = lab.start(viewing("n1")).await;
    let (mediator, nats) = (node.mediator(), lab.nats.as_ref().unwrap());
    nats.kill();
    mediator.send(Add { key: 1, number: 1 }).local().await.unwrap();
    let late = mediator.query(InView(1)).timeout(Duration::from_secs(1)).await;
    assert!(matches!(late, Err(SendError::NotReady | SendError::TimedOut)), "{late:?}");
    nats.restart().await.unwrap();
    assert!(mediator.query(InView(1)).timeout(PATIENCE).await.unwrap());
}
