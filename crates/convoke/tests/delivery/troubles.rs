//! Mixes outages, bad messages, pauses, kills and rolling deployments. Replay a run with `CONVOKE_SEED=<seed>`.
#![cfg(all(unix, feature = "nats"))]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    fs::{self, OpenOptions},
    io::Write as _,
    path::PathBuf,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use convoke::{
    App, Command, Config, Event, Failure, Handled, Node, Outcome, State,
    dead_letter::DeadLetterFilter,
    handler,
    nats::{NamespaceClient, Transport},
    report::{GATHER_FOR, JobRequest, NodeAnswer, NodeQuestion, ProblemKind},
};
use convoke_conformance::is_soak;
use convoke_testing::{TestProcess, eventually_within, servers::NatsServer};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const TOLD: [&str; 3] = ["TROUBLES_NATS", "TROUBLES_FOLDER", "TROUBLES_NODE"];
const PATIENCE: Duration = Duration::from_secs(90);
const HANDLERS: [&str; 2] = ["book", "ship"];
const NODES: usize = 2;
/// Enough for each node to have keys that no bad event holds. A bad message is recognized only while others succeed.
const KEYS: u64 = 32;
const SEND_EVERY: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_millis(100);
/// The least that a trouble lasts. It is longer than the 25 attempts of a message.
const TROUBLE_MIN: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "troubles.paid.v1", key = key)]
struct Paid {
    key: u64,
    number: u64,
    is_bad: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "troubles.ship.v1")]
struct Ship {
    number: u64,
    is_bad: bool,
}

#[handler(group = "books")]
async fn book(event: Paid, State(provider): State<Provider>) -> Handled {
    provider.call("book", event.number, event.is_bad).map_err(Failure::fault)
}

#[handler]
async fn ship(job: Ship, State(provider): State<Provider>) -> Outcome<Ship> {
    provider.call("ship", job.number, job.is_bad).map_err(Failure::fault)
}

/// A third party that all processes share, as a folder. It is down while the file `down` exists.
#[derive(Debug, Clone)]
struct Provider(PathBuf);

impl Provider {
    /// To the node, a bad message fails like any other. Only the text differs.
    fn call(&self, handler: &str, number: u64, is_bad: bool) -> Result<(), String> {
        if is_bad || self.0.join("down").exists() {
            return Err(format!("failed on #{number}"));
        }
        let mut calls = OpenOptions::new().create(true).append(true).open(self.0.join(handler)).unwrap();
        calls.write_all(format!("{number}\n").as_bytes()).unwrap(); // one write, so that lines stay whole
        Ok(())
    }

    /// The numbers of a handler's successful calls, in their order.
    fn calls(&self, handler: &str) -> Vec<u64> {
        let text = fs::read_to_string(self.0.join(handler)).unwrap_or_default();
        text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.parse().ok()).collect()
    }
}

