//! Handlers that compete for connections and locks.
use convoke_conformance::TcpProxy;
use futures_util::future::{join, join_all};
use tokio::time::timeout;

use super::*;

/// Waits until the test releases the advisory lock 1.
const WAIT: &str = "SELECT pg_advisory_xact_lock_shared(1)";
const WAITING: &str = "pg_stat_activity WHERE wait_event_type = 'Lock'";

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "shop.note.v1")]
struct Note(i64);

#[handler(timeout = "2s")]
async fn note(Note(number): Note, tx: Tx<Postgres>) -> Outcome<Note> {
    sleep(Duration::from_millis(700)).await; // more than would be left of the timeout after a long wait
    see(tx, "note", number).await
}

async fn hold_lock(database: &Database) -> sqlx::Transaction<'static, Postgres> {
    let mut lock = database.admin.begin().await.unwrap();
    raw_sql("SELECT pg_advisory_xact_lock(1)").execute(&mut *lock).await.unwrap();
    lock
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_of_jobs_leaves_connections_to_sent_commands_and_queries() {
    let Some(database) = Database::start("a backlog leaves connections").await else { return };
    let shop = Shop::open(&database.server.url()).await;
    let lock = hold_lock(&database).await;
    for number in 0..100 {
        shop.node.mediator().enqueue(Order { number, first: WAIT.into(), millis: 0 }).await.unwrap();
    }
    database.has(8, WAITING).await;
    timeout(PATIENCE / 3, shop.order(-1)).await.expect("it does not wait for the jobs").unwrap();
    timeout(PATIENCE / 3, raw_sql("SELECT 1").execute(&shop.pool)).await.expect("nor does a query").unwrap();
    shop.node.ready(PATIENCE).await.unwrap();
    lock.rollback().await.unwrap();
    database.has(101, "orders").await;
    shop.has_no_dead_letter().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backlog_of_one_handler_delays_another_by_one_round() {
    let Some(database) = Database::start("one round").await else { return };
    let shop = Shop::open_with(&database.server.url(), |app| app.function(note)).await;
    for number in 0..200 {
        shop.node.mediator().enqueue(Order { number, first: String::new(), millis: 200 }).await.unwrap();
    }
    database.has(200, "convoke_claims WHERE scope NOT LIKE '%@queue'").await;
    let before = database.count("orders").await;
    shop.node.mediator().enqueue(Note(1)).await.unwrap();
    database.has(1, "seen").await;
    let after = database.count("orders").await;
    assert!(after < 200 && after - before < 100, "it waited for the jobs {before} to {after}");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_for_a_connection_is_not_an_attempt() {
    let Some(database) = Database::start("waiting for a connection").await else { return };
    let shop = Shop::open_with(&database.server.url(), |app| app.function(note)).await;
    let taken = join_all((0..10).map(async |_| shop.pool.acquire().await.unwrap())).await;
    shop.node.mediator().enqueue(Note(1)).await.unwrap();
    sleep(Duration::from_millis(3500)).await; // longer than the handler's timeout
    drop(taken);
    database.has(1, "seen").await;
    shop.has_no_dead_letter().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_waits_for_a_slot_keeps_its_transaction_and_its_lease() {
    let Some(database) = Database::start("a commit waits for a slot").await else { return };
    let shop = Shop::open(&database.server.url()).await;
    shop.order(0).await.unwrap();
    let mut lock = database.admin.begin().await.unwrap();
    raw_sql("SELECT FROM convoke_slots FOR UPDATE").execute(&mut *lock).await.unwrap();
    shop.node.mediator().enqueue(Order { number: 1, ..Order::default() }).await.unwrap();
    let renewed =
        "convoke_claims WHERE state = 0 AND lease_until > fence / 1000 + 6000 AND scope NOT LIKE '%@queue'";
    database.has(1, renewed).await;
    lock.rollback().await.unwrap();
    database.has(2, "orders").await;
    assert_eq!(shop.runs(), 2);
}

/// Stops each commit after it has locked its slot, until the test releases the advisory lock.
const STOP_IN_COMMIT: &str = "CREATE FUNCTION stop() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN
        SET LOCAL lock_timeout = 0; PERFORM pg_advisory_xact_lock_shared(1); RETURN NEW; END';
    CREATE TRIGGER stop BEFORE INSERT ON convoke_outbox FOR EACH ROW EXECUTE FUNCTION stop()";

#[tokio::test(flavor = "multi_thread")]
async fn others_continue_when_a_node_freezes_before_its_commits() {
    let Some(database) = Database::start("frozen before a commit").await else { return };
    database.run(STOP_IN_COMMIT).await;
    let link = TcpProxy::to_port(database.server.port()).await.unwrap();
    let (frozen, healthy) = join(Shop::open(&url_at(link.port())), Shop::open(&database.server.url())).await;
    let lock = hold_lock(&database).await;
    // One of them holds the slot, and the others queue for it.
    for number in 0..8 {
        frozen
            .node
            .mediator()
            .enqueue(Order { number, ..Order::default() })
            .idempotency_key(number.to_string())
            .await
            .unwrap();
    }
    database.has(8, WAITING).await;
    link.blackhole();
    lock.rollback().await.unwrap();

    let since = Instant::now();
    eventually_within(PATIENCE, "another order of the slot", || healthy.order(100)).await;
    // The bound leaves room for a busy machine. The handler's own idle timeout is 35 s, and eight short ones would add up to 24 s.
    assert!(since.elapsed() < Duration::from_secs(12), "{:?}", since.elapsed());
    for number in 0..8 {
        eventually_within(Duration::from_secs(12), "an order of the frozen node", || healthy.order(number))
            .await;
    }
    assert_eq!(database.count("orders").await, 9);
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "shop.import.v1")]
struct Import(i64);

#[handler]
async fn import(Import(count): Import, cx: &Context, tx: Tx<Postgres>) -> Outcome<Import> {
    (0..count).for_each(|number| _ = cx.publish(Ordered { shop: 1, number }));
    see(tx, "import", count).await
}

/// Counts the statements that store messages, and stops them until the test releases the advisory lock.
const COUNT_INSERTS: &str = "CREATE SEQUENCE inserts; CREATE FUNCTION stop() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN SET LOCAL lock_timeout = 0; PERFORM nextval(''inserts''), pg_advisory_xact_lock_shared(1); RETURN NULL; END';
    CREATE TRIGGER stop BEFORE INSERT ON convoke_outbox FOR EACH STATEMENT EXECUTE FUNCTION stop()";

#[tokio::test(flavor = "multi_thread")]
async fn a_large_commit_stores_its_messages_in_one_statement_while_its_lease_is_renewed() {
    let Some(database) = Database::start("a large commit").await else { return };
    database.run(COUNT_INSERTS).await;
    let shop = Shop::open_with(&database.server.url(), |app| app.function(import)).await;
    let lock = hold_lock(&database).await;
    shop.node.mediator().enqueue(Import(3000)).await.unwrap();
    database.has(1, WAITING).await;
    database.run("CREATE TABLE earlier AS SELECT fence, lease_until FROM convoke_claims WHERE scope NOT LIKE '%@queue'").await;
    let renewed = "convoke_claims c JOIN earlier e USING (fence) WHERE c.lease_until > e.lease_until";
    database.has(1, renewed).await;
    lock.rollback().await.unwrap();
    database.has(1, "seen").await;
    let inserts = sqlx::query_scalar::<_, i64>("SELECT last_value FROM inserts");
    assert_eq!(inserts.fetch_one(&database.admin).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_serialization_failure_or_a_deadlock_in_a_handlers_statement_uses_no_attempt() {
    let Some(database) = Database::start("a serialization failure").await else { return };
    database.run("CREATE SEQUENCE attempts").await;
    let shop = Shop::open(&database.server.url()).await;
    let first = "DO $$ BEGIN CASE nextval('attempts') % 3
        WHEN 1 THEN RAISE serialization_failure; WHEN 2 THEN RAISE deadlock_detected; ELSE NULL; END CASE; END $$";
    let numbered = |number| Order { number, first: first.to_owned(), millis: 0 };
    shop.send(numbered(1)).await.unwrap();
    shop.node.mediator().enqueue(numbered(2)).await.unwrap();
    database.has(2, "orders").await;
    assert_eq!(shop.runs(), 6);
}
