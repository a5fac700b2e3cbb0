//! A service on NATS and Postgres whose handlers write one row for each event, so that repeats and omissions show.
use std::{ops::Range, time::Duration};

use convoke::{
    App, Config, Context, Event, Handled, Node, OrFault as _, State, handler,
    nats::{
        self,
        async_nats::{self, jetstream},
    },
    sql::{
        Stores, Tx,
        sqlx::{self, PgPool, Postgres, raw_sql},
    },
};
use convoke_testing::{
    eventually_within,
    servers::{NatsServer, PostgresServer},
};
use futures_util::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
pub(crate) const EVENTS: &str = "CONVOKE_EVENTS";

/// An insert waits while its number is in `held`.
const TABLES: &str = "CREATE TABLE entries (id BIGSERIAL, who TEXT, number BIGINT); CREATE TABLE held (number BIGINT);
    CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN
        WHILE EXISTS (SELECT FROM held WHERE number = NEW.number) LOOP PERFORM pg_sleep(0.02); END LOOP; RETURN NEW; END';
    CREATE TRIGGER hold BEFORE INSERT ON entries FOR EACH ROW EXECUTE FUNCTION hold()";

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "ledger.posted.v1", key = number)]
pub(crate) struct Posted {
    pub(crate) number: i64,
}

/// The numbers that a node's view has seen.
pub(crate) type Viewed = watch::Sender<Vec<i64>>;

pub(crate) async fn enter(mut tx: Tx<Postgres>, who: &str, number: i64) -> Handled {
    let insert = sqlx::query("INSERT INTO entries (who, number) VALUES ($1, $2)");
    insert.bind(who.to_owned()).bind(number).execute(&mut *tx).await.or_fault()?;
    Ok(())
}

#[handler]
pub(crate) async fn on_node(event: Posted, _cx: &Context, tx: Tx<Postgres>) -> Handled {
    enter(tx, "node", event.number).await
}

#[handler(group = "books")]
pub(crate) async fn in_group(event: Posted, tx: Tx<Postgres>) -> Handled {
    enter(tx, "group", event.number).await
}

#[handler(view)]
pub(crate) async fn in_view(event: Posted, State(viewed): State<Viewed>) -> Handled {
    viewed.send_modify(|viewed| viewed.push(event.number));
    Ok(())
}

pub(crate) struct Ledger {
    pub(crate) nats: NatsServer,
    pub(crate) postgres: PostgresServer,
    pub(crate) pool: PgPool,
    pub(crate) nats_config: nats::Config,
    pub(crate) config: Config,
    publisher: Node,
}

/// Starts a node with its stores in Postgres, and waits until it is ready.
pub(crate) async fn start(app: App, nats: nats::Config, pool: &PgPool) -> Node {
    let stores = Stores::connect(pool).await.unwrap();
    let transport = nats::Transport::connect_with(nats).await.unwrap();
    let node = app.stores(stores.clone()).state(stores).transport(transport).start().await.unwrap();
    node.ready(PATIENCE).await.unwrap();
    node
}

/// Waits until a count of saves has stood still for longer than their interval.
pub(crate) async fn saves_end(saves: impl AsyncFn() -> u64) {
    eventually_within(PATIENCE, "the progress is saved", async || {
        let before = saves().await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        saves().await == before
    })
    .await;
}

impl Ledger {
    pub(crate) async fn open(test: &str) -> Option<Self> {
        Self::open_with(test, |_| {}).await
    }

    pub(crate) async fn open_with(test: &str, events: impl FnOnce(&mut nats::EventConfig)) -> Option<Self> {
        let postgres = PostgresServer::builder().option("fsync", "off").start_or_skip(test).await?;
        let nats = NatsServer::start_or_skip(test).await?;
        let pool = PgPool::connect(&postgres.url()).await.unwrap();
        raw_sql(TABLES).execute(&pool).await.unwrap();
        Stores::<Postgres>::migrate(&pool).await.unwrap();
        let nats_config = nats::Config::new(nats.url()).events(events);
        let transport = nats::Transport::connect_with(nats_config.clone()).await.unwrap();
        let publisher = App::new("publisher").node("publisher").discover_in(&[]);
        let publisher = publisher.transport(transport).start().await.unwrap();
        let mut config = Config::default();
        config.leave_timeout = Duration::from_secs(1);
        Some(Self { nats, postgres, pool, nats_config, config, publisher })
    }

