use std::time::Duration;

use convoke::{
    Command, Event, Handled, Outcome, State,
    behavior::{ConcurrencyLimit, Timeout},
    handler,
};
use convoke_testing::TestApp;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{SECOND, Starts};

const WORK: Duration = Duration::from_millis(700);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "limits.render.v1")]
struct Render;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "limits.scanned.v1")]
struct Scanned;

async fn work(starts: &Starts) {
    starts.note();
    sleep(WORK).await;
}

#[handler(concurrency = 1, timeout = "1s", attempts = 1)]
async fn render(_: Render, State(starts): State<Starts>) -> Outcome<Render> {
    work(&starts).await;
    Ok(())
}

#[handler(timeout = "1s", attempts = 1)]
async fn render_freely(_: Render, State(starts): State<Starts>) -> Outcome<Render> {
    work(&starts).await;
    Ok(())
}

#[handler(concurrency = 1, timeout = "1s", attempts = 1)]
async fn index(_: Scanned, State(starts): State<Starts>) -> Handled {
    work(&starts).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_a_job_or_event_starts_when_its_handler_starts() {
    let starts = Starts::default();
    let app = TestApp::start(starts.app().function(render).function(index)).await;
    for _ in 0..20 {
        app.enqueue(Render).await.unwrap();
        app.publish(Scanned).await.unwrap();
    }
    app.settled().await;
    assert_eq!((starts.count(), app.dead_letters().len()), (40, 0));
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_concurrency_behavior_does_not_use_up_the_timeout() {
    let starts = Starts::default();
    let app = TestApp::start(starts.app().function(render_freely).behavior(ConcurrencyLimit::new(1))).await;
    for _ in 0..10 {
        app.enqueue(Render).await.unwrap();
    }
    app.settled().await;
    assert_eq!((starts.count(), app.dead_letters().len()), (10, 0));
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_names_the_timeout_that_its_attempt_exceeded() {
    #[handler(timeout = "500ms", attempts = 1)]
    async fn render_slowly(_: Render) -> Outcome<Render> {
        sleep(WORK).await;
        Ok(())
    }
    let own = "timeout of 500ms; if it needs longer, raise `#[handler(timeout)]` or `config.handler_timeout`";
    for (limit, text) in [(SECOND, own), (SECOND / 10, "`Timeout`")] {
        let app = Starts::default().app().function(render_slowly).behavior(Timeout::after(limit));
        let app = TestApp::start(app).await;
        app.enqueue(Render).await.unwrap();
        app.settled().await;
        let errors = app.dead_letters()[0].errors.join(": ");
        assert!(errors.contains(text), "{errors}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_a_slot_until_its_own_deadline() {
    let starts = Starts::default();
    let app = TestApp::start(starts.app().function(render)).await;
    let replies = join_all((0..5).map(|_| app.send(Render).timeout(10 * SECOND).into_future())).await;
    assert!(replies.iter().all(Result::is_ok), "{replies:?}");
}

#[tokio::test(start_paused = true)]
async fn a_request_does_not_wait_behind_the_backlog_of_its_handler() {
    let starts = Starts::default();
    let app = TestApp::start(starts.app().function(render)).await;
    for _ in 0..100 {
        app.enqueue(Render).await.unwrap();
    }
    starts.reach(2).await;
    app.send(Render).timeout(5 * SECOND).await.unwrap();
}
