//! Clocks that differ, or that are set back.
use std::{
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use convoke::{
    App, Command, Context, Handled, Node, Outcome, State, Stores, Tick,
    backend::{
        outbox::{Committed, CompletionRecord, OutboxCommit, RelaySettings, StagedRow},
        store::{Claim, ClaimHolder, ClaimKey, Claimed},
        transport::{NodeIdentity, Transport as _},
    },
    handler, nats, redis,
    sql::{
        self,
        sqlx::{PgPool, SqlitePool, raw_sql},
    },
};
use convoke_testing::{
    eventually_within,
    servers::{NatsServer, PostgresServer, RedisServer},
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    sync::watch,
    time::Instant,
};
use uuid::Uuid;

use crate::lab::Paid;

const SOON: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_hours(1);
/// A little less than what a [`TimeShift`] adds.
const DECADE: Duration = Duration::from_hours(24 * 3650);
/// Makes the server's clock seem ahead.
const SERVER_TIME: (&str, &str) = ("", "ts");

/// A proxy to NATS that adds ten years to a JSON field, in the responses that contain a text.
struct TimeShift {
    url: String,
    rule: watch::Sender<Option<(String, &'static str)>>,
}

impl TimeShift {
    async fn to(server: &NatsServer) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, rule) = (format!("nats://{}", listener.local_addr().unwrap()), watch::Sender::new(None));
        let (address, rules) = (server.url().replace("nats://", ""), rule.clone());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(&address).await else { return };
                tokio::spawn(Self::forward(client, server, rules.subscribe()));
            }
        });
        Self { url, rule }
    }

    /// Also breaks the connections, so that nodes read the server's clock again.
    fn set(&self, rule: Option<(&str, &'static str)>) {
        self.rule.send_replace(rule.map(|(text, field)| (text.to_owned(), field)));
    }

    async fn forward(
        mut client: TcpStream,
        mut server: TcpStream,
        mut rules: watch::Receiver<Option<(String, &'static str)>>,
    ) {
        let ((mut requests, mut to_client), (responses, mut to_server)) = (client.split(), server.split());
        let (rule, mut responses, mut line) = (rules.borrow().clone(), BufReader::new(responses), Vec::new());
        let respond = async {
            while responses.read_until(b'\n', &mut line).await? > 0 {
                if let Some((text, field)) = &rule
                    && let Ok(json) = str::from_utf8(&line)
                    && let Some(at) = json.find(&format!(r#""{field}":"20"#)).filter(|_| json.contains(text))
                {
                    line[at + field.len() + 6] += 1;
                }
                to_client.write_all(&std::mem::take(&mut line)).await?;
            }
            std::io::Result::Ok(())
        };
        tokio::select! {
            _ = tokio::io::copy(&mut requests, &mut to_server) => {}
            _ = respond => {}
            _ = rules.changed() => {}
        }
    }

    async fn start(&self, app: App) -> Node {
        let transport = nats::Transport::connect(&self.url).await.unwrap();
        let node = app.stores(transport.stores()).transport(transport).start().await.unwrap();
        node.ready(SOON).await.unwrap();
        node
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "clocks.plan.v1")]
enum Plan {
    Stage,
    Wait,
}

#[handler]
async fn follow(plan: Plan, cx: &Context) -> Outcome<Plan> {
    match plan {
        Plan::Stage => _ = cx.enqueue_after(HOUR, Plan::Wait),
        Plan::Wait => _ = cx.wait::<Paid>(1, HOUR).await?,
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn delays_and_waits_count_from_the_clock_of_the_broker() {
    let Some(server) = NatsServer::start_or_skip("delays").await else { return };
    let shift = TimeShift::to(&server).await;
    shift.set(Some(SERVER_TIME));
    let node = shift.start(App::new("clocks").function(follow).awaits::<Paid>()).await;
    node.mediator().enqueue(Plan::Wait).after(HOUR).await.unwrap();
    node.mediator().enqueue(Plan::Stage).await.unwrap();
    node.mediator().enqueue(Plan::Wait).await.unwrap();

    let reader = nats::Transport::connect(server.url()).await.unwrap();
    let identity =
        NodeIdentity { namespace: "convoke".into(), service: "reader".into(), node: "reader".into() };
    reader.open(&identity).await.unwrap();
    let delayed = eventually_within(SOON, "three commands are delayed", async || {
        let commands = reader.delayed(0, 10, Instant::now() + SOON).await.unwrap().commands;
        if commands.len() == 3 { Ok(commands) } else { Err(commands.len()) }
    })
    .await;
    assert!(delayed.iter().all(|command| command.due > SystemTime::now() + DECADE), "{delayed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_skew_shows_in_health_and_in_the_checks_until_it_ends() {
    let Some(server) = NatsServer::start_or_skip("skew").await else { return };
    let shift = TimeShift::to(&server).await;
    shift.set(Some(SERVER_TIME));
    let node = shift.start(App::new("clocks")).await;
    let reports = async || {
        let findings =
            nats::check(&nats::Config::new(&shift.url), &nats::StoresConfig::default()).await.unwrap();
        [format!("{findings:?}"), node.mediator().health().await.to_string()]
            .map(|text| text.contains("behind the NATS server's"))
    };
    assert_eq!(reports().await, [true, true]);
    assert!(node.mediator().health().await.is_ready());
    shift.set(None);
    eventually_within(SOON, "the clocks agree", async || reports().await == [false, false]).await;
}

#[derive(Clone, Default)]
struct LastTick(Arc<Mutex<Option<SystemTime>>>);

#[handler(every = "1s")]
async fn each_second(tick: Tick, State(last): State<LastTick>) -> Handled {
    *last.0.lock().unwrap() = Some(tick.due);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_continues_after_a_clock_that_was_ahead_is_corrected() {
    let Some(server) = NatsServer::start_or_skip("a corrected clock").await else { return };
    let (shift, last) = (TimeShift::to(&server).await, LastTick::default());
    shift.set(Some(SERVER_TIME));
    let _node = shift.start(App::new("clocks").state(last.clone()).function(each_second)).await;
    let is_ahead = || last.0.lock().unwrap().map(|due| due > SystemTime::now() + HOUR);
    eventually_within(SOON, "it runs by the wrong clock", async || is_ahead() == Some(true)).await;
    shift.set(None);
    eventually_within(SOON, "it runs by the corrected clock", async || is_ahead() == Some(false)).await;
}

/// `set_back` makes the stored leases look as if the store's clock had been set back since. It gets a fencing token.
async fn a_claim_ends_with_its_lease(stores: &Stores, set_back: impl AsyncFn(u64)) {
    let store = &stores.idempotency;
    let claim = async |key: &ClaimKey, lease| {
        let owner = Uuid::now_v7();
        match store.claim(key, Claim { owner, message_id: owner, fingerprint: 1, lease }).await {
            Ok(Claimed::Owned { fence, .. }) => Ok(ClaimHolder { owner, fence }),
            other => Err(other),
        }
    };
    let (short, long) = (Duration::from_millis(300), Duration::from_mins(10));
    let [dead, alive] = ["dead", "alive"].map(|key| ClaimKey { scope: "clocks".into(), key: key.into() });

    set_back(claim(&dead, short).await.unwrap().fence).await;
    eventually_within(SOON, "the lease of a dead holder ends", async || claim(&dead, short).await).await;

    let holder = claim(&alive, long).await.unwrap();
    set_back(holder.fence).await;
    eventually_within(SOON, "a longer lease keeps its length", async || match claim(&alive, short).await {
        Err(Ok(Claimed::Busy { remaining })) => remaining.abs_diff(long) < SOON,
        Err(Err(_)) => false,
        other => panic!("{other:?}"),
    })
    .await;
    assert!(store.renew(&alive, holder, long).await.unwrap());
}

/// A lease of an hour is what a relay finds after the clock was set back by that much.
async fn an_outbox_slot_is_taken_over(stores: &Stores) {
    let outbox = stores.outbox.as_ref().unwrap();
    let relay = |lease| RelaySettings {
        scope: "clocks".into(),
        relay: Uuid::now_v7(),
        lease,
        rows_max: 9,
        batch_max: 9,
    };
    let record = CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: "k" };
    let rows = &[StagedRow { id: Uuid::now_v7(), bytes: "row".into() }];
    let committed = outbox.commit(&relay(HOUR), OutboxCommit { record, rows, writes: &[] }).await.unwrap();
    let Committed::Stored(receipt) = committed else { panic!("{committed:?}") };
    assert!(outbox.take(&relay(HOUR), receipt.slot).await.unwrap().batch.is_none());
    assert!(outbox.take(&relay(SOON), receipt.slot).await.unwrap().batch.is_some());
}

const SET_BACK: &str =
    "UPDATE convoke_claims SET lease_until = lease_until + 3600000, keep_until = keep_until + 3600000";

#[tokio::test(flavor = "multi_thread")]
async fn leases_end_after_the_clock_is_set_back_on_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}/clocks.db?mode=rwc", folder.path().display());
    let pool = SqlitePool::connect(&url).await.unwrap();
    sql::Stores::migrate(&pool).await.unwrap();
    let stores = sql::Stores::connect(&pool).await.unwrap().into();
    a_claim_ends_with_its_lease(&stores, async |_| _ = raw_sql(SET_BACK).execute(&pool).await.unwrap()).await;
    an_outbox_slot_is_taken_over(&stores).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_end_after_the_clock_is_set_back_on_postgres() {
    let postgres = PostgresServer::builder().option("fsync", "off");
    let Some(server) = postgres.start_or_skip("a clock that is set back").await else { return };
    let pool = PgPool::connect(&server.url()).await.unwrap();
    sql::Stores::migrate(&pool).await.unwrap();
    let stores = sql::Stores::connect(&pool).await.unwrap().into();
    an_outbox_slot_is_taken_over(&stores).await;
    a_claim_ends_with_its_lease(&stores, async |_| _ = raw_sql(SET_BACK).execute(&pool).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_end_after_the_clock_is_set_back_on_redis() {
    let Some(server) = RedisServer::start_or_skip("a clock that is set back").await else { return };
    let stores = redis::Stores::connect(server.url()).await.unwrap().into();
    let set_back = async |_| {
        let keys = server.ask("KEYS *clocks*").await.unwrap();
        for key in keys.lines().filter(|line| line.contains("clocks")) {
            let left: u64 = server.ask(&format!("PTTL {key}")).await.unwrap()[1..].trim().parse().unwrap();
            server.ask(&format!("PEXPIRE {key} {}", left + 3_600_000)).await.unwrap();
        }
    };
    a_claim_ends_with_its_lease(&stores, set_back).await;
    an_outbox_slot_is_taken_over(&stores).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_end_after_the_clock_is_set_back_on_nats() {
    let Some(server) = NatsServer::start_or_skip("a clock that is set back").await else { return };
    let shift = TimeShift::to(&server).await;
    let transport = nats::Transport::connect(&shift.url).await.unwrap();
    // A claim's fencing token is the sequence number of its first write.
    let set_back = async |fence| shift.set(Some((&format!(r#""seq":{fence},"#), "time")));
    a_claim_ends_with_its_lease(&transport.stores().into(), set_back).await;
}
