//! The round trips between a node and Postgres.
//!
//! Background work and a busy machine can only add round trips to a request, so the cheapest of many requests counts.
use std::{future::ready, time::Instant};

use convoke_testing::{
    eventually_within,
    proxy::{CountingProxy, RoundTrip},
};

use crate::nodes::{Node, PATIENCE, Servers, cents, ledger};

/// A handler's first 32 transactions take one more round trip.
const REQUESTS: usize = 64;

async fn start(servers: &Servers) -> (Node, CountingProxy) {
    let (proxy, mut program) = (CountingProxy::to_port(servers.postgres.port()).expect("a port"), ledger());
    program.env("NATS_URL", servers.nats.url()).env("DATABASE_URL", proxy.url()).env("CONVOKE_NODE", "a");
    let node = Node::spawn(program);
    node.api.ready().await;
    (node, proxy)
}

/// Returns the round trips since the last call, without those that nobody waits for.
fn awaited(proxy: &CountingProxy) -> Vec<RoundTrip> {
    proxy.take().into_iter().filter(|seen| *seen != RoundTrip::Release).collect()
}

fn shortest(requests: Vec<Vec<RoundTrip>>) -> Vec<RoundTrip> {
    requests.into_iter().min_by_key(Vec::len).expect("there are requests")
}

#[tokio::test]
async fn a_deposit_takes_five_round_trips_and_a_fresh_read_two() {
    let Some(servers) = Servers::start_or_skip("round trips of requests").await else { return };
    let ((node, proxy), mut deposits, mut reads) = (start(&servers).await, Vec::new(), Vec::new());
    for number in 1..=REQUESTS {
        proxy.take();
        assert_eq!(node.api.deposit("acme", "ann", &number.to_string(), 1).await.unwrap(), cents(number));
        // The relay and the projection follow the commit, and the caller does not wait for their statements.
        let mut deposit = awaited(&proxy);
        let upsert = deposit.iter().position(|seen| seen.contains("INTO accounts")).expect("it has run");
        let commit = deposit[upsert..].iter().position(|seen| seen.contains("COMMIT")).expect("it has ended");
        deposit.truncate(upsert + commit + 1);
        deposits.push(deposit);

        // The first read waits for the projection.
        for _ in 0..3 {
            assert_eq!(node.api.balance("acme", "ann").await.unwrap(), cents(number));
            reads.push(awaited(&proxy));
        }
    }
    let (deposit, read) = (shortest(deposits), shortest(reads));
    assert_eq!((deposit.len(), read.len()), (5, 2), "{deposit:#?}\n{read:#?}");
}

/// Timers cause these round trips, so a busy machine makes fewer.
#[tokio::test]
async fn an_idle_node_makes_at_most_15_round_trips_a_second() {
    let Some(servers) = Servers::start_or_skip("round trips of an idle node").await else { return };
    let (_node, proxy) = start(&servers).await;
    let is_sweep = |seen: &RoundTrip| seen.contains("set_aside > 0");
    eventually_within(PATIENCE, "a sweep", async || proxy.take().iter().any(is_sweep)).await;
    let (since, mut seen) = (Instant::now(), Vec::new());
    proxy.take();
    eventually_within(PATIENCE, "five more sweeps", || {
        // A connection prepares each statement only once.
        seen.extend(proxy.take().into_iter().filter(|seen| *seen != RoundTrip::Prepare));
        ready(seen.iter().filter(|seen| is_sweep(seen)).count() >= 5)
    })
    .await;
    let (count, millis) = (seen.len() as u128, since.elapsed().as_millis());
    println!("{count} round trips in {millis} ms");
    assert!(count * 1000 <= 15 * millis, "{seen:#?}");
}
