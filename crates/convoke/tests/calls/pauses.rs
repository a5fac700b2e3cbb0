//! An operator pauses and resumes a handler.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use convoke::{
    App, Command, Context, Event, Executed, Failure, Handled, Node, Outcome, Query, Service, State, Tick,
    handler, handlers,
    in_process::{InProcess, stores_in_process},
    report::{JobAdminErrorKind, ProblemKind},
};
use convoke_testing::{TestApp, eventually, eventually_within};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "post.placed.v1", key = order)]
struct Placed {
    order: u32,
    step: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "post.remind.v1")]
struct Remind(u32);

#[derive(Debug, Clone, Serialize, Deserialize, Query)]
#[query(name = "post.count.v1", reply = usize)]
struct Count;

#[derive(Debug, Clone, Default, Service)]
struct Mails {
    sent: Arc<Mutex<Vec<u32>>>,
}

#[handlers]
impl Mails {
    #[handler(group = "mails")]
    async fn confirm(&self, event: Placed) -> Handled {
        self.sent.lock().unwrap().push(event.step);
        Ok(())
    }

    #[handler]
    async fn remind(&self, Remind(number): Remind) -> Outcome<Remind> {
        self.sent.lock().unwrap().push(number);
        Ok(())
    }

    #[handler]
    async fn count(&self, _: Count) -> Outcome<Count> {
        Ok(self.sent().len())
    }
}

impl Mails {
    fn sent(&self) -> Vec<u32> {
        self.sent.lock().unwrap().clone()
    }

    fn app(&self, node: &str) -> App {
        App::new("post").node(node).service(self.clone())
    }
}

#[handler(view)]
async fn tally(_: Placed) -> Handled {
    Ok(())
}

#[handler(group = "mails")]
async fn acknowledge(_: Placed) -> Handled {
    Ok(())
}

/// The text under which a node's health shows a pause.
async fn pause_in_health(node: &Node) -> Option<String> {
    let mut entries = node.health().await.dependencies.into_iter();
    entries.find(|entry| entry.codes.contains(&"handler_paused"))?.problem
}

