//! Handlers that wait for the writer share a transaction, and none suffers from another.
use std::sync::{Arc, Mutex};

use convoke::{
    Command, State,
    sql::{Config, sqlx::AssertSqlSafe},
};
use futures_util::FutureExt as _;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::*;

const PARENTS: &str =
    "CREATE TABLE parents (id BIGINT PRIMARY KEY); CREATE TABLE children (parent BIGINT REFERENCES parents)";
const DEFERRED: &str = "CREATE TABLE late (parent BIGINT REFERENCES parents DEFERRABLE INITIALLY DEFERRED)";

/// Inserts its number into `orders`, and goes on as it says.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "together.act.v1", error = Rejection, idempotent)]
struct Act(i64, Then);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Then {
    Return,
    Reject,
    Panic,
    Hang,
    Dawdle(Duration),
    RollBack,
    /// Runs this if it has seen rows that were not committed. Its rejection or reply then rests on them.
    IfShared(Box<Then>),
    LoseAndReject,
    LoseAndReturn,
    /// Runs a statement, and ignores its error.
    Try(String),
    CancelNestedBegin,
    Run(String),
}

/// The number of each attempt, and whether it saw rows that were not committed.
#[derive(Clone, Default)]
struct Attempts(Arc<Mutex<Vec<(i64, bool)>>>);

#[handler(timeout = "20s")]
async fn act(
    Act(number, then): Act,
    cx: &Context,
    mut tx: Tx<Sqlite>,
    State(pool): State<SqlitePool>,
    State(attempts): State<Attempts>,
) -> Outcome<Act> {
    let seen: i64 = sqlx::query_scalar("SELECT count(*) FROM orders").fetch_one(&mut *tx).await?;
    let shares = seen > count(&pool, "orders").await;
    attempts.0.lock().unwrap().push((number, shares));
    sqlx::query("INSERT INTO orders VALUES ($1)").bind(number).execute(&mut *tx).await?;
    cx.publish(Placed { number });
    let then = match then {
        Then::IfShared(then) if shares => *then,
        then => then,
    };
    if matches!(then, Then::LoseAndReject | Then::LoseAndReturn) {
        raw_sql("ROLLBACK").execute(&mut *tx).await?;
    }
    match then {
        Then::Return | Then::IfShared(_) => {}
        Then::Reject | Then::LoseAndReject => Err(Rejection::new("no", "not today"))?,
        Then::Panic => panic!("as the test has asked"),
        Then::Hang => std::future::pending().await,
        Then::Dawdle(time) => tokio::time::sleep(time).await,
        Then::RollBack | Then::LoseAndReturn => tx.rollback().await.or_fault()?,
        Then::CancelNestedBegin => drop(sqlx::Connection::begin(&mut *tx).now_or_never()),
        Then::Try(sql) => _ = raw_sql(AssertSqlSafe(sql)).execute(&mut *tx).await,
        Then::Run(sql) => _ = raw_sql(AssertSqlSafe(sql)).execute(&mut *tx).await?,
    }
    Ok(())
}

struct Service {
    node: Node,
    pool: SqlitePool,
    attempts: Attempts,
    _directory: TempDir,
}

impl Service {
    /// Starts a node whose handler has had its first transaction, and has written the order 0.
    async fn start(schema: &'static str) -> Self {
        Self::start_with(schema, Config::default().share_commits(true)).await
    }

    async fn start_with(schema: &'static str, config: Config) -> Self {
        let (directory, attempts) = (tempfile::tempdir().unwrap(), Attempts::default());
        let options = SqliteConnectOptions::new().filename(directory.path().join("test.db"));
        let pool = SqlitePool::connect_with(options.create_if_missing(true)).await.unwrap();
        raw_sql(AssertSqlSafe(format!("{TABLES}; {PARENTS}; {schema}"))).execute(&pool).await.unwrap();
        Stores::migrate(&pool).await.unwrap();
        let stores = Stores::connect_with(&pool, config).await.unwrap();
        let mut app = App::new("together").function(act).state(pool.clone()).state(attempts.clone());
        // A slow handler would otherwise lose its lease, which it cannot renew while it has the writer.
        app.config_mut().lease = Duration::from_secs(30);
        let node = app.stores(stores.clone()).state(stores).start().await.unwrap();
        let service = Self { node, pool, attempts, _directory: directory };
        assert_eq!(service.send(0, &[Then::Return]).await, [Ok(true)]);
        service
    }

