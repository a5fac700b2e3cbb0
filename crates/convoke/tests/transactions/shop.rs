//! A service whose handlers take a `Tx`, on the Postgres servers of production: busy, failing over, pooled or configured otherwise.
mod commit_function;
mod contention;
mod failover;
mod round_trips;
mod sessions;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use convoke::{
    App, Command, Config, Context, Event, Handled, Node, Outcome, State,
    dead_letter::DeadLetterFilter,
    handler,
    sql::{
        Stores, Tx,
        sqlx::{self, AssertSqlSafe, PgPool, Postgres, raw_sql},
    },
};
use convoke_testing::{
    eventually_within,
    servers::{PostgresBuilder, PostgresServer},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const PATIENCE: Duration = Duration::from_secs(60);

/// Neither table has a key, so each repetition would show.
const TABLES: &str =
    "CREATE TABLE orders (number BIGINT); CREATE TABLE seen (id BIGSERIAL, who TEXT, number BIGINT)";

/// Runs `first`, inserts an order, takes its time, and publishes an event.
#[derive(Debug, Clone, Default, Serialize, Deserialize, Command)]
#[command(name = "shop.order.v1", idempotent)]
struct Order {
    number: i64,
    first: String,
    millis: u64,
}

/// All have the same key, so their commits share an outbox slot.
#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "shop.ordered.v1", key = shop)]
struct Ordered {
    shop: u8,
    number: i64,
}

/// The number of attempts that got a transaction.
#[derive(Clone, Default)]
struct Runs(Arc<AtomicU32>);

#[handler]
async fn order(cmd: Order, cx: &Context, mut tx: Tx<Postgres>, State(runs): State<Runs>) -> Outcome<Order> {
    runs.0.fetch_add(1, Ordering::SeqCst);
    if !cmd.first.is_empty() {
        raw_sql(AssertSqlSafe(cmd.first)).execute(&mut *tx).await?;
    }
    sqlx::query("INSERT INTO orders VALUES ($1)").bind(cmd.number).execute(&mut *tx).await?;
    sleep(Duration::from_millis(cmd.millis)).await;
    cx.publish(Ordered { shop: 1, number: cmd.number });
    Ok(())
}

async fn see(mut tx: Tx<Postgres>, who: &'static str, number: i64) -> Handled {
    sqlx::query("INSERT INTO seen (who, number) VALUES ($1, $2)")
        .bind(who)
        .bind(number)
        .execute(&mut *tx)
        .await?;
    Ok(())
}

#[handler(group = "books")]
async fn in_group(event: Ordered, tx: Tx<Postgres>) -> Handled {
    see(tx, "group", event.number).await
}

/// A database with the tables, and a pool of its owner.
struct Database {
    server: PostgresServer,
    admin: PgPool,
}

impl Database {
    async fn start(test: &str) -> Option<Self> {
        Self::start_with(PostgresServer::builder(), test).await
    }

    async fn start_with(builder: PostgresBuilder, test: &str) -> Option<Self> {
        let server = builder.option("fsync", "off").start_or_skip(test).await?;
        let admin = PgPool::connect(&format!("{}?application_name=admin", server.url())).await.unwrap();
        raw_sql(TABLES).execute(&admin).await.unwrap();
        Stores::migrate(&admin).await.unwrap();
        Some(Self { server, admin })
    }

    async fn run(&self, sql: &'static str) {
        raw_sql(sql).execute(&self.admin).await.unwrap();
    }

    async fn count(&self, rows: &str) -> i64 {
        let count = AssertSqlSafe(format!("SELECT count(*) FROM {rows}"));
        sqlx::query_scalar(count).fetch_one(&self.admin).await.unwrap()
    }

    async fn has(&self, expected: i64, rows: &str) {
        let is_reached =
            async || Some(self.count(rows).await).filter(|count| *count != expected).map_or(Ok(()), Err);
        eventually_within(PATIENCE, rows, is_reached).await;
    }
}

/// A node with sqlx's default pool. A single failed attempt makes a dead letter.
struct Shop {
    node: Node,
    pool: PgPool,
    runs: Runs,
}

impl Shop {
    async fn open(url: &str) -> Self {
        Self::open_with(url, |app| app).await
    }

    async fn open_with(url: &str, more: impl FnOnce(App) -> App) -> Self {
        let (pool, runs) = (PgPool::connect(url).await.unwrap(), Runs::default());
        let stores = Stores::connect(&pool).await.unwrap();
        let mut config = Config::default();
        (config.attempts_max, config.request_timeout, config.attempt_timeout) = (1, PATIENCE, PATIENCE);
        let app = App::new("shop").config(config).function(order).state(runs.clone());
        let node = more(app).stores(stores.clone()).state(stores).start().await.unwrap();
        node.ready(PATIENCE).await.unwrap();
        Self { node, pool, runs }
    }

    async fn send(&self, command: Order) -> Result<(), String> {
        let key = command.number.to_string();
        self.node.mediator().send(command).idempotency_key(key).await.map_err(|error| error.to_string())
    }

    async fn order(&self, number: i64) -> Result<(), String> {
        self.send(Order { number, ..Order::default() }).await
    }

    fn runs(&self) -> u32 {
        self.runs.0.load(Ordering::SeqCst)
    }

    async fn dead_letters(&self) -> Vec<impl std::fmt::Debug> {
        let (mediator, by) = (self.node.mediator(), Instant::now() + PATIENCE);
        mediator.dead_letters().unwrap().list(&DeadLetterFilter::all(), 0, 10, by).await.unwrap().letters
    }

    async fn has_no_dead_letter(&self) {
        let letters = self.dead_letters().await;
        assert!(letters.is_empty(), "{letters:?}");
    }
}

fn url_at(port: u16) -> String {
    format!("postgres://convoke@127.0.0.1:{port}/convoke")
}
