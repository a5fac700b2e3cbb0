//! `TestApp` with handlers that write to Redis.
use convoke_testing::{Faults, TestApp};

use super::*;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "conflicts.visit.v1", idempotent)]
struct Visit(u32);

const DAY: Duration = Duration::from_hours(24);

#[handler]
async fn visit(Visit(page): Visit, cx: &Context) -> Outcome<Visit> {
    cx.commit_with(Commit::new().add("counter", 100))?;
    cx.publish(Visited { page, how: Count::Plainly });
    cx.enqueue_after(DAY, Count::Plainly);
    Ok(())
}

fn site() -> App {
    app(&Runs::default()).function(visit).function(in_group)
}

#[tokio::test]
async fn a_test_app_on_redis_waits_for_the_outbox_skips_time_and_keeps_its_data_across_a_restart() {
    for setup in [TestApp::of(site), TestApp::of(site).faults(Faults::seeded().duplicate(0.3))] {
        let Some(app) = setup.redis().start_or_skip("a test app on Redis").await else { return };
        for page in 1..=5 {
            app.send(Visit(page)).await.unwrap();
            app.settled().await;
            assert_eq!(counter(&app.redis()).await.unwrap(), 101 * page);
        }
        let app = app.restart(site()).await;
        app.advance(DAY).await;
        assert_eq!(counter(&app.redis()).await.unwrap(), 510);
    }
}

#[tokio::test]
async fn a_test_app_without_redis_says_how_to_get_one() {
    let app = TestApp::start(App::new("conflicts").function(visit)).await;
    let error = app.send(Visit(1)).await.unwrap_err().to_string();
    assert!(error.contains("`TestApp::of(app).redis()`"), "{error}");
}

#[tokio::test]
async fn a_condition_that_never_holds_is_a_fault() {
    let Some(app) = TestApp::of(site).redis().start_or_skip("a false condition").await else { return };
    let sent = app.send(Count::Blindly).await;
    assert!(matches!(&sent, Err(SendError::Faulted(text)) if text.contains("read its key")), "{sent:?}");
    app.publish(Visited { page: 1, how: Count::Blindly }).await.unwrap();
    app.settled().await;
    assert_eq!((app.dead_letters().len(), counter(&app.redis()).await.unwrap()), (1, 0));
}

#[tokio::test]
async fn an_event_that_loses_many_races_is_not_taken_for_one_that_crashes_its_node() {
    let Some(app) = TestApp::of(site).redis().start_or_skip("many races").await else { return };
    app.publish(Visited { page: 1, how: Count::Overtaken(45) }).await.unwrap();
    app.advance(DAY).await;
    assert_eq!((app.dead_letters().len(), counter(&app.redis()).await.unwrap()), (0, 46));
}
