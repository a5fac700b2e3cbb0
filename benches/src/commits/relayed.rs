//! Idempotent commands on Postgres whose events reach NATS, next to hand-written code with an idempotency table and an outbox.

use std::time::Duration;

use async_nats::jetstream::{self, stream::Stream};
use convoke::{
    App, Command, Context, Mediator, Node, OrFault as _, Outcome, Rejection, handler, nats,
    sql::{
        self, Tx,
        sqlx::{self, PgPool, Postgres, postgres::PgPoolOptions},
    },
};
use convoke_bench_driver::{Caller, Echo, Load, LoadResult, drive};
use convoke_testing::{
    proxy::CountingProxy,
    servers::{NatsServer, PostgresServer},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::{
    IN_FLIGHT, INSERT_ORDER, ORDERS,
    by_hand::{self, ByHand},
};
use crate::{
    BoxError, Plan,
    limits::start_with,
    message::{Placed, TEXT_BYTES},
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit, median},
    rounds::{self, Latency, Sample, Side, cpu_time},
};

const LOOPBACK_RATIO_MIN: f64 = 0.7;
const DELAYED_RATIO_MIN: f64 = 1.2;
/// What the proxy adds to each round trip to Postgres.
const DELAY: Duration = Duration::from_millis(1);
/// Convoke's pool for handlers.
const HANDLER_CONNECTIONS: u32 = 12;
/// What Convoke's stores may open besides. The hand-written code gets the sum of both.
const STORE_CONNECTIONS: u32 = 8;
const RELAYED_WITHIN: Duration = Duration::from_mins(1);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "bench.place-relayed.v1", reply = Echo, error = Rejection, idempotent)]
struct PlaceOrder(Echo);

#[handler]
async fn place_order(
    PlaceOrder(echo): PlaceOrder,
    cx: &Context,
    mut tx: Tx<Postgres>,
) -> Outcome<PlaceOrder> {
    let insert = sqlx::query(INSERT_ORDER).bind(cx.id().to_string()).bind(i64::from(echo.number));
    insert.execute(&mut *tx).await.or_fault()?;
    cx.publish(Placed { number: echo.number, text: echo.text.clone() });
    Ok(echo)
}

/// Calls the handler in its own process, as the hand-written code is called.
#[derive(Clone)]
struct Orders(Mediator);

impl Caller for Orders {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        let send = self.0.send(PlaceOrder(Echo { number, text })).idempotency_key(Uuid::now_v7().to_string());
        Ok(send.local().await?.number)
    }
}

pub(crate) fn on_loopback(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    compare(plan, report, None, Goal::AtLeast(LOOPBACK_RATIO_MIN))
}

pub(crate) fn behind_a_delay(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    compare(plan, report, Some(DELAY), Goal::AtLeast(DELAYED_RATIO_MIN))
}

fn compare(plan: &Plan, report: &mut Report, delay: Option<Duration>, goal: Goal) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let (postgres, nats) = (place.run(PostgresServer::start())?, place.run(NatsServer::start())?);
    let proxy = delay.map(|delay| CountingProxy::with_delay(postgres.port(), delay)).transpose()?;
    let url = proxy.as_ref().map_or_else(|| postgres.url(), CountingProxy::url);
    let Services { node, by_hand, small_pool, streams: [ours, theirs], round_trip_ms } =
        place.run(Services::start(url, nats.url()))?;
    let orders = Orders(node.mediator());
    let sides = vec![
        Side::new("Convoke", |time| place.run(measure(orders.clone(), ours.clone(), time))),
        Side::new("by hand", |time| place.run(measure(by_hand.clone(), theirs.clone(), time))),
        Side::new("by hand, with a pool as small as that of Convoke's handlers", |time| {
            place.run(measure(small_pool.clone(), theirs.clone(), time))
        }),
    ];
    let sides = rounds::run(&plan.with_goal_rounds(), sides);
    place.run(node.stop());
    let sides = sides?;
    let network =
        delay.map_or_else(|| "on loopback".to_owned(), |delay| format!("behind {delay:?} of delay"));
    let unit = Unit { name: "commands/s until the last event is in NATS, higher is better", decimals: 0 };
    report.table(&format!("commands with an outbox, Postgres {network}"), unit, &sides);
    report.note(&format!(
        "{IN_FLIGHT} commands are in flight, and each side may open {} connections. Convoke's handlers get \
         {HANDLER_CONNECTIONS} of them. A `SELECT 1` took {round_trip_ms:.2} ms.",
        HANDLER_CONNECTIONS + STORE_CONNECTIONS
    ));
    report.ratio(&sides[0], &sides[1], goal);
    report.ratio(&sides[0], &sides[2], Goal::None);
    Ok(())
}

