//! Messages near and above the limit.

use convoke_core::{
    DeliveryError,
    backend::transport::{Outgoing, ParkingKey, Subscription, TransportError, TransportErrorKind},
};
use tokio::time::Instant;

use super::envelopes::full;
use super::letters::{DeadLetteringConsumer, letters_of, there_are};
use super::{
    COMMAND, Fixture, Gate, LATE, Listener, Responder, command, consume, event, failed, node, payload,
    replied, reply, request, serve, soon, text,
};

/// Room for the envelope below the largest message.
const ENVELOPE_BYTES_MAX: usize = 16 * 1024;
/// What MessagePack puts before a long text.
const TEXT_BYTES: usize = 5;

pub async fn a_message_above_the_limit_is_refused_and_reaches_nobody<F: Fixture>(fixture: &F) {
    let Some(bytes_max) = fixture.message_bytes_max() else { return };
    let only = node(fixture, "n1").await;
    let (responder, listener) = (Responder::echo(), Listener::done());
    serve(&*only, responder.clone()).await;
    consume(&*only, Subscription::Node, listener.clone()).await;
    let large = "x".repeat(bytes_max + 1);
    let error = request(&*only, command(&large)).await.expect_err("too large");
    assert_eq!(error.kind(), TransportErrorKind::TooLarge, "{error}");
    let error = only.publish(event(&large), soon()).await.expect_err("too large");
    assert_eq!(error.kind(), TransportErrorKind::TooLarge, "{error}");
    replied(request(&*only, command("small")).await);
    only.publish(event("small"), soon()).await.expect("it is stored");
    listener.has_seen(1).await;
    assert_eq!((responder.texts(), listener.texts()), (vec!["small".into()], vec!["small".into()]));
}

pub async fn a_message_below_the_limit_arrives<F: Fixture>(fixture: &F) {
    let Some(bytes_max) = fixture.message_bytes_max() else { return };
    let only = node(fixture, "n1").await;
    let listener = Listener::done();
    serve(&*only, Responder::echo()).await;
    consume(&*only, Subscription::Node, listener.clone()).await;
    let large = "x".repeat(bytes_max - ENVELOPE_BYTES_MAX);
    assert!(replied(request(&*only, command(&large)).await) == large, "another reply than what was sent");
    only.publish(event(&large), soon()).await.expect("it is stored");
    listener.has_seen(1).await;
    assert!(listener.texts() == [large], "another event than what was published");
}

pub async fn a_message_that_only_its_headers_make_too_large_harms_nobody<F: Fixture>(fixture: &F) {
    let Some(bytes_max) = fixture.message_bytes_max() else { return };
    let only = node(fixture, "n1").await;
    let gate = Gate::closed();
    let responder = Responder::behind(&gate);
    serve(&*only, responder.clone()).await;
    let at_the_limit = "x".repeat(bytes_max - TEXT_BYTES);
    let waiting = request(&*only, command("waiting"));
    let others = async {
        responder.has_seen(1).await;
        let message = Outgoing { envelope: full(), ..event(&at_the_limit) };
        if let Err(error) = only.publish(message, soon()).await {
            assert_eq!(error.kind(), TransportErrorKind::TooLarge, "{error}");
        }
        let message = Outgoing { envelope: full(), ..command(&at_the_limit) };
        gate.open();
        if let Err(error) = request(&*only, message).await {
            assert_eq!(error.kind(), TransportErrorKind::TooLarge, "{error}");
        }
    };
    let (waiting, ()) = futures_util::future::join(waiting, others).await;
    assert_eq!(replied(waiting), "waiting", "another call lost its connection");
}

pub async fn a_reply_above_the_limit_fails_its_caller_at_once<F: Fixture>(fixture: &F) {
    let Some(bytes_max) = fixture.message_bytes_max() else { return };
    let only = node(fixture, "n1").await;
    let large = payload(&"x".repeat(bytes_max + 1));
    let responder = Responder::answering(move |_| {
        let large = large.clone();
        Box::pin(async { reply(large) })
    });
    serve(&*only, responder).await;
    let started = Instant::now();
    let failed = failed(request(&*only, command("all of it")).await);
    assert!(matches!(failed, DeliveryError::Faulted(_)), "{failed:?}");
    assert!(started.elapsed() < LATE, "the caller waited for {:?}", started.elapsed());
}

/// Stores the largest text that the transport takes, to within a few bytes, and returns it.
async fn store_largest<T>(
    bytes_max: usize,
    store: impl AsyncFn(&str) -> Result<T, TransportError>,
) -> String {
    let mut content: String = ('a'..='w').cycle().take(bytes_max).collect();
    while let Err(error) = store(&content).await {
        assert_eq!(error.kind(), TransportErrorKind::TooLarge, "{error}");
        assert!(content.len() > bytes_max - ENVELOPE_BYTES_MAX, "nothing near the limit is taken");
        content.truncate(content.len() - 32);
    }
    content
}

pub async fn the_largest_event_and_job_can_be_dead_lettered_and_replayed<F: Fixture>(fixture: &F) {
    let Some(bytes_max) = fixture.message_bytes_max() else { return };
    let only = node(fixture, "n1").await;
    let events = DeadLetteringConsumer::at(&only, "n1", Subscription::Node).await;
    let jobs = DeadLetteringConsumer::of(&only, "n1", Subscription::Jobs, &[COMMAND]).await;
    let letters = letters_of(&only);
    let published =
        store_largest(bytes_max, async |content| only.publish(event(content), soon()).await).await;
    there_are(&*letters, 1).await;
    let enqueued =
        store_largest(bytes_max, async |content| only.enqueue(command(content), None, soon()).await).await;
    let listed = there_are(&*letters, 2).await;
    for (listed, (writer, content)) in listed.iter().zip([(events, published), (jobs, enqueued)]) {
        let shown = letters.show(listed.number, soon()).await.expect("it answers").expect("it is there");
        assert!(
            [listed, &shown].iter().all(|one| text(&one.letter.message.payload) == content),
            "another payload"
        );
        assert_eq!(shown.letter.errors.len(), 2, "{:?}", shown.letter.errors);
        assert!(letters.replay(listed.number, soon()).await.expect("it is replayed"));
        writer.back.has_seen(1).await;
        assert!(writer.back.texts() == [content], "another payload was replayed");
    }
}

pub async fn the_largest_event_can_be_parked<F: Fixture>(fixture: &F) {
    let Some(bytes_max) = fixture.message_bytes_max() else { return };
    let only = node(fixture, "n1").await;
    let writer = DeadLetteringConsumer::at(&only, "n1", Subscription::Node).await;
    let content = store_largest(bytes_max, async |content| only.publish(event(content), soon()).await).await;
    writer.first.has_seen(1).await;
    let parking = only.parking().expect("it parks");
    let place = ParkingKey { target: "group.billing".into(), key: "key".into(), handler: "handler".into() };
    let letter = writer.letter(writer.first.seen()[0].clone(), 0);
    parking.hold(&place, Some(uuid::Uuid::nil()), soon()).await.expect("it is held");
    assert!(parking.park(&place, letter, soon()).await.expect("it is parked"));
    parking.hold(&place, None, soon()).await.expect("it is released");
    let (_, first) = parking.look(&place, soon()).await.expect("it answers").first.expect("one is parked");
    assert!(text(&first.message.payload) == content, "another payload was parked");
}
