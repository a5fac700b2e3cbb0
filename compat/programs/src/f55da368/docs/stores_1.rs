// docs/operations/stores.md:40 of f55da368
fn main() {
use convoke::{Profile, sql::{Config, Stores, sqlx::PgPool}};

async fn start(pool: PgPool) -> Result<(), convoke::sql::Error> {
let config = Config::default().connections_max(10).profile(Profile::Strict);
let stores = Stores::connect_with(&pool, config).await?;
Ok(())
}
}
