//! Peers that store their work in Postgres: `postgres-peers <name>` is one side of a benchmark, on the database at `DATABASE_URL`.

mod apalis_jobs;
mod dbos_steps;

use std::env;

use convoke_bench_driver::BoxError;

/// As many as Convoke's stores and its pool for handlers have together.
const CONNECTIONS: u32 = 32;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let url = env::var("DATABASE_URL").map_err(|_| "set DATABASE_URL to the address of Postgres")?;
    match env::args().nth(1).as_deref() {
        Some("apalis") => apalis_jobs::run(url).await,
        Some("dbos") => dbos_steps::run(url).await,
        _ => Err("usage: postgres-peers apalis|dbos".into()),
    }
}
