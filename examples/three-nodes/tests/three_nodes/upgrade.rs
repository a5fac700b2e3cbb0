//! Members of different releases in one cluster.
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use convoke_conformance::is_soak;
use convoke_testing::eventually_within;
use reqwest::Client;
use rustix::process::Signal;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    task::JoinSet,
};

use crate::nodes::{Answer, Nodes, PROGRAM, WITHIN, answer};

const SNAPSHOT_EVERY: u64 = 100;
/// Rounds that each running member serves between two changes. That is enough entries for a stopped member to need a snapshot.
const ROUNDS_PER_PHASE: usize = 50;
/// Clients for each member.
const CLIENTS: usize = 2;
/// Handovers after which a certain member has almost surely led.
const HANDOVERS_MAX: usize = 20;

/// The previous release's program, which `make soak` builds.
fn released_program() -> Option<PathBuf> {
    let folder = std::env::var_os("CONVOKE_OLD_BIN");
    assert!(
        folder.is_some() || !is_soak(),
        "set CONVOKE_OLD_BIN to the folder that scripts/build-release.sh fills"
    );
    folder.map(|folder| Path::new(&folder).join("three-nodes-embedded"))
}

/// Clients that write through all members at once.
#[derive(Default)]
struct Load {
    is_over: AtomicBool,
    /// The rounds that each member has served.
    served: [AtomicUsize; 3],
    /// The keys of the rounds in which every request was answered.
    acknowledged: Mutex<Vec<String>>,
    /// Rounds with a request that failed, whose outcome is unknown.
    interrupted: AtomicUsize,
}

impl Load {
    async fn run(self: Arc<Self>, client: Client, api: String, member: usize, name: usize) {
        for number in (0..).take_while(|_| !self.is_over.load(SeqCst)) {
            let key = format!("{member}-{name}-{number}");
            if round(&client, &api, &key).await.is_some() {
                self.acknowledged.lock().expect("no client panicked").push(key);
                self.served[member].fetch_add(1, SeqCst);
            } else {
                self.interrupted.fetch_add(1, SeqCst);
                tokio::time::sleep(Duration::from_millis(50)).await; // the member is down
            }
        }
    }

    async fn goes_on_without(&self, away: &[usize]) {
        let served = || self.served.each_ref().map(|rounds| rounds.load(SeqCst));
        let before = served();
        let advanced =
            async || (0..3).all(|n| away.contains(&n) || served()[n] >= before[n] + ROUNDS_PER_PHASE);
        eventually_within(4 * WITHIN, "every running member serves writes", advanced).await;
    }
}

/// Writes a key, deletes it, and writes it again. A first write that is lost, or a deletion that is applied twice, makes the
/// deletion report 404. Either of them, if it is applied again later, replaces the last value.
async fn round(client: &Client, api: &str, key: &str) -> Option<()> {
    let answered = |answer: reqwest::Result<Answer>| answer.ok().filter(|answer| answer.status < 500);
    let put = async |value: &str| {
        let request = client.post(format!("{api}/kv")).json(&json!({ "key": key, "value": value }));
        let written = answered(answer(request).await)?;
        Some(written.json()["version"].as_u64().unwrap_or_else(|| panic!("{key}: {written:?}")))
    };
    let first = put("first").await?;
    let deleted = answered(answer(client.delete(format!("{api}/kv/{key}"))).await)?;
    assert_eq!(deleted.status, 204, "{key}: {deleted:?}");
    assert!(put("last").await? > first, "{key}");
    Some(())
}

/// Stops a member gracefully, lets it fall behind, and starts this program in its place.
async fn replace(nodes: &mut Nodes, load: &Load, n: usize, program: &Path) {
    stop(nodes, n).await;
    load.goes_on_without(&[n]).await;
    nodes.start_again_as(n, program);
    nodes.settled().await;
    load.goes_on_without(&[]).await;
    let said = nodes.nodes[n].said();
    assert!(said.iter().any(|line| line.contains("a snapshot")), "it caught up by a snapshot: {said:#?}");
}

async fn stop(nodes: &mut Nodes, n: usize) {
    nodes.nodes[n].signal(Signal::TERM);
    assert!(nodes.nodes[n].ended().await.success(), "{:#?}", nodes.nodes[n].said());
}

