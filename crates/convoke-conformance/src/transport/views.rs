//! Consumers that replay the stream at each start.

use convoke_core::backend::transport::{Settled, Subscription};
use convoke_testing::eventually;

use super::{Fixture, Gate, Listener, consume, end, node, numbers, publish, text};

async fn caught_up(listener: &Listener) {
    eventually("the view is caught up", || async { listener.caught_up_count() > 0 }).await;
}

pub async fn a_view_replays_from_the_beginning_at_each_start<F: Fixture>(fixture: &F) {
    let publisher = node(fixture, "publisher").await;
    publish(&*publisher, numbers(0..10)).await;
    for start in 1..=3 {
        let (transport, listener) = (node(fixture, "n1").await, Listener::done());
        consume(&*transport, Subscription::View, listener.clone()).await;
        caught_up(&listener).await;
        assert_eq!(listener.texts(), numbers(0..9 + start), "start {start}");
        publish(&*publisher, [(9 + start).to_string()]).await;
        listener.has_seen(10 + start).await;
        assert_eq!(listener.texts(), numbers(0..10 + start), "start {start}");
        assert_eq!(listener.caught_up_count(), 1, "it is told once");
        end(&*transport).await;
    }
}

pub async fn every_node_has_its_own_view<F: Fixture>(fixture: &F) {
    let (first, second) = (node(fixture, "n1").await, node(fixture, "n2").await);
    publish(&*first, numbers(0..10)).await;
    for transport in [&first, &second] {
        let listener = Listener::done();
        consume(&**transport, Subscription::View, listener.clone()).await;
        caught_up(&listener).await;
        assert_eq!(listener.texts(), numbers(0..10));
    }
}

pub async fn an_empty_view_is_caught_up<F: Fixture>(fixture: &F) {
    let only = node(fixture, "n1").await;
    let listener = Listener::done();
    consume(&*only, Subscription::View, listener.clone()).await;
    caught_up(&listener).await;
    assert!(listener.texts().is_empty());
}

pub async fn a_view_is_caught_up_when_what_was_stored_is_handled<F: Fixture>(fixture: &F) {
    let only = node(fixture, "n1").await;
    publish(&*only, numbers(0..5)).await;
    let gate = Gate::closed();
    let held = gate.clone();
    let listener = Listener::settling(move |incoming| {
        let held = held.clone();
        Box::pin(async move {
            if text(&incoming.payload) == "2" {
                held.pass().await;
            }
            Settled::Done
        })
    });
    consume(&*only, Subscription::View, listener.clone()).await;
    listener.has_seen(5).await;
    publish(&*only, ["5"]).await;
    listener.has_seen(6).await; // newer events do not wait for it
    // time for a report that comes too early: another view goes all the way
    let other = Listener::done();
    let second = node(fixture, "n2").await;
    consume(&*second, Subscription::View, other.clone()).await;
    caught_up(&other).await;
    assert_eq!(listener.caught_up_count(), 0, "one that was stored is not handled yet");
    gate.open();
    caught_up(&listener).await;
}

pub async fn a_view_is_not_caught_up_before_it_has_what_was_published_during_its_replay<F: Fixture>(
    fixture: &F,
) {
    let only = node(fixture, "n1").await;
    publish(&*only, ["stored"]).await;
    let gates = [Gate::closed(), Gate::closed()];
    let held = gates.clone();
    let listener = Listener::settling(move |incoming| {
        let gate = held[usize::from(text(&incoming.payload) != "stored")].clone();
        Box::pin(async move {
            gate.pass().await;
            Settled::Done
        })
    });
    consume(&*only, Subscription::View, listener.clone()).await;
    listener.has_seen(1).await;
    publish(&*only, ["meanwhile"]).await;
    listener.has_seen(2).await;
    tokio::time::sleep(std::time::Duration::from_millis(400)).await; // the length of the replay is what is tested
    gates[0].open();
    // Another view's whole replay leaves time for a report that comes too early.
    let (second, other) = (node(fixture, "n2").await, Listener::done());
    consume(&*second, Subscription::View, other.clone()).await;
    caught_up(&other).await;
    assert_eq!(listener.caught_up_count(), 0, "an event of the replay's time is not handled yet");
    gates[1].open();
    caught_up(&listener).await;
}