#[tokio::test(start_paused = true)]
async fn a_pause_holds_events_on_every_node_and_survives_the_replacement_of_all_nodes() {
    let (mails, bus, stores) = (Mails::default(), InProcess::new(), stores_in_process());
    let start = async |node| mails.app(node).on(bus.another_node(), stores.clone()).start().await.unwrap();
    let (first, second) = (start("n1").await, start("n2").await);
    let pause = first.mediator().pauses().pause("confirm", "changing the provider").await.unwrap();
    assert_eq!(pause.handler, "Mails::confirm");
    let shown = eventually("the other node follows", || pause_in_health(&second)).await;
    assert!(shown.starts_with("paused since 20") && shown.ends_with(": changing the provider"), "{shown}");
    assert!(second.health().await.is_ready());
    for report in first.mediator().node_reports().await {
        let kinds: Vec<_> = report.problems.iter().map(|problem| problem.kind()).collect();
        assert!(matches!(kinds[..], [ProblemKind::Pause { handler: "Mails::confirm", .. }]), "{kinds:?}");
    }

    for step in 0..5 {
        first.mediator().publish(Placed { order: 1, step }).await.unwrap();
    }
    first.stop().await;
    drop(second);
    let third = start("n3").await;
    sleep(Duration::from_mins(10)).await;
    assert_eq!(mails.sent(), [0; 0]);
    assert_eq!(third.mediator().pauses().list().await.unwrap(), std::slice::from_ref(&pause));

    assert_eq!(third.mediator().pauses().resume("confirm").await.unwrap(), Some(pause));
    eventually("the events are handled in order", async || mails.sent() == [0, 1, 2, 3, 4]).await;
    assert_eq!(pause_in_health(&third).await, None);
    assert_eq!(third.mediator().pauses().resume("confirm").await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_paused_command_fails_when_it_is_sent_and_waits_when_it_is_enqueued() {
    let mails = Mails::default();
    let post = TestApp::start(mails.app("n1")).await;
    let first = post.pauses().pause("Mails::remind", "").await.unwrap();
    assert_eq!(post.send(Remind(1)).await.unwrap_err().executed(), Executed::No);
    post.enqueue(Remind(2)).await.unwrap();
    sleep(Duration::from_mins(10)).await;
    assert_eq!(mails.sent(), [0; 0]);
    let again = post.pauses().pause("Mails::remind", "a better reason").await.unwrap();
    assert_eq!((again.since_unix_ms, &*again.reason), (first.since_unix_ms, "a better reason"));

    post.pauses().resume("Mails::remind").await.unwrap();
    eventually_within(Duration::from_mins(1), "the job runs", async || mails.sent() == [2]).await;
    assert!(post.dead_letters().is_empty());
}

#[handler(concurrency = 1)]
async fn remind_slowly(Remind(number): Remind, State(mails): State<Mails>) -> Outcome<Remind> {
    sleep(Duration::from_secs(2)).await;
    mails.sent.lock().unwrap().push(number);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_running_attempt_finishes_and_the_jobs_queued_behind_it_wait() {
    let mails = Mails::default();
    let post = TestApp::start(App::new("post").state(mails.clone()).function(remind_slowly)).await;
    for number in 0..4 {
        post.enqueue(Remind(number)).await.unwrap();
    }
    sleep(Duration::from_secs(1)).await;
    post.pauses().pause("remind_slowly", "").await.unwrap();
    sleep(Duration::from_mins(10)).await;
    assert_eq!(mails.sent().len(), 1);
    post.pauses().resume("remind_slowly").await.unwrap();
    eventually_within(PATIENCE, "the others run", async || mails.sent().len() == 4).await;
}

#[tokio::test(start_paused = true)]
async fn an_unknown_handler_a_query_a_view_and_a_bad_reason_are_rejected() {
    let post = TestApp::start(Mails::default().app("n1").function(tally)).await;
    let long = "x".repeat(201);
    for (handler, reason, kind, text) in [
        ("confrim", "", JobAdminErrorKind::NoHandler, "name one of: `Mails::confirm`, `Mails::remind`"),
        ("count", "", JobAdminErrorKind::Invalid, "`Mails::count` cannot be paused: a query"),
        ("tally", "", JobAdminErrorKind::Invalid, "it builds a read model"),
        ("confirm", "two\nlines", JobAdminErrorKind::Invalid, "one line"),
        ("confirm", &long, JobAdminErrorKind::Invalid, "200 characters"),
    ] {
        let error = post.pauses().pause(handler, reason).await.unwrap_err();
        assert!(error.kind() == kind && error.to_string().contains(text), "{error:?}");
    }
    assert_eq!(post.pauses().resume("confrim").await.unwrap_err().kind(), JobAdminErrorKind::NoHandler);
    assert_eq!(post.pauses().list().await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn the_pause_of_a_renamed_handler_is_reported_and_can_be_ended() {
    let post = TestApp::start(Mails::default().app("n1")).await;
    post.pauses().pause("confirm", "").await.unwrap();
    let post = post.restart(App::new("post").node("n1").function(acknowledge)).await;
    let shown = pause_in_health(post.node()).await.unwrap();
    assert!(shown.ends_with("but this node has no such handler"), "{shown}");
    assert_eq!(post.pauses().list().await.unwrap()[0].handler, "Mails::confirm");
    assert!(post.pauses().resume("confirm").await.unwrap().is_some());
    assert_eq!(pause_in_health(post.node()).await, None);
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "post.print.v1", idempotent)]
struct Print(u32);

#[derive(Clone, Default)]
struct IsDown(Arc<AtomicBool>);

#[handler]
async fn print_letter(
    Print(number): Print,
    State(is_down): State<IsDown>,
    State(mails): State<Mails>,
) -> Outcome<Print> {
    if is_down.0.load(SeqCst) {
        return Err(Failure::later(Duration::from_mins(1)));
    }
    mails.sent.lock().unwrap().push(number);
    Ok(())
}

#[handler]
async fn remind_by_letter(Remind(number): Remind, cx: &Context) -> Outcome<Remind> {
    let Ok(()) = cx.call(Print(number)).await?;
    Ok(())
}

/// Starts a service whose `patience` is 20 minutes.
async fn start_printing(mails: &Mails, is_down: &IsDown) -> TestApp {
    let mut app = App::new("post").state(mails.clone()).state(is_down.clone());
    app.config_mut().patience = Duration::from_mins(20);
    TestApp::start(app.function(print_letter).function(remind_by_letter)).await
}

#[tokio::test(start_paused = true)]
async fn a_pause_uses_none_of_the_patience_of_a_postponed_job() {
    let post = start_printing(&Mails::default(), &IsDown(Arc::new(true.into()))).await;
    post.enqueue(Print(1)).await.unwrap();
    sleep(Duration::from_mins(10)).await;
    post.pauses().pause("print_letter", "").await.unwrap();
    sleep(Duration::from_mins(30)).await;
    post.pauses().resume("print_letter").await.unwrap();
    sleep(Duration::from_mins(7)).await;
    assert!(post.dead_letters().is_empty());
    sleep(Duration::from_mins(6)).await;
    assert_eq!(post.dead_letters().len(), 1, "the time before the pause still counts");
}

#[tokio::test(start_paused = true)]
async fn a_workflow_outlasts_the_pause_of_a_handler_that_it_calls() {
    let mails = Mails::default();
    let post = start_printing(&mails, &IsDown::default()).await;
    post.pauses().pause("print_letter", "").await.unwrap();
    post.enqueue(Remind(1)).await.unwrap();
    sleep(Duration::from_mins(30)).await;
    post.pauses().resume("print_letter").await.unwrap();
    eventually_within(Duration::from_mins(1), "the workflow ends", async || mails.sent() == [1]).await;
    assert!(post.dead_letters().is_empty());
}

#[handler(every = "1m")]
async fn collect(tick: Tick, State(is_down): State<IsDown>, State(mails): State<Mails>) -> Handled {
    if is_down.0.load(SeqCst) {
        return Err(Failure::fault("the provider is down"));
    }
    mails.sent.lock().unwrap().push(tick.missed);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_times_of_a_schedule_are_missed_during_a_pause_and_retried_after_an_outage() {
    for is_outage in [false, true] {
        let (mails, is_down) = (Mails::default(), IsDown(Arc::new(is_outage.into())));
        let app = App::new("post").edition(2027).state(mails.clone()).state(is_down.clone());
        let post = TestApp::start(app.function(collect)).await;
        if !is_outage {
            post.pauses().pause("collect", "").await.unwrap();
        }
        sleep(Duration::from_mins(30)).await;
        is_down.0.store(false, SeqCst);
        post.pauses().resume("collect").await.unwrap();
        sleep(Duration::from_mins(5)).await;
        let missed = mails.sent();
        if is_outage {
            assert!(missed.len() >= 34 && missed.iter().all(|missed| *missed == 0), "{missed:?}");
        } else {
            assert!(missed.len() <= 10 && missed.iter().any(|missed| *missed >= 20), "{missed:?}");
        }
    }
}

#[cfg(feature = "sqlite")]
#[tokio::test]
async fn without_a_broker_a_pause_is_kept_in_the_database() {
    let (mails, folder) = (Mails::default(), tempfile::tempdir().unwrap());
    let start = async || {
        let url = format!("sqlite:{}", folder.path().join("db").display());
        let database = convoke::sql::Database::connect(&url).await.unwrap();
        let node = database.add_to(mails.app("n1")).start().await.unwrap();
        node.ready(PATIENCE).await.unwrap();
        node
    };
    let first = start().await;
    first.mediator().pauses().pause("remind", "").await.unwrap();
    first.stop().await;
    let second = start().await;
    assert_eq!(second.mediator().send(Remind(1)).await.unwrap_err().executed(), Executed::No);
    second.mediator().pauses().resume("remind").await.unwrap();
    second.mediator().send(Remind(2)).await.unwrap();
    assert_eq!(mails.sent(), [2]);
}

#[cfg(feature = "nats")]
mod on_nats {
    use convoke::nats::Transport;
    use convoke_testing::servers::NatsServer;

    use super::*;

    async fn start(mails: &Mails, server: &NatsServer) -> Node {
        let transport = Transport::connect(server.url()).await.unwrap();
        mails.app("n1").stores(transport.stores()).transport(transport).start().await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_node_that_starts_without_nats_runs_no_stored_message_of_a_paused_handler() {
        let Some(server) = NatsServer::start_or_skip("a pause and a start without NATS").await else {
            return;
        };
        let mails = Mails::default();
        let first = start(&mails, &server).await;
        first.ready(PATIENCE).await.unwrap();
        first.mediator().pauses().pause("remind", "").await.unwrap();
        first.mediator().enqueue(Remind(7)).await.unwrap();
        first.stop().await;
        server.stop().await.unwrap();

        let second = start(&mails, &server).await;
        server.restart().await.unwrap();
        second.ready(PATIENCE).await.unwrap();
        assert!(pause_in_health(&second).await.is_some());
        second.mediator().publish(Placed { order: 1, step: 1 }).await.unwrap();
        eventually_within(PATIENCE, "only the other handler runs", async || mails.sent() == [1]).await;
        second.mediator().pauses().resume("remind").await.unwrap();
        eventually_within(PATIENCE, "the job runs", async || mails.sent() == [1, 7]).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_running_node_restores_a_pause_that_nats_has_lost() {
        let Some(server) = NatsServer::start_or_skip("a lost pause").await else { return };
        let node = start(&Mails::default(), &server).await;
        node.ready(PATIENCE).await.unwrap();
        node.mediator().pauses().pause("confirm", "").await.unwrap();
        server.erase().unwrap();
        server.restart().await.unwrap();

        let jetstream = Transport::connect(server.url()).await.unwrap();
        eventually_within(PATIENCE, "the record is back", async || {
            let stream = jetstream.jetstream().get_stream("KV_CONVOKE_NODES").await.ok()?;
            stream.get_last_raw_message_by_subject("$KV.CONVOKE_NODES.post__pauses").await.ok()
        })
        .await;
        assert!(pause_in_health(&node).await.is_some());
    }
}
