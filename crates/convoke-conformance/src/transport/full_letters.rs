//! A dead letter store that fills up. A fixture's store should hold less than 90 MB, or these tests prove little.

use convoke_core::{
    backend::transport::{ParkingKey, Subscription, TransportErrorKind},
    dead_letter::DeadLetter,
};
use convoke_testing::eventually;
use uuid::Uuid;

use super::{
    Fixture,
    letters::{DeadLetteringConsumer, arrived, letters_of},
    node, soon,
};

/// The most dead letters of a flood, and the size of each.
const FLOOD_MAX: usize = 12_000;
const FLOOD_BYTES: usize = 8 * 1024;

fn flood(first: DeadLetter) -> impl Iterator<Item = DeadLetter> {
    std::iter::repeat_n(first, FLOOD_MAX).map(|mut letter| {
        letter.message.envelope.set_id(Uuid::now_v7());
        letter
    })
}

pub async fn unreadable_messages_cannot_evict_the_dead_letters_of_handlers<F: Fixture>(fixture: &F) {
    let only = node(fixture, "n1").await;
    let writer = DeadLetteringConsumer::at(&only, "n1", Subscription::Node).await;
    let first = only.dead_letter(writer.letter(arrived("first"), 0), soon()).await.expect("it is kept");
    let of_handler = writer.letter(arrived(&"x".repeat(FLOOD_BYTES)), 0);
    let unreadable = DeadLetter { handler: String::new(), attempts: 0, ..of_handler.clone() };
    for (n, letter) in flood(unreadable.clone()).enumerate() {
        if let Err(error) = only.dead_letter(letter, soon()).await {
            assert_eq!((error.kind(), n > 0), (TransportErrorKind::NoRoom, true), "{error}");
            break;
        }
    }
    let replayed = DeadLetter { replays: 1, ..unreadable };
    let mut numbers = vec![first];
    for letter in [of_handler, replayed] {
        numbers.push(only.dead_letter(letter, soon()).await.expect("there is room for it"));
    }
    for number in numbers {
        assert!(
            letters_of(&only).show(number, soon()).await.expect("it answers").is_some(),
            "{number} is gone"
        );
    }
}

pub async fn a_key_whose_dead_letter_is_evicted_is_released<F: Fixture>(fixture: &F) {
    let only = node(fixture, "n1").await;
    let writer = DeadLetteringConsumer::at(&only, "n1", Subscription::Node).await;
    let (parking, letters) = (only.parking().expect("it parks"), letters_of(&only));
    let place = ParkingKey { target: "node.n1".into(), key: "key".into(), handler: "handler".into() };
    let holding = DeadLetter { holds: true, ..writer.letter(arrived("holds"), 0) };
    let head = holding.message.envelope.id();
    let number = only.dead_letter(holding, soon()).await.expect("it is kept");
    parking.hold(&place, Some(head), soon()).await.expect("it is held");
    assert!(parking.park(&place, writer.letter(arrived("waits"), 0), soon()).await.expect("it is parked"));
    let is_evicted = async || letters.show(number, soon()).await.expect("it answers").is_none();
    for (n, letter) in flood(writer.letter(arrived(&"x".repeat(FLOOD_BYTES)), 0)).enumerate() {
        only.dead_letter(letter, soon()).await.expect("it is kept");
        if n % 100 == 0 && is_evicted().await {
            break;
        }
    }
    if !is_evicted().await {
        return;
    }
    writer.back.has_seen(1).await;
    let replay = writer.replays.lock().expect("no panic before")[0].clone();
    assert!(replay.skip && replay.holds, "{replay:?}");
    // The handler releases the key if it gets the dropped message itself. Otherwise the transport must have.
    let dropped = writer.back.seen()[0].envelope.id();
    eventually("the key is released", async || {
        parking.look(&place, soon()).await.expect("it answers").head.is_none_or(|head| head == dropped)
    })
    .await;
}
