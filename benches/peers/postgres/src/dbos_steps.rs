//! DBOS: each call runs one workflow, whose steps return their number.

use convoke_bench_driver::{BoxError, Caller, Echo, jobs::STEPS, serve};
use dbos::{Config, DBOS, WorkflowRef};

use crate::CONNECTIONS;

#[derive(Clone)]
struct Starter(WorkflowRef<Echo, u32>);

impl Caller for Starter {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        Ok(self.0.run(Echo { number, text }).await?)
    }
}

async fn workflow(input: Echo) -> dbos::Result<u32> {
    for step in 0..STEPS {
        dbos::step(&format!("step {step}"), || async move { Ok(step) }).await?;
    }
    Ok(input.number)
}

pub(crate) async fn run(url: String) -> Result<(), BoxError> {
    let mut config = Config::new("bench", url);
    config.app_version = Some("1".to_owned());
    config.max_connections = CONNECTIONS;
    let dbos = DBOS::new(config);
    let starter = Starter(dbos.register_workflow("steps", workflow)?);
    dbos.launch().await?;
    let served = serve(starter).await;
    dbos.shutdown().await;
    served
}
