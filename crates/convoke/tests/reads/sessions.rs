//! What a projection's handler leaves in its Postgres transaction reaches no other event, wherever a batch ends.
use convoke::{
    App, Event, Handled, Node, OrFault as _,
    backend::projection::ProjectionKey,
    handler,
    sql::{
        Config, Stores, Tx,
        sqlx::{self, AssertSqlSafe, PgPool, Postgres, postgres::PgPoolOptions, raw_sql},
    },
};
use convoke_testing::servers::{PgBouncer, PostgresServer};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::lab::{PATIENCE, reports};

const TABLES: &str =
    "CREATE TABLE seen (state TEXT); CREATE ROLE tenant; GRANT ALL ON ALL TABLES IN SCHEMA public TO tenant";
const LOOK: &str =
    "INSERT INTO public.seen (state) SELECT concat_ws('|', current_setting('search_path'), current_user,
    nullif(current_setting('app.tenant', true), ''), to_regclass('pg_temp.scratch'))";
const HOOK: &str = "SET search_path = app, public; SET app.region = 'north'";
const NOTHING: &str = "SELECT 1";
const SET_TENANT: &str = "SELECT set_config('app.tenant', $1, true)";
/// The state of a connection with [`HOOK`].
const CLEAN: &str = "app, public|convoke";

/// Its handler notes the session's state, and then runs the statement. It prepares the statement if that has a parameter.
#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "reads.ran.v1")]
struct Ran(String);

#[handler(projection = "sessions.v1")]
async fn run(Ran(statement): Ran, mut tx: Tx<Postgres>) -> Handled {
    raw_sql(LOOK).execute(&mut *tx).await.or_fault()?;
    if statement.contains("$1") {
        sqlx::query(AssertSqlSafe(statement)).bind("acme").execute(&mut *tx).await.or_fault()?;
    } else {
        raw_sql(AssertSqlSafe(statement)).execute(&mut *tx).await.or_fault()?;
    }
    Ok(())
}

async fn pool(url: &str, hook: &'static str) -> PgPool {
    let hooked = PgPoolOptions::new().after_connect(move |connection, _| {
        Box::pin(async move { raw_sql(hook).execute(connection).await.map(drop) })
    });
    let pool = hooked.connect(url).await.unwrap();
    Stores::<Postgres>::migrate(&pool).await.unwrap();
    raw_sql(TABLES).execute(&pool).await.unwrap();
    pool
}

/// Empties the tables, and returns new stores with one connection for batches.
async fn new_stores(pool: &PgPool) -> Stores<Postgres> {
    raw_sql("TRUNCATE seen, convoke_projections, convoke_history").execute(pool).await.unwrap();
    Stores::connect_with(pool, Config::default().connections_max(5)).await.unwrap()
}

/// Starts the projection of a new service, with a backlog of these statements.
async fn start_on(stores: &Stores<Postgres>, service: &str, statements: &[&str]) -> Node {
    let app = || App::new(service).discover_in(&[]).stores(stores.clone()).state(stores.clone());
    let publisher = app().keeps::<Ran>().start().await.unwrap();
    for statement in statements {
        publisher.mediator().publish(Ran((*statement).to_owned())).timeout(PATIENCE).await.unwrap();
    }
    publisher.stop().await;
    app().function(run).start().await.unwrap()
}

async fn start(pool: &PgPool, statements: &[&str]) -> Node {
    start_on(&new_stores(pool).await, "sessions", statements).await
}

/// Waits for the node's backlog, and takes the states that its events saw.
async fn seen(pool: &PgPool, node: Node) -> Vec<String> {
    node.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    node.stop().await;
    sqlx::query_scalar("DELETE FROM seen RETURNING state").fetch_all(pool).await.unwrap()
}

/// Returns the different states that the events saw, if every other one runs this statement.
async fn states(pool: &PgPool, statement: &str, events: usize) -> Vec<String> {
    let mut states = seen(pool, start(pool, &[statement, NOTHING].repeat(events / 2)).await).await;
    assert_eq!(states.len(), events, "{statement}");
    states.dedup();
    states
}