async fn start(app: App, transport: Transport) -> Node {
    let mut config = Config::default();
    (config.backoff, config.backoff_max) = (BACKOFF_MAX / 4, BACKOFF_MAX);
    let app = app.config(config).edition(2027).stores(transport.stores()).transport(transport);
    let node = app.start().await.unwrap();
    node.ready(PATIENCE).await.unwrap();
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the other test starts it"]
async fn node_process() {
    let [url, folder, id] = TOLD.map(|name| env::var(name).unwrap());
    let app = App::new("shop").node(id).state(Provider(folder.into())).function(book).function(ship);
    let node = start(app, Transport::connect(url).await.unwrap()).await;
    TestProcess::say_ready();
    TestProcess::hung_up().await;
    node.stop().await;
}

#[derive(Debug, Clone, Copy)]
enum Trouble {
    Outage,
    Pause(&'static str),
    PauseDuringOutage(&'static str),
}

#[derive(Debug, Clone, Copy)]
enum Change {
    Kill,
    RollingDeployment,
}

struct Scenario {
    url: String,
    provider: Provider,
    client: NamespaceClient,
    sender: Node,
    /// The number of the next event and job. All lower ones are being sent, or are stored.
    next: AtomicU64,
    wants_bad: AtomicBool,
    bad: std::sync::Mutex<BTreeSet<u64>>,
}

impl Scenario {
    async fn send(&self) -> std::convert::Infallible {
        let mediator = self.sender.mediator();
        loop {
            let number = self.next.fetch_add(1, Ordering::SeqCst);
            let is_bad = self.wants_bad.swap(false, Ordering::SeqCst);
            self.bad.lock().unwrap().extend(is_bad.then_some(number));
            mediator.publish(Paid { key: number % KEYS, number, is_bad }).await.unwrap();
            mediator.enqueue(Ship { number, is_bad }).await.unwrap();
            sleep(SEND_EVERY).await;
        }
    }

    async fn launch(&self, id: String) -> (String, TestProcess) {
        let told = [self.url.clone(), self.provider.0.display().to_string(), id.clone()];
        (id, TestProcess::start("troubles::node_process", TOLD.into_iter().zip(told)).await)
    }

    async fn ask(&self, node: &str, request: &JobRequest) {
        let reply = self.client.ask_about_jobs(node, request, Instant::now() + PATIENCE).await;
        assert!(matches!(reply, Ok(Some(Ok(_)))), "{reply:?}");
    }

    /// Returns when all nodes have confirmed the pause.
    async fn pause(&self, node: &str, handler: &str) {
        self.ask(node, &JobRequest::Pause { handler: handler.to_owned(), reason: String::new() }).await;
        let is_paused = |answer: &&NodeAnswer| {
            matches!(answer, NodeAnswer::Report(report)
                if report.problems.iter().any(|one| matches!(one.kind(), ProblemKind::Pause { handler: paused, .. } if paused == handler)))
        };
        eventually_within(PATIENCE, "all nodes confirm the pause", async || {
            let asked =
                self.client.ask_nodes(Some("shop"), NodeQuestion::Report, Instant::now() + GATHER_FOR);
            asked.await.unwrap().iter().filter(is_paused).count() == NODES
        })
        .await;
    }

    async fn round(
        &self,
        nodes: &mut Vec<(String, TestProcess)>,
        trouble: Trouble,
        change: Change,
        rng: &mut StdRng,
    ) {
        println!("{trouble:?} and {change:?}");
        let (is_down, paused) = match trouble {
            Trouble::Outage => (true, None),
            Trouble::Pause(handler) => (false, Some(handler)),
            Trouble::PauseDuringOutage(handler) => (true, Some(handler)),
        };
        self.wants_bad.store(true, Ordering::SeqCst);
        sleep(Duration::from_millis(rng.random_range(300..1000))).await;
        if is_down {
            fs::write(self.provider.0.join("down"), "").unwrap();
        }
        let end = Instant::now() + TROUBLE_MIN;
        if let Some(handler) = paused {
            self.pause(&nodes[0].0, handler).await;
        }
        let first_held = self.next.load(Ordering::SeqCst);
        match change {
            Change::Kill => {
                let (id, process) = nodes.remove(rng.random_range(0..NODES));
                drop(process);
                nodes.push(self.launch(id).await);
            }
            Change::RollingDeployment => {
                for _ in 0..NODES {
                    let (id, old) = nodes.remove(0);
                    nodes.push(self.launch(format!("{id}x")).await);
                    old.end().await;
                }
            }
        }
        tokio::time::sleep_until(end).await;
        if is_down {
            fs::remove_file(self.provider.0.join("down")).unwrap();
        }
        if let Some(handler) = paused {
            let newest = self.provider.calls(handler).into_iter().max();
            assert!(newest < Some(first_held), "`{handler}` ran {newest:?} during its pause");
            self.ask(&nodes[0].0, &JobRequest::Resume { handler: handler.to_owned() }).await;
        }
    }

    /// The handler and the message's number of each dead letter.
    async fn dead_letters(&self) -> BTreeSet<(String, Option<u64>)> {
        let (letters, all) = (self.sender.dead_letters().unwrap(), DeadLetterFilter::all());
        let page = letters.list(&all, 0, 1000, Instant::now() + PATIENCE).await.unwrap();
        let number = |error: &String| {
            error.split_once('#')?.1.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
        };
        page.letters
            .into_iter()
            .map(|one| (one.letter.handler, one.letter.errors.iter().find_map(number)))
            .collect()
    }

    /// Runs while good messages keep coming.
    async fn check(&self) {
        let (sent, bad) = (self.next.load(Ordering::SeqCst), self.bad.lock().unwrap().clone());
        let expected: BTreeSet<_> = HANDLERS
            .iter()
            .flat_map(|&handler| bad.iter().map(move |&number| (handler.to_owned(), Some(number))))
            .collect();
        eventually_within(PATIENCE, "each message is handled, or is bad and a dead letter", async || {
            let dead = self.dead_letters().await;
            assert!(dead.is_subset(&expected), "good messages became dead letters: {:?}", &dead - &expected);
            let missing = HANDLERS.map(|handler| {
                let done = BTreeSet::from_iter(self.provider.calls(handler));
                (0..sent).filter(|number| !done.contains(number) && !bad.contains(number)).count()
            });
            if missing == [0, 0] && dead == expected { Ok(()) } else { Err((missing, &expected - &dead)) }
        })
        .await;
        // A kill may repeat the event that was running, but never an earlier one.
        let mut latest = BTreeMap::new();
        for number in self.provider.calls("book") {
            let before = latest.insert(number % KEYS, number);
            assert!(before <= Some(number), "event {number} ran after event {before:?} of its key");
        }
        println!("{sent} events and jobs were sent, and {} of each were bad", bad.len());
    }

    async fn operate(&self, mut rng: StdRng) {
        let mut nodes =
            Vec::from(<[_; NODES]>::from(tokio::join!(self.launch("a".into()), self.launch("b".into()))));
        let operations = async {
            for _ in 0..if is_soak() { 4 } else { 1 } {
                let mut handlers = HANDLERS;
                handlers.shuffle(&mut rng);
                let mut troubles =
                    [Trouble::Outage, Trouble::Pause(handlers[0]), Trouble::PauseDuringOutage(handlers[1])];
                let mut changes = [Change::Kill, Change::Kill, Change::RollingDeployment];
                troubles.shuffle(&mut rng);
                changes.shuffle(&mut rng);
                for (trouble, change) in troubles.into_iter().zip(changes) {
                    self.round(&mut nodes, trouble, change, &mut rng).await;
                }
                self.check().await;
            }
        };
        tokio::select! {
            () = operations => {}
            never = self.send() => match never {},
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_bad_messages_become_dead_letters_through_outages_pauses_kills_and_deployments() {
    let seeds = if is_soak() { 0..6 } else { 0..1 };
    for seed in
        env::var("CONVOKE_SEED").map_or(seeds, |seed| seed.parse().map(|seed| seed..seed + 1).unwrap())
    {
        println!("replay this run with CONVOKE_SEED={seed}");
        let Some(server) = NatsServer::start_or_skip("troubles").await else { return };
        let (folder, transport) =
            (tempfile::tempdir().unwrap(), Transport::connect(server.url()).await.unwrap());
        let scenario = Scenario {
            url: server.url(),
            provider: Provider(folder.path().to_owned()),
            client: transport.client_of("convoke").unwrap(),
            sender: start(App::new("sender").node("sender"), transport).await,
            next: AtomicU64::new(0),
            wants_bad: AtomicBool::new(false),
            bad: std::sync::Mutex::default(),
        };
        scenario.operate(StdRng::seed_from_u64(seed)).await;
    }
}