    /// Sends commands at once. Each result says whether its row was committed when the reply came.
    async fn send(&self, first: i64, thens: &[Then]) -> Vec<Result<bool, String>> {
        let send = async |(number, then): (i64, &Then)| {
            // A command that timed out is sent again for as long as its caller waits.
            let patience = if *then == Then::Hang { Duration::from_secs(3) } else { BURST_TIMEOUT };
            let sent = self.node.mediator().send(Act(number, then.clone())).timeout(patience).await;
            sent.map_err(|error| error.to_string())?;
            Ok(self.orders().await.contains(&number))
        };
        join_all((first..).zip(thens).map(send)).await
    }

    async fn orders(&self) -> Vec<i64> {
        sqlx::query_scalar("SELECT number FROM orders ORDER BY 1").fetch_all(&self.pool).await.unwrap()
    }

    fn shared(&self, number: i64) -> bool {
        self.attempts.0.lock().unwrap().contains(&(number, true))
    }

    fn runs(&self, number: i64) -> usize {
        self.attempts.0.lock().unwrap().iter().filter(|(of, _)| *of == number).count()
    }
}

/// Sends the order 1 and then others, and returns their results. The order 2 has shared the transaction of the order 1.
async fn behind_an_order(thens: &[Then]) -> (Service, Vec<Result<bool, String>>) {
    // On a busy machine, the handler may count as slow, and then shares nothing.
    eventually_within(BURST_TIMEOUT, "two handlers share a transaction", async || {
        let service = Service::start("").await;
        let mut results = service.send(1, &[&[Then::Return], thens].concat()).await;
        assert_eq!(results.remove(0), Ok(true), "before {thens:?}");
        if service.shared(2) { Ok((service, results)) } else { Err(results) }
    })
    .await
}

#[tokio::test]
async fn by_default_a_handler_reads_all_earlier_writes_through_the_pool_too() {
    let service = Service::start_with("", Config::default()).await;
    assert_eq!(service.send(1, &vec![Then::Return; 20]).await, vec![Ok(true); 20]);
    assert!((1..=20).all(|number| !service.shared(number)));
}

#[tokio::test]
async fn no_outcome_is_stored_after_sqlite_has_rolled_back_a_lone_handler() {
    let service = Service::start_with("", Config::default()).await;
    let send = async || {
        let act = Act(1, Then::Try("INSERT OR ROLLBACK INTO orders VALUES (0)".into()));
        service.node.mediator().send(act).idempotency_key("rolled-back").await
    };
    let results = [send().await, send().await];
    assert!(results.iter().all(Result::is_err), "{results:?}");
    assert_eq!((service.orders().await, service.runs(1)), (vec![0], 2));
}

#[tokio::test]
async fn no_success_is_reported_for_rows_that_a_cancelled_nested_begin_has_undone() {
    let service = Service::start_with("", Config::default()).await;
    let results = service.send(1, &vec![Then::CancelNestedBegin; 40]).await;
    assert!(!results.contains(&Ok(false)), "{results:?}");
}

#[tokio::test]
async fn handlers_commit_together_and_are_answered_after_the_commit() {
    let (service, results) = behind_an_order(&vec![Then::Return; 20]).await;
    assert_eq!(results, vec![Ok(true); 20]);
    assert!((0..22).all(|number| service.runs(number) == 1));
    let is_empty = async || count(&service.pool, "convoke_outbox").await == 0;
    eventually_within(BURST_TIMEOUT, "the events are published", is_empty).await;
}

#[tokio::test]
async fn a_handler_that_fails_in_a_shared_transaction_undoes_only_itself() {
    let orphan = "PRAGMA defer_foreign_keys = ON; INSERT INTO children VALUES (7)";
    for (then, problem) in [
        (Then::Reject, "not today"),
        (Then::Panic, "panicked"),
        (Then::Run("INSERT INTO orders VALUES (0)".into()), "UNIQUE"),
        (Then::Run(orphan.into()), "FOREIGN KEY"),
        (Then::Run(format!("{DEFERRED}; INSERT INTO late VALUES (7)")), "FOREIGN KEY"),
    ] {
        let (service, results) = behind_an_order(&[then, Then::Return]).await;
        assert!(results[0].as_ref().is_err_and(|error| error.contains(problem)), "{problem}: {results:?}");
        assert_eq!((&results[1], service.orders().await), (&Ok(true), vec![0, 1, 3]), "{problem}");
        assert_eq!([1, 2, 3].map(|number| service.runs(number)), [1; 3], "{problem}");
    }
}

