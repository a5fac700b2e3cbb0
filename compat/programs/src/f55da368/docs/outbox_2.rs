// docs/guides/outbox.md:71 of f55da368
use convoke::{App, sql::{Stores, sqlx::PgPool}};

async fn with_database(app: App, pool: PgPool) -> Result<App, convoke::sql::Error> {
    Stores::migrate(&pool).await?;
    let stores = Stores::connect(&pool).await?;
    // `stores` holds Convoke's records. `state` lets handlers take a `Tx` and the pool.
    Ok(app.stores(stores.clone()).state(stores).state(pool))
}