    /// Starts the node `n1` with a handler of its own and one in a group.
    pub(crate) async fn node(&self) -> Node {
        self.start(App::new("ledger").function(on_node).function(in_group)).await
    }

    pub(crate) async fn start(&self, app: App) -> Node {
        let pool = PgPool::connect(&self.postgres.url()).await.unwrap();
        start(app.node("n1").config(self.config.clone()), self.nats_config.clone(), &pool).await
    }

    /// Stops a node whose claims will be gone at the next start. On a busy machine, the save at the stop can time out.
    pub(crate) async fn stop_once_saved(&self, node: Node) {
        const SAVES: &str = "SELECT coalesce(sum(version), 0)::bigint FROM convoke_checkpoints WHERE scope LIKE '%:progress:%'";
        saves_end(async || {
            sqlx::query_scalar::<_, i64>(SAVES).fetch_one(&self.pool).await.unwrap().unsigned_abs()
        })
        .await;
        node.stop().await;
    }

    pub(crate) fn mediator(&self) -> convoke::Mediator {
        self.publisher.mediator()
    }

    pub(crate) async fn post(&self, numbers: Range<i64>) {
        eventually_within(PATIENCE, "the publisher is connected", async || {
            self.publisher.health().await.dependencies.iter().all(|dependency| dependency.problem.is_none())
        })
        .await;
        for number in numbers {
            self.mediator().publish(Posted { number }).timeout(PATIENCE).await.unwrap();
        }
    }

    pub(crate) async fn run(&self, sql: &'static str) {
        raw_sql(sql).execute(&self.pool).await.unwrap();
    }

    /// Waits until a query returns this count.
    pub(crate) async fn counts(&self, query: &'static str, expected: i64) {
        eventually_within(PATIENCE, query, async || {
            let count: i64 = sqlx::query_scalar(query).fetch_one(&self.pool).await.unwrap();
            if count == expected { Ok(()) } else { Err(count) }
        })
        .await;
    }

    /// Waits until each of these numbers has a row and all is acknowledged, then checks that there are no other rows.
    pub(crate) async fn has_each_once(&self, who: &str, numbers: impl IntoIterator<Item = i64>) {
        let expected: Vec<_> = numbers.into_iter().collect();
        let rows = async || -> Vec<i64> {
            let query = sqlx::query_scalar("SELECT number FROM entries WHERE who = $1 ORDER BY number");
            query.bind(who.to_owned()).fetch_all(&self.pool).await.unwrap()
        };
        eventually_within(PATIENCE, "each event has a row", async || {
            let rows = rows().await;
            if expected.iter().all(|number| rows.contains(number)) { Ok(()) } else { Err((who, rows)) }
        })
        .await;
        self.settled().await;
        assert_eq!(rows().await, expected, "{who}");
    }

    /// Waits until every consumer of events has acknowledged everything.
    pub(crate) async fn settled(&self) {
        let stream = self.jetstream().await.get_stream(EVENTS).await.unwrap();
        eventually_within(PATIENCE, "all events are acknowledged", async || {
            let consumers: Vec<_> = stream.consumers().try_collect().await.unwrap();
            let busy = consumers.into_iter().find(|info| info.num_pending > 0 || info.num_ack_pending > 0);
            busy.map_or(Ok(()), |info| Err(info.name))
        })
        .await;
    }

    pub(crate) async fn client(&self) -> async_nats::Client {
        async_nats::connect(self.nats.url()).await.unwrap()
    }

    pub(crate) async fn jetstream(&self) -> jetstream::Context {
        jetstream::new(self.client().await)
    }
}

/// What a node's health says about gaps in the event stream.
pub(crate) async fn gaps(node: &Node) -> String {
    let mut dependencies = node.health().await.dependencies.into_iter();
    dependencies
        .find(|dependency| dependency.name == "events")
        .and_then(|events| events.problem)
        .unwrap_or_default()
}

pub(crate) async fn reports(node: &Node, gap: &str) {
    eventually_within(PATIENCE, gap, async || {
        Some(gaps(node).await).filter(|gaps| !gaps.contains(gap)).map_or(Ok(()), Err)
    })
    .await;
}