#[tokio::test]
async fn a_handler_can_roll_back_its_part_of_a_shared_transaction() {
    let (service, results) = behind_an_order(&[Then::RollBack, Then::Return]).await;
    assert_eq!((results, service.runs(1)), (vec![Ok(false), Ok(true)], 1));
}

#[tokio::test]
async fn a_handler_that_is_cancelled_in_a_shared_transaction_undoes_only_itself() {
    let (service, results) = behind_an_order(&[Then::Hang]).await;
    assert!(results[0].is_err());
    assert_eq!((service.orders().await, service.runs(1)), (vec![0, 1], 1));
}

#[tokio::test]
async fn a_handler_that_was_slow_keeps_no_finished_handler_waiting_again() {
    const SLOW: Then = Then::Dawdle(Duration::from_millis(150));
    let (service, results) = behind_an_order(&[SLOW]).await;
    assert_eq!(results, [Ok(true)]);
    assert_eq!(service.send(3, &[Then::Return, SLOW]).await, [Ok(true), Ok(true)]);
    assert!(!service.shared(4));
}

#[tokio::test]
async fn a_finished_handler_is_answered_for_as_long_as_its_caller_waits() {
    let longer_than_other_stores_may_take = Duration::from_millis(5_500);
    let (service, results) = behind_an_order(&[Then::Dawdle(longer_than_other_stores_may_take)]).await;
    assert_eq!((results, service.runs(1)), (vec![Ok(true)], 1));
}

#[tokio::test]
async fn a_rejection_that_rests_on_rows_that_were_lost_is_not_stored() {
    let (service, results) = behind_an_order(&[Then::IfShared(Then::LoseAndReject.into())]).await;
    assert_eq!((results, service.runs(2)), (vec![Ok(true)], 2));
}

#[tokio::test]
async fn a_reply_that_rests_on_rows_that_were_lost_is_not_stored() {
    let (service, results) = behind_an_order(&[Then::IfShared(Then::LoseAndReturn.into())]).await;
    assert_eq!((results, service.runs(2)), (vec![Ok(true)], 2));
}

#[tokio::test]
async fn no_reply_is_wrong_after_a_handler_has_ended_a_shared_transaction() {
    for (sql, orders, runs) in [
        ("INSERT OR ROLLBACK INTO orders VALUES (0)", vec![0, 1, 3], 2),
        ("ROLLBACK; BEGIN", vec![0, 1, 3], 2),
        ("COMMIT", vec![0, 1, 2, 3], 1),
    ] {
        let (service, results) = behind_an_order(&[Then::Run(sql.into()), Then::Return]).await;
        assert!(results[0].is_err() && results[1] == Ok(true), "{sql}: {results:?}");
        assert_eq!((service.orders().await, service.runs(1)), (orders, runs), "{sql}");
        assert_eq!(service.send(4, &[Then::Return, Then::Return]).await, [Ok(true), Ok(true)]);
        assert!(!service.shared(5), "{sql}");
    }
}

#[tokio::test]
async fn handlers_commit_alone_if_the_schema_defers_a_constraint_or_rolls_back() {
    let rolls_back = "CREATE TABLE late (parent BIGINT NOT NULL ON CONFLICT ROLLBACK)";
    for (schema, sql) in
        [(DEFERRED, "INSERT INTO late VALUES (7)"), (rolls_back, "INSERT INTO late VALUES (NULL)")]
    {
        let service = Service::start(schema).await;
        let results = service.send(1, &[Then::Return, Then::Run(sql.into()), Then::Return]).await;
        assert!(matches!(results[..], [Ok(true), Err(_), Ok(true)]), "{results:?}");
        assert!((1..=3).all(|number| service.runs(number) == 1 && !service.shared(number)));
    }
}
