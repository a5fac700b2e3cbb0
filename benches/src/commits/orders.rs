use std::{path::PathBuf, sync::Arc};

use convoke::{
    App, Command, Context, Node, OrFault as _, Outcome, Rejection, State, handler, redis,
    sql::{
        self, Tx,
        sqlx::{
            self, PgPool, Postgres, Sqlite, SqlitePool, postgres::PgPoolOptions, sqlite::SqliteConnectOptions,
        },
    },
};
use convoke_bench_driver::{Caller, Echo};
use serde::{Deserialize, Serialize};

use super::{CONNECTIONS, INSERT_ORDER, ORDERS};
use crate::{BoxError, message::Happened};

/// Writes a row, and publishes that it did.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "bench.place.v1", reply = Echo, error = Rejection, idempotent)]
struct PlaceOrder(Echo);

/// A node that takes orders.
#[derive(Clone)]
pub(super) struct Orders(Arc<Node>);

#[handler]
async fn place_on_postgres(cmd: PlaceOrder, cx: &Context, mut tx: Tx<Postgres>) -> Outcome<PlaceOrder> {
    let insert = sqlx::query(INSERT_ORDER).bind(cx.id().to_string()).bind(i64::from(cmd.0.number));
    insert.execute(&mut *tx).await.or_fault()?;
    cx.publish(Happened::from(cmd.0.clone()));
    Ok(cmd.0)
}

#[handler]
async fn place_on_sqlite(cmd: PlaceOrder, cx: &Context, mut tx: Tx<Sqlite>) -> Outcome<PlaceOrder> {
    let insert = sqlx::query(INSERT_ORDER).bind(cx.id().to_string()).bind(i64::from(cmd.0.number));
    insert.execute(&mut *tx).await.or_fault()?;
    cx.publish(Happened::from(cmd.0.clone()));
    Ok(cmd.0)
}

#[handler]
async fn place_on_redis(
    cmd: PlaceOrder,
    cx: &Context,
    State(redis): State<redis::Connection>,
) -> Outcome<PlaceOrder> {
    let key = redis.key(format!("order:{}", cx.id()));
    cx.commit_with(redis::Commit::new().set(&key, cmd.0.number.to_string()))?;
    cx.publish(Happened::from(cmd.0.clone()));
    Ok(cmd.0)
}

impl Orders {
    pub(super) async fn on_postgres(url: String) -> Result<Self, BoxError> {
        let pool: PgPool = PgPoolOptions::new().max_connections(CONNECTIONS).connect(&url).await?;
        sqlx::query(ORDERS).execute(&pool).await?;
        sql::Stores::migrate(&pool).await?;
        let stores = sql::Stores::connect(&pool).await?;
        let app = App::new("on-postgres").function(place_on_postgres);
        Ok(Self(Arc::new(app.stores(stores.clone()).state(stores).start().await?)))
    }

    pub(super) async fn on_sqlite(file: PathBuf, share_commits: bool) -> Result<Self, BoxError> {
        let options = SqliteConnectOptions::new().filename(file).create_if_missing(true);
        let pool = SqlitePool::connect_with(options).await?;
        sqlx::query(ORDERS).execute(&pool).await?;
        sql::Stores::migrate(&pool).await?;
        let stores =
            sql::Stores::connect_with(&pool, sql::Config::default().share_commits(share_commits)).await?;
        let app = App::new("on-sqlite").function(place_on_sqlite);
        Ok(Self(Arc::new(app.stores(stores.clone()).state(stores).start().await?)))
    }

    pub(super) async fn on_redis(url: String) -> Result<Self, BoxError> {
        let stores = redis::Stores::connect(url).await?;
        let app = App::new("on-redis").function(place_on_redis).state(stores.connection());
        Ok(Self(Arc::new(app.stores(stores).start().await?)))
    }
}

impl Caller for Orders {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        Ok(self.0.mediator().send(PlaceOrder(Echo { number, text })).await?.number)
    }
}