async fn no_state_leaks(pool: &PgPool, search_path: &str) {
    for statement in [
        "SET LOCAL search_path = acme",
        "SET LOCAL ROLE tenant",
        "SET LOCAL SESSION AUTHORIZATION tenant",
        "CREATE TEMP TABLE IF NOT EXISTS scratch (n INT) ON COMMIT DROP",
        SET_TENANT,
    ] {
        assert_eq!(states(pool, statement, 4).await, [format!("{search_path}|convoke")], "{statement}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_of_the_transaction_reaches_no_other_event() {
    let Some(server) = PostgresServer::builder().option("fsync", "off").start_or_skip("sessions").await
    else {
        return;
    };
    let pool = pool(&server.url(), HOOK).await;
    no_state_leaks(&pool, "app, public").await;
    let long = states(&pool, "SET LOCAL search_path = acme", 300).await;
    assert_eq!(long, [CLEAN], "also in the batches after the first");

    let hooked = "UPDATE seen SET state = 'lost' WHERE current_setting('app.region') <> 'north'; SET LOCAL ROLE tenant";
    assert_eq!(states(&pool, hooked, 4).await, [CLEAN], "the hook's variable stays");

    let defaults = "ALTER TABLE seen ADD tenant TEXT DEFAULT current_setting('app.tenant', true),
        ADD region TEXT DEFAULT current_setting('app.region') CHECK (region = 'north')";
    raw_sql(defaults).execute(&pool).await.unwrap();
    assert_eq!(states(&pool, "SET LOCAL app.tenant = 'acme'", 4).await, [CLEAN]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_of_the_transaction_reaches_no_other_event_behind_a_pooler() {
    let Some(server) = PostgresServer::builder().option("fsync", "off").start_or_skip("sessions").await
    else {
        return;
    };
    let mut pooler = PgBouncer::builder(&server).option("default_pool_size", "60");
    if PgBouncer::supports_prepared_statements() {
        pooler = pooler.option("pool_mode", "transaction").option("max_prepared_statements", "200");
    }
    let Some(pooler) = pooler.start_or_skip("sessions").await else { return };
    no_state_leaks(&pool(&pooler.url(), NOTHING).await, "\"$user\", public").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deferred_constraint_is_checked_after_each_event() {
    let Some(server) = PostgresServer::start_or_skip("a deferred constraint").await else { return };
    let pool = pool(&server.url(), NOTHING).await;
    let tables = "CREATE TABLE parents (id INT PRIMARY KEY); CREATE TABLE children (id INT REFERENCES parents INITIALLY DEFERRED)";
    raw_sql(tables).execute(&pool).await.unwrap();
    let both = "INSERT INTO children VALUES (1); INSERT INTO parents VALUES (1)";
    let node =
        start(&pool, &[NOTHING, both, "INSERT INTO children VALUES (2)", "INSERT INTO parents VALUES (2)"])
            .await;
    reports(&node, "it has stopped: failed to apply event 3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_that_leave_nothing_keep_their_batches() {
    let Some(server) = PostgresServer::builder().option("fsync", "off").start_or_skip("whole batches").await
    else {
        return;
    };
    let pool = pool(&server.url(), HOOK).await;
    // Every batch replaces the timeout, which its check ignores.
    let note = "UPDATE seen SET state = current_setting('idle_in_transaction_session_timeout') WHERE state ~ 'convoke';
        SET LOCAL idle_in_transaction_session_timeout = '1h'";
    let node = start(&pool, &[note; 20]).await;
    node.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    let shared = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM seen WHERE state = '1h'");
    assert!(shared.fetch_one(&pool).await.unwrap() > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_projection_that_changes_a_shared_connection_loses_its_batches() {
    let Some(server) = PostgresServer::builder().option("fsync", "off").start_or_skip("neighbours").await
    else {
        return;
    };
    let pool = pool(&server.url(), HOOK).await;
    let stores = new_stores(&pool).await;
    let apply = async |service: &str, statements: &[&str]| {
        seen(&pool, start_on(&stores, service, statements).await).await
    };
    let scratch =
        "CREATE TEMP TABLE IF NOT EXISTS own (n INT) ON COMMIT DELETE ROWS; INSERT INTO own VALUES (1);
        INSERT INTO seen SELECT 'the row of another event' FROM own OFFSET 1";
    apply("prepares", &[SET_TENANT]).await;
    apply("creates", &[scratch]).await;

    let note = "UPDATE seen SET state = txid_current() WHERE state ~ 'convoke'";
    let mut transactions = apply("neighbour", &[note; 40]).await;
    transactions.sort();
    transactions.dedup();
    assert!(transactions.len() < 40, "each event had its own transaction");

    assert_eq!(apply("same-statement", &[SET_TENANT, NOTHING]).await, [CLEAN; 2]);
    assert_eq!(apply("same-table", &[scratch; 2]).await, [CLEAN; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_setting_reaches_no_other_event_although_a_later_one_restores_it() {
    let Some(server) = PostgresServer::builder().option("fsync", "off").start_or_skip("restored").await
    else {
        return;
    };
    let pool = pool(&server.url(), HOOK).await;
    let backlog =
        ["SELECT set_config('search_path', $1, true)", NOTHING, "SET LOCAL search_path = app, public"];
    assert_eq!(seen(&pool, start(&pool, &backlog).await).await, [CLEAN; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_reaches_no_other_event_on_a_connection_of_the_pool() {
    let Some(server) = PostgresServer::builder().option("fsync", "off").start_or_skip("borrowed").await
    else {
        return;
    };
    let pool = pool(&server.url(), HOOK).await;
    for cached in [100, 0] {
        let options = (*pool.connect_options()).clone().statement_cache_capacity(cached);
        let pool = pool.options().clone().connect_with(options).await.unwrap();
        let stores = new_stores(&pool).await;
        let store = convoke::Stores::from(stores.clone()).outbox.unwrap().projections().unwrap();
        let key = ProjectionKey::new("other", "blocked.v1");
        let _batch = store.begin(&key, store.save(&key, "{}", None).await.unwrap(), PATIENCE).await.unwrap();
        let node = start_on(&stores, "sessions", &[SET_TENANT, NOTHING]).await;
        assert_eq!(seen(&pool, node).await, [CLEAN; 2], "with a cache of {cached}");
    }
}
