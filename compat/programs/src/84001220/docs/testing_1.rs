// docs/guides/testing.md:17 of 84001220
use std::time::Duration;
use convoke::{App, Command, Context, Event, Handled, Outcome, Tick, handler, job::JobState};
use convoke_testing::TestApp;

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "claims.review.v1", reply = bool)]
struct Review { claim: u64 }

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "claims.approved.v1", key = claim)]
struct Approved { claim: u64 }

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "claims.reported.v1")]
struct Reported;

#[handler]
async fn review(cmd: Review, cx: &Context) -> Outcome<Review> {
    Ok(cx.wait::<Approved>(cmd.claim, Duration::from_hours(72)).await?.is_some())
}

#[handler(every = "1d", at = "02:00")]
async fn nightly(_: Tick, cx: &Context) -> Handled {
    cx.publish(Reported);
    Ok(())
}

// In your crate, mark this #[tokio::test(start_paused = true)].
async fn a_claim_expires_after_three_days() {
    let app = TestApp::start(App::new("claims").edition(2027).awaits::<Approved>().function(review).function(nightly)).await;
    app.run_schedule("nightly").await;
    assert_eq!(app.published::<Reported>().len(), 1);

    app.enqueue(Review { claim: 7 }).idempotency_key("claim-7").await.unwrap();
    app.assert_waiting::<Review, Approved>("claim-7", 7).await;
    app.advance(Duration::from_hours(72)).await;
    assert!(matches!(app.job::<Review>("claim-7").state().await, Ok(JobState::Done(Ok(false)))));
}
pub fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(a_claim_expires_after_three_days());
}
