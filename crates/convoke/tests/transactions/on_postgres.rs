use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use convoke::{
    App, Context, Executed, Handled, Node, OrFault as _, Outcome, Rejection, SendError, State, handler,
    sql::{
        Stores, Tx,
        sqlx::{self, PgPool, Postgres, raw_sql},
    },
};
use convoke_testing::{eventually, eventually_within, servers::PostgresServer};
use futures_util::future::join_all;

use crate::{Ends, Place, Placed, Shelved, TABLES};

/// How long a hundred orders may take on a busy machine.
const BUSY: Duration = Duration::from_secs(120);

/// Holds transactions that a handler gave away.
#[derive(Clone, Default)]
struct Leaks(Arc<Mutex<Vec<Tx<Postgres>>>>);

#[handler]
async fn place(
    cmd: Place,
    cx: &Context,
    mut tx: Tx<Postgres>,
    State(leaks): State<Leaks>,
    State(stores): State<Stores<Postgres>>,
) -> Outcome<Place> {
    let insert = sqlx::query("INSERT INTO orders (number) VALUES ($1)").bind(cmd.number);
    insert.execute(&mut *tx).await.or_fault()?;
    cx.publish(Placed { number: cmd.number });
    match cmd.ends {
        Ends::Well => Ok(cmd.number),
        Ends::Refused => Err(Rejection::new("no", "not today"))?,
        Ends::Faulted => {
            sqlx::query("SELECT nothing FROM nowhere").execute(&mut *tx).await.or_fault()?;
            Ok(cmd.number)
        }
        Ends::Leaked => {
            leaks.0.lock().unwrap().push(tx);
            Ok(cmd.number)
        }
        Ends::Keyed => {
            cx.publish(Shelved { shelf: "one".into() });
            Ok(cmd.number)
        }
        Ends::SecondTry => {
            tx.rollback().await.or_fault()?;
            let mut tx = stores.begin(cx).await.or_fault()?;
            let insert = sqlx::query("INSERT INTO orders (number) VALUES ($1)").bind(-cmd.number);
            insert.execute(&mut *tx).await.or_fault()?;
            Ok(-cmd.number)
        }
    }
}

#[handler]
async fn placed(event: Placed, cx: &Context, mut tx: Tx<Postgres>) -> Handled {
    let insert = sqlx::query("INSERT INTO shipped (node, number) VALUES ($1, $2)");
    insert.bind(cx.node().to_owned()).bind(event.number).execute(&mut *tx).await.or_fault()?;
    Ok(())
}

struct World {
    server: PostgresServer,
    pool: PgPool,
    node: Node,
}

impl World {
    async fn start(test: &str) -> Option<Self> {
        let server = PostgresServer::start_or_skip(test).await?;
        let pool = PgPool::connect(&server.url()).await.unwrap();
        raw_sql(TABLES).execute(&pool).await.unwrap();
        Stores::migrate(&pool).await.unwrap();
        let stores = Stores::connect(&pool).await.unwrap();
        let app = App::new("transactions").node("n1").function(place).function(placed);
        let app = app.stores(stores.clone()).state(stores).state(Leaks::default());
        Some(Self { server, pool, node: app.start().await.unwrap() })
    }

    async fn place(&self, key: &str, number: i64, ends: Ends) -> Result<i64, SendError<Rejection>> {
        self.node.mediator().send(Place { number, ends }).idempotency_key(key).await
    }

    async fn count(&self, table: &str) -> i64 {
        let count = format!("SELECT count(*) FROM {table}");
        sqlx::query_scalar(sqlx::AssertSqlSafe(count)).fetch_one(&self.pool).await.unwrap()
    }
}

#[tokio::test]
async fn a_command_whose_transaction_gets_no_connection_is_unavailable_and_has_not_run() {
    let Some(world) = World::start("no connection for a transaction").await else { return };
    world.pool.close().await;
    let error = world.place("a", 1, Ends::Well).await.unwrap_err();
    assert!(matches!(error, SendError::Unavailable(_)), "{error:?}");
}

#[tokio::test]
async fn rows_outcome_and_events_are_there_together_or_not_at_all() {
    let test = "rows_outcome_and_events_are_there_together_or_not_at_all";
    let Some(world) = World::start(test).await else { return };
    for _ in 0..3 {
        assert_eq!(world.place("a", 1, Ends::Well).await.unwrap(), 1, "a repeat gets the stored answer");
    }
    let refused = world.place("b", 2, Ends::Refused).await.unwrap_err();
    assert!(matches!(refused, SendError::Rejected(_)), "{refused}");
    let faulted = world.place("c", 3, Ends::Faulted).await.unwrap_err();
    assert!(faulted.to_string().contains("nowhere"), "{faulted}");
    let leaked = world.place("d", 4, Ends::Leaked).await.unwrap_err();
    assert!(leaked.to_string().contains("still in use"), "{leaked}");
    assert_eq!(world.place("e", 5, Ends::Well).await.unwrap(), 5);
    assert_eq!(world.place("f", 6, Ends::SecondTry).await.unwrap(), -6);
    eventually("their events are handled", async || world.count("shipped").await == 3).await;
    assert_eq!(world.count("orders").await, 3);
    assert_eq!(world.count("orders WHERE number = 6").await, 0, "it was rolled back");
}

#[tokio::test]
async fn messages_of_one_key_share_a_slot_also_under_different_idempotency_keys() {
    let test = "messages_of_one_key_share_a_slot_also_under_different_idempotency_keys";
    let Some(world) = World::start(test).await else { return };
    for number in 0..20 {
        world.place(&format!("k{number}"), number, Ends::Keyed).await.unwrap();
    }
    assert_eq!(world.count("convoke_slots").await, 1);
}

#[tokio::test]
async fn many_at_once_are_each_there_once_with_their_event() {
    let test = "many_at_once_are_each_there_once_with_their_event";
    let Some(world) = World::start(test).await else { return };
    let all = join_all((0..200).map(|at| {
        let world = &world;
        // Each is sent twice under its key, at the same time.
        async move {
            let key = (at / 2).to_string();
            let place = || world.place(&key, at / 2, Ends::Well);
            if convoke_conformance::is_soak() {
                return place().await;
            }
            // A busy machine can miss the deadline. The caller then retries under its key.
            Ok(eventually_within(BUSY, "the order is placed", place).await)
        }
    }));
    for (at, placed) in (0..).zip(all.await) {
        assert_eq!(placed.unwrap(), at / 2);
    }
    assert_eq!(world.count("orders").await, 100);
    eventually_within(BUSY, "all events are handled", async || world.count("shipped").await >= 100).await;
    assert_eq!(world.count("shipped").await, 100);
    eventually("the outbox is empty", async || world.count("convoke_outbox").await == 0).await;
}

#[tokio::test]
async fn a_database_that_was_killed_takes_the_same_command_when_it_is_back() {
    let test = "a_database_that_was_killed_takes_the_same_command_when_it_is_back";
    let Some(world) = World::start(test).await else { return };
    assert_eq!(world.place("a", 1, Ends::Well).await.unwrap(), 1);
    world.server.kill();
    let away = world.place("b", 2, Ends::Well).await.unwrap_err();
    assert_eq!(away.executed(), Executed::No, "{away}");
    world.server.restart().await.unwrap();
    eventually("the database is back", async || world.place("b", 2, Ends::Well).await.is_ok()).await;
    assert_eq!(world.place("a", 1, Ends::Well).await.unwrap(), 1, "its outcome outlived the crash");
    assert_eq!(world.count("orders").await, 2);
    eventually("both events are handled", async || world.count("shipped").await == 2).await;
}
