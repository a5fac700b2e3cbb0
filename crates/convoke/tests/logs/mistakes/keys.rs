//! Keys that are missing, that order nothing, or that name more than one occurrence.
use std::{borrow::Cow, time::Duration};

use convoke::{
    Command, Context, Event, Message, Never, Outcome, handler, handlers, job::JobState, wiring::kind,
};
use convoke_testing::TestApp;
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};

use super::{Log, Sold, app, assert_one_with, mistakes_of};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "mistakes.step.v1", key = order)]
struct Step {
    order: u64,
}

struct Plain;
struct Exclusive;
struct Parking;
struct Unordered;

#[handlers]
impl Plain {
    #[handler]
    async fn step(&self, _: Step) -> Outcome<Step> {
        Ok(())
    }
}

#[handlers]
impl Exclusive {
    #[handler(exclusive = "order")]
    async fn step(&self, _: Step) -> Outcome<Step> {
        Ok(())
    }
}

#[handlers]
impl Parking {
    #[handler(on_dead = "park")]
    async fn step(&self, _: Step) -> Outcome<Step> {
        Ok(())
    }
}

#[handlers]
impl Unordered {
    #[handler(unordered)]
    async fn step(&self, _: Step) -> Outcome<Step> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_key_that_its_handler_does_not_use_is_a_mistake() {
    let parts = ["`Plain::step` at", "`mistakes.step.v1`", "`group`", "`exclusive", "unordered"];
    assert_one_with(&mistakes_of(|| app().service(Plain)).await, &parts);
    assert_eq!(mistakes_of(|| app().service(Exclusive)).await, [""; 0]);
    assert_eq!(mistakes_of(|| app().service(Parking)).await, [""; 0]);
    assert_eq!(mistakes_of(|| app().service(Unordered)).await, [""; 0]);
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Event)]
#[event(name = "mistakes.approved.v1")]
struct Approved {
    order: u64,
}

/// Only some of these events have a key.
#[derive(Clone, Serialize, Deserialize)]
struct ByHand {
    order: Option<String>,
}

impl Message for ByHand {
    const NAME: &'static str = "mistakes.by-hand.v1";
    type Kind = kind::Event;
    type Reply = ();
    type Error = Never;

    fn key(&self) -> Option<Cow<'_, str>> {
        self.order.as_deref().map(Cow::Borrowed)
    }
}

#[tokio::test(start_paused = true)]
async fn awaiting_or_streaming_an_event_type_without_a_key_is_a_mistake() {
    let (event, fix) = ("`mistakes.approved.v1`", "`key = field`");
    assert_one_with(&mistakes_of(|| app().awaits::<Approved>()).await, &[event, "a wait", fix]);
    assert_one_with(&mistakes_of(|| app().live::<Approved>()).await, &[event, fix, "live_unkeyed"]);
    assert_eq!(
        mistakes_of(|| app().awaits::<Sold>().live::<Sold>().live_unkeyed::<Approved>()).await,
        [""; 0]
    );
}

#[tokio::test(start_paused = true)]
async fn a_manual_message_is_reported_only_when_an_event_lacks_its_key() {
    let log = Log::new();
    let app = TestApp::start(app().edition(2027).awaits::<ByHand>().live::<ByHand>()).await;
    for (key, warnings) in [(Some("7"), 0), (None, 2), (None, 0)] {
        app.publish(ByHand { order: key.map(str::to_owned) }).await.unwrap();
        app.settled().await;
        assert_eq!(log.take("has no key").len(), warnings);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unkeyed_live_stream_has_every_event_and_takes_no_key() {
    let app = TestApp::start(app().edition(2027).live_unkeyed::<Approved>().live_unkeyed::<Sold>()).await;
    let mediator = app.node().mediator();
    let error = mediator.live::<Approved>("7").err().unwrap();
    assert!(error.to_string().contains("pass an empty key"), "{error}");
    let (mut approved, mut sold) =
        (mediator.live::<Approved>("").unwrap(), mediator.live::<Sold>("").unwrap());
    app.publish(Approved { order: 7 }).await.unwrap();
    app.publish(Sold { order: 8 }).await.unwrap();
    assert_eq!(approved.next().await, Some(Approved { order: 7 }));
    assert_eq!(sold.next().await.unwrap().order, 8);
}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "mistakes.ship.v1", reply = bool, idempotent)]
struct Ship {
    after_minutes: u64,
}

/// Waits in vain for another order first, so that it is enqueued long before it looks for order 1.
async fn is_sold(Ship { after_minutes }: Ship, cx: &Context) -> Outcome<Ship> {
    if after_minutes > 0 {
        cx.wait::<Sold>(2, Duration::from_mins(after_minutes)).await?;
    }
    Ok(cx.wait::<Sold>(1, Duration::from_hours(1)).await?.is_some())
}

#[handler]
async fn ship(command: Ship, cx: &Context) -> Outcome<Ship> {
    is_sold(command, cx).await
}

#[handler(reuses_events)]
async fn ship_again(command: Ship, cx: &Context) -> Outcome<Ship> {
    is_sold(command, cx).await
}

/// Runs three workflows that all get one event, and returns the warnings of each.
async fn warnings_about_one_event(app: convoke::App) -> [Vec<String>; 3] {
    let log = Log::new();
    let app = TestApp::start(app.awaits::<Sold>()).await;
    let ended = async |key: &str| {
        app.settled().await;
        let state = app.node().mediator().job::<Ship>(key).state().await.unwrap();
        assert!(matches!(state, JobState::Done(Ok(true))), "{key} did not get the event");
        log.take("another workflow")
    };
    app.enqueue(Ship { after_minutes: 5 }).idempotency_key("slow").await.unwrap();
    app.publish(Sold { order: 1 }).await.unwrap();
    app.settled().await;
    app.enqueue(Ship { after_minutes: 0 }).idempotency_key("first").await.unwrap();
    let first = ended("first").await;
    app.advance(Duration::from_mins(6)).await;
    let slow = ended("slow").await;
    std::thread::sleep(Duration::from_millis(2)); // IDs have the wall clock's time, in milliseconds
    app.enqueue(Ship { after_minutes: 0 }).idempotency_key("later").await.unwrap();
    [first, slow, ended("later").await]
}

#[tokio::test(start_paused = true)]
async fn an_event_that_an_earlier_workflow_received_still_counts_and_is_reported() {
    let [first, slow, later] = warnings_about_one_event(app().function(ship)).await;
    assert_eq!([first, slow].concat(), [""; 0], "both were enqueued before any workflow had the event");
    assert_one_with(&later, &["`ship` at", "`mistakes.sold.v1`", "reuses_events"]);
    assert_eq!(warnings_about_one_event(app().function(ship_again)).await.concat(), [""; 0]);
}
