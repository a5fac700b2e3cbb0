//! A COMMIT arrives late, or its answer is lost. A proxy in front of Postgres decides when.
use std::{
    env,
    sync::{Arc, Mutex},
};

use convoke::{
    App, Event, Handled, handler, nats,
    sql::sqlx::{PgPool, raw_sql},
};
use convoke_testing::TestProcess;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::oneshot,
    time::timeout,
};

use crate::ledger::{Ledger, PATIENCE, on_node, start};

const URLS: [&str; 2] = ["LATE_COMMITS_NATS", "LATE_COMMITS_DATABASE"];
const IN_TRANSACTION: &str = "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction' AND query LIKE 'INSERT INTO entries%'";

/// Its handler has no transaction, so the node writes its checkpoint separately.
#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "late-commits.noted.v1")]
struct Noted {}

#[handler]
async fn note(_: Noted) -> Handled {
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a node of the tests below"]
async fn node_process() {
    let [nats, database] = URLS.map(|name| env::var(name).unwrap());
    let pool = PgPool::connect(&database).await.unwrap();
    let app = App::new("ledger").node("n1").function(on_node).function(note);
    let node = start(app, nats::Config::new(nats), &pool).await;
    TestProcess::say_ready();
    TestProcess::hung_up().await;
    // `stop` is polled first, so the node is already stopping when the table appears.
    let announce = raw_sql("CREATE TABLE IF NOT EXISTS stopping ()").execute(&pool);
    let (_, announced) = tokio::join!(biased; node.stop(), announce);
    announced.unwrap();
}

/// What happens to a statement that was held.
#[derive(Debug, PartialEq)]
enum Release {
    Pass,
    /// The server gets it, and the connection breaks before the answer.
    LoseAnswer,
}

type Trap = (&'static str, oneshot::Sender<oneshot::Sender<Release>>);

/// Forwards connections to Postgres, and holds the next statement that contains a text.
#[derive(Clone)]
struct PostgresProxy {
    port: u16,
    traps: Arc<Mutex<Vec<Trap>>>,
}

impl PostgresProxy {
    async fn start(ledger: &Ledger) -> Self {
        let (listener, server) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), ledger.postgres.port());
        let proxy = Self { port: listener.local_addr().unwrap().port(), traps: Arc::default() };
        let accepting = proxy.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(accepting.clone().forward(client, server));
            }
        });
        proxy
    }

    async fn forward(self, mut client: TcpStream, server: u16) -> std::io::Result<()> {
        let mut server = TcpStream::connect(("127.0.0.1", server)).await?;
        let (mut request, mut reply) = (vec![0; 65536], vec![0; 65536]);
        let mut serves_handlers = false;
        loop {
            tokio::select! {
                read = client.read(&mut request) => {
                    let request = &request[..read?];
                    let text = String::from_utf8_lossy(request);
                    serves_handlers |= text.contains("INSERT INTO entries");
                    // The node also commits checkpoints by themselves, at any time.
                    let is_other_commit = text.contains("COMMIT") && !serves_handlers;
                    let release = if is_other_commit { Release::Pass } else { self.hold(&text).await };
                    server.write_all(request).await?;
                    if release == Release::LoseAnswer {
                        return server.read(&mut reply).await.map(drop);
                    } else if request.is_empty() {
                        return Ok(());
                    }
                }
                read = server.read(&mut reply) => match read? {
                    0 => return Ok(()),
                    read => client.write_all(&reply[..read]).await?,
                },
            }
        }
    }

    async fn hold(&self, request: &str) -> Release {
        let trap = self.traps.lock().unwrap().extract_if(.., |(text, _)| request.contains(*text)).next();
        let (release, released) = oneshot::channel();
        match trap.map(|(_, hit)| hit.send(release)) {
            Some(Ok(())) => released.await.unwrap_or(Release::Pass),
            _ => Release::Pass,
        }
    }

    /// Sets a trap now. The future ends when a statement is held in it.
    fn trap(&self, text: &'static str) -> impl Future<Output = oneshot::Sender<Release>> + use<> {
        let (hit, held) = oneshot::channel();
        self.traps.lock().unwrap().push((text, hit));
        async { timeout(PATIENCE, held).await.unwrap().unwrap() }
    }

    async fn node(&self, ledger: &Ledger) -> TestProcess {
        let database = format!("postgres://convoke@127.0.0.1:{}/convoke?sslmode=disable", self.port);
        TestProcess::start("late_commits::node_process", URLS.into_iter().zip([ledger.nats.url(), database]))
            .await
    }
}

/// Runs a node until event 1 is committed and the COMMIT of event 2 is held. Event 1 is usually not acknowledged, but it
/// is if its checkpoint gets the write turn before the second handler does.
async fn held_in_commit(ledger: &Ledger, proxy: &PostgresProxy) -> (TestProcess, oneshot::Sender<Release>) {
    let node = proxy.node(ledger).await;
    ledger.post(0..1).await;
    ledger.has_each_once("node", [0]).await;
    let first = proxy.trap("COMMIT");
    ledger.post(1..2).await;
    let first = first.await;
    ledger.post(2..3).await;
    ledger.counts(IN_TRANSACTION, 1).await;
    let second = proxy.trap("COMMIT");
    first.send(Release::Pass).unwrap();
    (node, second.await)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_arrives_after_its_node_was_killed_is_not_repeated_after_a_second_kill() {
    let Some(ledger) = Ledger::open("late commit").await else { return };
    let proxy = PostgresProxy::start(&ledger).await;
    let (node, late) = held_in_commit(&ledger, &proxy).await;
    drop(node);
    ledger.run("INSERT INTO held VALUES (2)").await;
    let save = proxy.trap("UPDATE convoke_checkpoints");
    let successor = proxy.node(&ledger).await;
    // If event 1 was acknowledged, the successor has no other reason to write.
    ledger.mediator().publish(Noted {}).await.unwrap();
    let save = save.await;
    late.send(Release::Pass).unwrap();
    ledger.counts("SELECT count(*) FROM entries", 3).await;
    ledger
        .run("CREATE TABLE late AS SELECT version FROM convoke_checkpoints WHERE scope = 'convoke:ledger:n1'")
        .await;
    save.send(Release::Pass).unwrap();
    ledger.counts("SELECT count(*) FROM convoke_checkpoints JOIN late USING (version)", 0).await;
    drop(successor);
    ledger.run("DELETE FROM held").await;
    let _third = proxy.node(&ledger).await;
    ledger.has_each_once("node", 0..3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_whose_answer_is_lost_while_its_node_stops_is_not_repeated() {
    let Some(ledger) = Ledger::open("lost answer").await else { return };
    let proxy = PostgresProxy::start(&ledger).await;
    let (node, commit) = held_in_commit(&ledger, &proxy).await;
    let lose_answer = async {
        ledger.counts("SELECT count(*) FROM pg_tables WHERE tablename = 'stopping'", 1).await;
        commit.send(Release::LoseAnswer).unwrap();
    };
    tokio::join!(node.end(), lose_answer);
    let _successor = proxy.node(&ledger).await;
    ledger.has_each_once("node", 0..3).await;
}
