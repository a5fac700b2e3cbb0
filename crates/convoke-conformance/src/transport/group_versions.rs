//! Groups across deployments: handlers for event types are added, replaced and rolled back.

use std::{collections::HashSet, sync::Arc, time::Duration};

use convoke_core::backend::{
    sync::Mutex,
    transport::{ConsumeSpec, Outgoing, PARTITION_UNKEYED, Settled, Transport},
};
use convoke_testing::{EVENTUALLY_WITHIN, eventually_within};

use super::{EVENT, Fixture, Listener, OTHER_EVENT, end, event, group, node, soon, text};

const THIRD_EVENT: &str = "conformance.redone.v1";
/// The partitions of the events' keys, and that of events without a key.
const PARTITIONS: [u8; 4] = [3, 22, 41, PARTITION_UNKEYED];
/// A version that no longer runs is noticed after some seconds.
const PATIENCE: Duration = EVENTUALLY_WITHIN.saturating_mul(3);

/// A group, with the partition and number of each event that one of its members has handled.
struct Group<'a, F> {
    fixture: &'a F,
    publisher: Arc<dyn Transport>,
    handled: Arc<Mutex<Vec<(u8, usize)>>>,
}

impl<'a, F: Fixture> Group<'a, F> {
    async fn new(fixture: &'a F) -> Self {
        Self { fixture, publisher: node(fixture, "publisher").await, handled: Arc::default() }
    }

    /// Starts a member with handlers for these names, and waits until it is up.
    async fn deploy(&self, id: &str, names: &'static [&'static str]) -> Arc<dyn Transport> {
        let handled = Arc::clone(&self.handled);
        let listener = Listener::settling(move |incoming| {
            let content = text(&incoming.payload);
            let (partition, number) = content.split_once(':').expect("a partition and a number");
            let is_known = names.contains(&&*incoming.name);
            let number = if is_known { number.parse().expect("a number") } else { usize::MAX };
            handled.lock().push((partition.parse().expect("a partition"), number));
            Box::pin(async { Settled::Done })
        });
        let member = node(self.fixture, id).await;
        let spec = ConsumeSpec { subscription: group("billing"), names: names.to_vec(), in_flight_max: 64 };
        member.consume(spec, listener).await.expect("the consumer is attached");
        super::is_up(&*member).await;
        member
    }

    /// Publishes one event to each partition.
    async fn publish(&self, name: &'static str, number: usize) {
        for partition in PARTITIONS {
            let event = Outgoing { name, partition, ..event(&format!("{partition}:{number}")) };
            self.publisher.publish(event, soon()).await.expect("it is stored");
        }
    }

    /// Waits until exactly these events were handled, and those with a key first in this order. An event that was settled
    /// behind an unsettled one may come again.
    async fn has_handled(&self, expected: impl IntoIterator<Item = usize>) {
        let expected: Vec<_> = expected.into_iter().collect();
        for partition in PARTITIONS {
            let numbers = || -> Vec<_> {
                let (handled, mut seen) = (self.handled.lock(), HashSet::new());
                handled
                    .iter()
                    .filter(|(of, number)| *of == partition && seen.insert(*number))
                    .map(|(_, number)| *number)
                    .collect()
            };
            eventually_within(PATIENCE, "the events are handled", || async {
                Some(numbers())
                    .filter(|numbers| numbers.len() < expected.len())
                    .map_or(Ok(()), |found| Err((partition, found)))
            })
            .await;
            let (mut found, mut expected) = (numbers(), expected.clone());
            if partition == PARTITION_UNKEYED {
                found.sort_unstable();
                expected.sort_unstable();
            }
            assert_eq!(found, expected, "partition {partition}");
        }
    }
}

pub async fn a_new_handler_of_a_group_gets_all_earlier_events_of_its_type_and_no_others<F: Fixture>(
    fixture: &F,
) {
    let group = Group::new(fixture).await;
    let old = group.deploy("n1", &[EVENT]).await;
    for (number, name) in [OTHER_EVENT, EVENT, OTHER_EVENT, EVENT].into_iter().enumerate() {
        group.publish(name, number).await;
    }
    group.has_handled([1, 3]).await;
    end(&*old).await;
    let _new = group.deploy("n1", &[EVENT, OTHER_EVENT]).await;
    group.publish(EVENT, 4).await;
    group.publish(OTHER_EVENT, 5).await;
    group.has_handled([1, 3, 0, 2, 4, 5]).await;
    assert_eq!(group.handled.lock().len(), 6 * PARTITIONS.len(), "an event of the old type came again");
}

pub async fn keys_stay_in_order_while_an_old_member_lacks_a_type<F: Fixture>(fixture: &F) {
    let group = Group::new(fixture).await;
    let _old = group.deploy("n1", &[EVENT]).await;
    let _new = group.deploy("n2", &[EVENT, OTHER_EVENT]).await;
    for number in 0..6 {
        group.publish([OTHER_EVENT, EVENT][number % 2], number).await;
    }
    group.has_handled(0..6).await;
}

pub async fn keys_stay_in_order_while_no_member_has_every_type<F: Fixture>(fixture: &F) {
    let group = Group::new(fixture).await;
    let _old = group.deploy("n1", &[EVENT, OTHER_EVENT]).await;
    let _new = group.deploy("n2", &[EVENT, THIRD_EVENT]).await;
    for number in 0..6 {
        group.publish([THIRD_EVENT, OTHER_EVENT, EVENT][number % 3], number).await;
    }
    group.has_handled(0..6).await;
}

pub async fn a_handler_that_returns_after_a_rollback_continues_where_it_stopped<F: Fixture>(fixture: &F) {
    let group = Group::new(fixture).await;
    let new = group.deploy("n1", &[EVENT, OTHER_EVENT]).await;
    group.publish(OTHER_EVENT, 0).await;
    group.has_handled([0]).await;
    end(&*new).await;
    let _old = group.deploy("n1", &[EVENT]).await;
    group.publish(OTHER_EVENT, 1).await;
    group.publish(EVENT, 2).await;
    group.has_handled([0, 2]).await;
    let _new = group.deploy("n2", &[EVENT, OTHER_EVENT]).await;
    group.publish(OTHER_EVENT, 3).await;
    group.has_handled([0, 2, 1, 3]).await;
}