/// Restarts leaders until one of these members leads, and returns it.
async fn hand_over(nodes: &mut Nodes, to: &[usize]) -> usize {
    for _ in 0..HANDOVERS_MAX {
        let leads = nodes.settled().await;
        if to.contains(&leads) {
            return leads;
        }
        stop(nodes, leads).await;
        nodes.start_again(leads);
    }
    panic!("none of {to:?} became the leader: {:#?}", nodes.said());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_members_of_the_previous_release_are_replaced_one_by_one_under_load() {
    let Some(old) = released_program() else { return };
    let (old, new) = (old.as_path(), Path::new(PROGRAM));
    let mut nodes = Nodes::start_program(old, SNAPSHOT_EVERY).await;
    let (load, mut clients) = (Arc::new(Load::default()), JoinSet::new());
    for (member, name) in (0..3).flat_map(|member| (0..CLIENTS).map(move |name| (member, name))) {
        clients.spawn(Arc::clone(&load).run(
            nodes.client.clone(),
            nodes.nodes[member].api.clone(),
            member,
            name,
        ));
    }
    load.goes_on_without(&[]).await;
    let last = nodes.settled().await;
    let [first, second] = [1, 2].map(|n| (last + n) % 3);
    // An old leader serves new members.
    replace(&mut nodes, &load, first, new).await;
    replace(&mut nodes, &load, second, new).await;
    // A new leader serves old members, of which one is rolled back.
    let leads = hand_over(&mut nodes, &[first, second]).await;
    let rolled_back = first + second - leads;
    replace(&mut nodes, &load, rolled_back, old).await;
    replace(&mut nodes, &load, rolled_back, new).await;
    replace(&mut nodes, &load, last, new).await;
    load.is_over.store(true, SeqCst);
    clients.join_all().await;

    let acknowledged = std::mem::take(&mut *load.acknowledged.lock().unwrap());
    println!("{} rounds were acknowledged, and {:?} interrupted", acknowledged.len(), load.interrupted);
    for n in 0..3 {
        let up = async || nodes.health(n).await.json()["status"] == "up";
        eventually_within(WITHIN, "the member is healthy", up).await;
        // After one consistent read, the member's own copy has every acknowledged write.
        nodes.get(n, &format!("/kv/{}?consistency=linearizable", acknowledged[0])).await;
        for key in &acknowledged {
            let read = nodes.get(n, &format!("/kv/{key}?consistency=eventual")).await;
            assert_eq!((read.status, read.json()), (200, json!({ "value": "last" })), "{key} on member {n}");
        }
    }
}

/// A member of an invented later release, which refuses every caller because it speaks only protocol version 9.
async fn refuse_everybody(listener: TcpListener) {
    const REFUSAL: [u8; 8] = [4, 0, 0, 0, 1, 5, 0, 9];
    while let Ok((mut caller, _)) = listener.accept().await {
        tokio::spawn(async move {
            caller.write_all(&REFUSAL).await?;
            caller.read_to_end(&mut Vec::new()).await
        });
    }
}

#[tokio::test]
async fn an_incompatible_member_is_named_in_the_log_and_in_health_while_the_others_go_on() {
    let mut nodes = Nodes::start().await;
    let later = (nodes.settled().await + 1) % 3;
    let member = nodes.health(later).await.json()["members"][later].take();
    let address = member["address"].as_str().expect("its Raft address");
    nodes.kill(later);
    let impostor = tokio::spawn(refuse_everybody(TcpListener::bind(address).await.expect("it is free")));
    let named =
        format!("node {} at {address} runs a newer release with Raft protocol version 9", member["node"]);
    let reported = async || {
        let leads = nodes.settled_without(&[later]).await;
        let health = nodes.health(leads).await;
        let is_logged = nodes.nodes[leads].said().iter().any(|line| line.contains(&named));
        if is_logged && health.json()["status"] == "degraded" && health.text.contains(&named) {
            Ok(leads)
        } else {
            Err(health)
        }
    };
    let leads = eventually_within(WITHIN, "the leader reports it", reported).await;
    assert_eq!(nodes.put(leads, "k", "by two").await.expect("an answer").status, 200);
    impostor.abort();
    assert!(impostor.await.is_err());
    nodes.start_again(later);
    let up = async || nodes.health(leads).await.json()["status"] == "up";
    eventually_within(WITHIN, "the report ends when a compatible release runs there", up).await;
}
