//! A service with every kind of handler, on servers that a test can copy and replace.
use std::{
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use convoke::{
    App, BoxError, Command, Context, Error, Event, Handled, Node, Outcome, State, Stores, handler,
    nats::{
        self,
        async_nats::{self, jetstream},
    },
    redis,
    sql::{
        self, Tx,
        sqlx::{self, AssertSqlSafe, PgPool, Postgres, raw_sql},
    },
};
use convoke_testing::{
    eventually_within,
    servers::{NatsServer, PostgresServer, RedisServer},
};
use futures_util::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    ledger::{PATIENCE, enter},
    snapshots::StreamSnapshot,
};

/// The timeout of the workflow's wait, and the delay of the job.
pub(super) const LATER: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "moves.sold.v1", key = till)]
struct Sold {
    till: u8,
    number: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "moves.fulfil.v1")]
pub(super) struct Fulfil;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "moves.remind.v1")]
pub(super) struct Remind;

/// What the handlers did outside both servers.
#[derive(Clone, Default)]
pub(super) struct Effects(Arc<Mutex<Vec<(&'static str, i64)>>>);

impl Effects {
    fn add(&self, what: &'static str, number: i64) {
        self.0.lock().unwrap().push((what, number));
    }

    pub(super) fn of(&self, what: &str) -> Vec<i64> {
        self.0.lock().unwrap().iter().filter(|one| one.0 == what).map(|one| one.1).collect()
    }

    pub(super) async fn reach(&self, what: &str, number: i64) {
        eventually_within(PATIENCE, what, async || self.of(what).contains(&number)).await;
    }
}

#[handler(group = "mail")]
async fn mail(event: Sold, State(effects): State<Effects>) -> Handled {
    effects.add("mail", event.number);
    Ok(())
}

#[handler(view)]
async fn see(event: Sold, State(effects): State<Effects>) -> Handled {
    effects.add("view", event.number);
    Ok(())
}

#[handler(projection = "sales.v1")]
async fn project(event: Sold, tx: Tx<Postgres>) -> Handled {
    enter(tx, "v1", event.number).await
}

#[handler(projection = "sales.v2")]
async fn rebuild(event: Sold, tx: Tx<Postgres>) -> Handled {
    enter(tx, "v2", event.number).await
}

#[handler]
async fn remind(_: Remind, State(effects): State<Effects>) -> Outcome<Remind> {
    effects.add("remind", 0);
    Ok(())
}

#[handler]
async fn fulfil(_: Fulfil, cx: &Context, State(effects): State<Effects>) -> Outcome<Fulfil> {
    let charge = async |_| {
        effects.add("charge", 0);
        Ok::<_, BoxError>(())
    };
    cx.once("charge", charge).await?;
    cx.wait::<Sold>("no till", LATER).await?;
    effects.add("ship", 0);
    Ok(())
}

/// A server with numbered databases.
pub(super) enum StoreServer {
    Redis(RedisServer),
    Postgres(PostgresServer),
}

pub(super) struct Site<'a> {
    server: &'a StoreServer,
    /// The database that nodes use. The next one is the spare.
    pub(super) database: usize,
    pub(super) nats: NatsServer,
    pub(super) effects: Effects,
    /// True if nodes have a second version of the projection.
    pub(super) rebuilds: bool,
}

impl<'a> Site<'a> {
    pub(super) async fn open(server: &'a StoreServer, index: usize) -> Option<Self> {
        let nats = NatsServer::start_or_skip("moves").await?;
        let site = Self { server, database: 2 * index, nats, effects: Effects::default(), rebuilds: false };
        site.create_store().await;
        Some(site)
    }

    pub(super) async fn pool(&self) -> Option<PgPool> {
        let StoreServer::Postgres(server) = self.server else { return None };
        let options: sqlx::postgres::PgConnectOptions = server.url().parse().unwrap();
        Some(PgPool::connect_with(options.database(&format!("d{}", self.database))).await.unwrap())
    }

    pub(super) async fn create_store(&self) {
        let StoreServer::Postgres(server) = self.server else { return };
        administer(server, format!("CREATE DATABASE d{}", self.database)).await;
        self.run("CREATE TABLE entries (id BIGSERIAL, who TEXT, number BIGINT)").await;
        sql::Stores::<Postgres>::migrate(&self.pool().await.unwrap()).await.unwrap();
    }

    /// Runs a statement, if the store is Postgres.
    pub(super) async fn run(&self, statement: &'static str) {
        if let Some(pool) = self.pool().await {
            raw_sql(statement).execute(&pool).await.unwrap();
        }
    }

    /// Copies the store to the spare database.
    pub(super) async fn back_up_store(&self) {
        let (from, to) = (self.database, self.database + 1);
        match self.server {
            StoreServer::Redis(server) => {
                let copy = format!(
                    "for _, k in ipairs(redis.call('KEYS', '*')) do redis.call('COPY', k, k, 'DB', {to}) end"
                );
                let reply =
                    server.ask(&format!("EVAL \"redis.call('SELECT', {from}) {copy} return 1\" 0")).await;
                assert_eq!(reply.unwrap().trim(), ":1");
            }
            StoreServer::Postgres(server) => {
                let sessions = format!("pg_stat_activity WHERE datname = 'd{from}'");
                administer(server, format!("SELECT pg_terminate_backend(pid) FROM {sessions}")).await;
                administer(server, format!("CREATE DATABASE d{to} TEMPLATE d{from}")).await;
            }
        }
    }

    pub(super) async fn client(&self) -> async_nats::Client {
        async_nats::connect(self.nats.url()).await.unwrap()
    }

    pub(super) async fn back_up_nats(&self) -> Vec<StreamSnapshot> {
        let (client, mut snapshots) = (self.client().await, Vec::new());
        let streams: Vec<_> = jetstream::new(client.clone()).stream_names().try_collect().await.unwrap();
        for stream in streams {
            snapshots.push(StreamSnapshot::take(&client, &stream).await);
        }
        snapshots
    }

    /// Replaces NATS with one that has only these streams.
    pub(super) async fn replace_nats(&self, snapshots: Vec<StreamSnapshot>) {
        self.nats.erase().unwrap();
        self.nats.restart().await.unwrap();
        let client = self.client().await;
        for snapshot in snapshots {
            snapshot.restore(&client).await;
        }
    }

    pub(super) async fn try_start(&self) -> Result<Node, Error> {
        self.effects.0.lock().unwrap().retain(|one| one.0 != "view");
        let app = App::new("shop").node("n1").state(self.effects.clone()).awaits::<Sold>();
        let app = app.function(mail).function(see).function(remind).function(fulfil);
        let app = if self.rebuilds { app.function(rebuild) } else { app };
        let app = if let StoreServer::Redis(server) = self.server {
            let url = format!("{}/{}", server.url(), self.database);
            app.stores(Stores::from(redis::Stores::connect(url).await.unwrap()))
        } else {
            let stores = sql::Stores::connect(&self.pool().await.unwrap()).await.unwrap();
            app.stores(stores.clone()).state(stores).function(project).keeps::<Sold>()
        };
        app.transport(nats::Transport::connect(self.nats.url()).await.unwrap()).start().await
    }

    pub(super) async fn start(&self) -> Node {
        let node = self.try_start().await.unwrap();
        node.ready(PATIENCE).await.unwrap();
        node
    }

    /// Publishes events, and waits until the group and the view have them.
    pub(super) async fn sell(&self, node: &Node, numbers: Range<i64>) {
        for number in numbers {
            node.mediator().publish(Sold { till: 1, number }).timeout(PATIENCE).await.unwrap();
            self.effects.reach("mail", number).await;
            self.effects.reach("view", number).await;
        }
    }

    /// Checks the rows of a projection once it is fresh, if the store has projections.
    pub(super) async fn has_projected(&self, node: &Node, version: &str, numbers: Range<i64>) {
        let Some(pool) = self.pool().await else { return };
        node.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
        let query = sqlx::query_scalar("SELECT number FROM entries WHERE who = $1 ORDER BY id");
        let rows: Vec<i64> = query.bind(version.to_owned()).fetch_all(&pool).await.unwrap();
        assert_eq!(rows, Vec::from_iter(numbers), "{version} in database {}", self.database);
        // These IDs expire, so nothing may depend on them.
        self.run("DELETE FROM convoke_applied").await;
    }
}

async fn administer(server: &PostgresServer, statement: String) {
    let pool = PgPool::connect(&server.url()).await.unwrap();
    raw_sql(AssertSqlSafe(statement)).execute(&pool).await.unwrap();
}
