//! The round trips to Postgres that a caller waits for.
use convoke_testing::proxy::{CountingProxy, RoundTrip};

use super::*;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "shop.count-step.v1", reply = usize, idempotent)]
struct CountStep;

/// Returns the round trips of its cheapest step. Other work of the node can only add to a step's count.
#[handler]
async fn count_step(
    _: CountStep,
    cx: &Context,
    State(proxy): State<Arc<CountingProxy>>,
) -> Outcome<CountStep> {
    let mut fewest = usize::MAX;
    for number in 0..30 {
        proxy.take();
        cx.once(&format!("step {number}"), async |_| Ok::<_, convoke::BoxError>(number)).await?;
        fewest = fewest.min(proxy.take().into_iter().filter(|seen| *seen != RoundTrip::Release).count());
    }
    Ok(fewest)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workflow_step_takes_one_round_trip() {
    let Some(database) = Database::start("the round trips of a step").await else { return };
    let proxy = Arc::new(CountingProxy::to_port(database.server.port()).unwrap());
    let shop = Shop::open_with(&proxy.url(), |app| app.function(count_step).state(Arc::clone(&proxy))).await;
    assert_eq!(shop.node.mediator().send(CountStep).await.unwrap(), 1);
}