struct Services {
    node: Node,
    by_hand: ByHand,
    small_pool: ByHand,
    /// The event streams of Convoke and of the hand-written code.
    streams: [Stream; 2],
    round_trip_ms: f64,
}

impl Services {
    async fn start(postgres: String, nats: String) -> Result<Self, BoxError> {
        let handlers = pool(&postgres, HANDLER_CONNECTIONS).await?;
        let round_trip_ms = round_trip_ms(&handlers).await?;
        sqlx::query(ORDERS).execute(&handlers).await?;
        sql::Stores::migrate(&handlers).await?;
        let config = sql::Config::default().connections_max(STORE_CONNECTIONS);
        let stores = sql::Stores::connect_with(&handlers, config).await?;
        let app = App::new("orders").node("n1").function(place_order).state(stores.clone());
        let node = start_with(app, nats::Config::new(&nats), |_| stores.into()).await?;
        let jetstream = jetstream::new(async_nats::connect(nats).await?);
        let connections = HANDLER_CONNECTIONS + STORE_CONNECTIONS;
        let by_hand = by_hand::start(&postgres, connections, jetstream.clone()).await?;
        let small_pool = by_hand.with_pool(pool(&postgres, HANDLER_CONNECTIONS).await?);
        let streams =
            [jetstream.get_stream("CONVOKE_EVENTS").await?, jetstream.get_stream(ByHand::STREAM).await?];
        Ok(Self { node, by_hand, small_pool, streams, round_trip_ms })
    }
}

/// Neither side spends a round trip on testing a connection before it uses it.
pub(super) async fn pool(url: &str, connections: u32) -> Result<PgPool, BoxError> {
    Ok(PgPoolOptions::new().max_connections(connections).test_before_acquire(false).connect(url).await?)
}

async fn round_trip_ms(pool: &PgPool) -> Result<f64, BoxError> {
    let (mut connection, mut times) = (pool.acquire().await?, Vec::new());
    for _ in 0..101 {
        let begun = Instant::now();
        sqlx::query("SELECT 1").execute(&mut *connection).await?;
        times.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    Ok(median(times))
}

/// The time includes the relay's backlog, which would otherwise slow down the next side.
async fn measure(caller: impl Caller, stream: Stream, time: Duration) -> Result<Sample, BoxError> {
    let before = stream.get_info().await?.state.last_sequence;
    let (begun, cpu) = (Instant::now(), cpu_time());
    let load = Load { in_flight: IN_FLIGHT, text_bytes: TEXT_BYTES, time, rate: None };
    let LoadResult { requests, p50_us, p99_us, .. } = drive(&caller, load).await?;
    let relayed = async {
        while stream.get_info().await?.state.last_sequence < before + requests as u64 {
            sleep(Duration::from_millis(1)).await;
        }
        Ok::<_, BoxError>(())
    };
    timeout(RELAYED_WITHIN, relayed).await.map_err(|_| "not every command's event reached NATS")??;
    let cpu_us = (cpu_time() - cpu).as_secs_f64() * 1e6 / requests as f64;
    let sample = Sample::new(requests as f64 / begun.elapsed().as_secs_f64());
    Ok(sample.cpu_us(cpu_us).latency(Latency { p50_us, p99_us }))
}
