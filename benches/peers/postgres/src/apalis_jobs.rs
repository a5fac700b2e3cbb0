//! apalis: each call pushes one job, and waits until a worker in this process has run it.

use apalis::prelude::*;
use apalis_postgres::{Config, PostgresStorage};
use convoke_bench_driver::{BoxError, Caller, Echo, jobs::PendingJobs, serve};
use sqlx::postgres::PgPoolOptions;

use crate::CONNECTIONS;

/// The jobs that the worker fetches at once, as in the crate's basic example. The default is 10.
const BATCH: usize = 100;

#[derive(Clone)]
struct Producer {
    storage: PostgresStorage<Echo>,
    pending: PendingJobs,
}

impl Caller for Producer {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        let mut storage = self.storage.clone();
        self.pending.run(number, async move { Ok(storage.push(Echo { number, text }).await?) }).await
    }
}

async fn work(job: Echo, pending: Data<PendingJobs>) -> Result<u32, BoxDynError> {
    pending.handled(job.number);
    Ok(job.number)
}

pub(crate) async fn run(url: String) -> Result<(), BoxError> {
    let pool = PgPoolOptions::new().max_connections(CONNECTIONS).connect(&url).await?;
    PostgresStorage::setup(&pool).await?;
    let storage = PostgresStorage::new(&pool).with_config(Config::default().queue("bench").batch_size(BATCH));
    let pending = PendingJobs::default();
    let worker = WorkerBuilder::new("bench")
        .backend(storage.clone().with_pubsub())
        .data(pending.clone())
        .parallelize(tokio::spawn)
        .build(work);
    tokio::select! {
        ended = worker.run() => Err(format!("the worker stopped: {ended:?}").into()),
        served = tokio::spawn(serve(Producer { storage, pending })) => served?,
    }
}
