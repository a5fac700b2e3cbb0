//! `on_dead = "park"`: later messages of a key wait until its dead letter is replayed or dropped.
use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use tracing::{info, warn};
use uuid::Uuid;

use super::{ArrivedMessage, ConsumerHandlers, HandlerWork, WorkDone};
use crate::{
    BoxFuture,
    backend::{
        dead_letter::{DeadLetter, Replay},
        parking::{PARKED_MAX, ParkingKey, ParkingState, ParkingStore},
        transport::TransportError,
    },
    message::payload::MessageBody,
    runtime::{dispatch::EndpointServer, shared::Unanswered},
};

/// The time for which it is remembered that a parked message was handled.
const KEEP: Duration = Duration::from_hours(30 * 24);

/// A handler and a key that it may hold, and where its messages are parked.
struct ParkedKey<'a> {
    consumer: &'a ConsumerHandlers,
    parking: &'a dyn ParkingStore,
    name: &'a str,
    place: ParkingKey,
    server: &'a EndpointServer,
}

/// The turn of a message among those that may be parked.
enum ParkingTurn {
    /// The message may be handled now. `head` is true if its own dead letter held the key.
    Now { head: bool },
    /// Another one holds the key.
    Behind(Uuid),
    /// The message is a dead letter already, and holds the key.
    DeadLettered,
}

/// Handles or parks a message whose key may be held. The caller has the key's turn, so nothing on this node overtakes it.
pub(super) async fn handle_or_park(consumer: &ConsumerHandlers, key: &str, work: &HandlerWork) -> WorkDone {
    let arrived = &work.arrived;
    let Some(parking) = consumer.node.transport.parking() else {
        return consumer.run(work).await; // a node with parking handlers fails at startup on such a transport
    };
    let key = ParkedKey::new(consumer, &*parking, key, &work.server);
    let dropped = arrived.is_dropped();
    let head = match key.turn(arrived.incoming.envelope.id(), arrived.replay.is_some()).await {
        None => return WorkDone::Stopping,
        Some(ParkingTurn::DeadLettered) => return WorkDone::DeadLettered,
        Some(ParkingTurn::Now { head }) => head,
        Some(ParkingTurn::Behind(_)) if dropped => return WorkDone::Handled,
        Some(ParkingTurn::Behind(head)) => return key.park(arrived, head).await,
    };
    let done = if dropped { WorkDone::Handled } else { key.run_held(work.body.clone(), arrived).await };
    match done {
        WorkDone::Handled if head => key.let_go().await,
        done => done,
    }
}

impl<'a> ParkedKey<'a> {
    fn new(
        consumer: &'a ConsumerHandlers,
        parking: &'a dyn ParkingStore,
        name: &'a str,
        server: &'a EndpointServer,
    ) -> Self {
        let (node, handler) = (&consumer.node.identity.node, &server.endpoint.info.title);
        let place = ParkingKey::new(&consumer.subscription, node, name, handler);
        Self { consumer, parking, name, place, server }
    }

    /// The same key, for another handler.
    fn of_handler<'b>(&'b self, server: &'b EndpointServer) -> ParkedKey<'b> {
        ParkedKey::new(self.consumer, self.parking, self.name, server)
    }

    /// Decides what to do with the message. If nothing holds the key but messages are still parked, it handles those first.
    /// Returns `None` if the message must be nacked.
    async fn turn(&self, id: Uuid, replayed: bool) -> Option<ParkingTurn> {
        loop {
            match self.look().await? {
                ParkingState { head: Some(_), holder, .. } if !self.has_handler(&holder) => {
                    self.release(holder).await?;
                }
                ParkingState { head: Some(head), .. } if head != id => {
                    return Some(ParkingTurn::Behind(head));
                }
                ParkingState { head: Some(_), holder, .. } if holder != self.place.handler => {
                    return Some(ParkingTurn::Now { head: false });
                }
                ParkingState { head: Some(_), .. } if replayed => {
                    return Some(ParkingTurn::Now { head: true });
                }
                ParkingState { head: Some(_), .. } => return Some(ParkingTurn::DeadLettered),
                ParkingState { first: None, .. } => return Some(ParkingTurn::Now { head: false }),
                ParkingState { first: Some((number, letter)), .. } => self.unpark(number, letter).await?,
            }
        }
    }

    /// Returns `true` if the subscription has the handler whose letter holds a key.
    fn has_handler(&self, holder: &str) -> bool {
        let place = |server: &EndpointServer| self.of_handler(server).place;
        holder == self.place.handler
            || self.consumer.handlers.values().flatten().any(|server| place(server).handler == holder)
    }

    /// Releases a key whose holder no longer exists, because nobody could replay or drop its dead letter.
    /// Returns `None` if the message must be nacked.
    async fn release(&self, holder: String) -> Option<()> {
        warn!(
            key = self.place.key,
            "releasing a key held by the dead letter of a handler that no longer exists"
        );
        let place = ParkingKey { handler: holder, ..self.place.clone() };
        self.call_broker("release a key", |by| self.parking.hold(&place, None, by)).await
    }

    /// Releases the key after its dead letter was handled or dropped. Unless another dead letter holds the key, the parked
    /// messages are then handled in order, until one of them is dead-lettered.
    async fn let_go(&self) -> WorkDone {
        let released = |by| self.parking.hold(&self.place, None, by);
        if self.call_broker("release a key", released).await.is_none() {
            return WorkDone::Stopping;
        }
        loop {
            match self.look().await {
                None => return WorkDone::Stopping,
                Some(ParkingState { head: None, first: Some((number, letter)), .. }) => {
                    if self.unpark(number, letter).await.is_none() {
                        return WorkDone::Stopping;
                    }
                }
                Some(_) => return WorkDone::Handled,
            }
        }
    }

    /// Handles the first parked message, and removes it. Returns `None` if the message must be nacked.
    async fn unpark(&self, number: u64, letter: DeadLetter) -> Option<()> {
        let handler = letter.handler;
        let servers = self.consumer.handlers.get(&*letter.message.name);
        let server = servers.and_then(|all| all.iter().find(|server| server.endpoint.info.title == handler));
        let replay = Replay { handler, number: letter.replays, keep: KEEP, holds: false, skip: false };
        let arrived = ArrivedMessage::new(letter.message, Some(replay));
        let done = match server {
            Some(server) => self.of_handler(server).run_parked(&arrived).await,
            None => self.consumer.dead_letters.store_unwanted(&arrived).await,
        };
        if matches!(done, WorkDone::Stopping) {
            return None;
        }
        self.call_broker("unpark a message", |by| self.parking.unpark(&self.place, number, by)).await
    }

    async fn run_parked(&self, arrived: &ArrivedMessage) -> WorkDone {
        match self.server.endpoint.read(&arrived.incoming.payload, &self.consumer.node.config.limits) {
            Ok(body) => self.run_held(body, arrived).await,
            Err(error) => self.dead_letter(arrived, error.to_string()).await,
        }
    }

    /// Runs the handler. If the message is dead-lettered, it holds the key, but only after the dead letter is stored.
    async fn run_held(&self, body: Arc<dyn MessageBody>, arrived: &ArrivedMessage) -> WorkDone {
        let held = ArrivedMessage { holds: true, ..arrived.clone() };
        let work = HandlerWork::new(self.server.clone(), body, held, false);
        let done = self.consumer.run(&work).await;
        if matches!(done, WorkDone::DeadLettered) {
            let id = arrived.incoming.envelope.id();
            info!(handler = self.server.endpoint.info.title, %id, "later messages of its key are parked behind it");
            let held = |by| self.parking.hold(&self.place, Some(id), by);
            if self.call_broker("hold a key", held).await.is_none() {
                return WorkDone::Stopping;
            }
        }
        done
    }

    async fn park(&self, arrived: &ArrivedMessage, head: Uuid) -> WorkDone {
        let handler = &self.server.endpoint.info.title;
        let letter =
            self.consumer.dead_letters.letter(arrived, handler, vec![format!("parked behind {head}")], 0);
        let park = |by| self.parking.park(&self.place, letter.clone(), by);
        let error = match self.consumer.node.until_answered("park a message", park).await {
            Ok(true) => return WorkDone::DeadLettered,
            Ok(false) => {
                format!("there is no room behind {head}: at most {PARKED_MAX} messages of a key are parked")
            }
            Err(Unanswered::Rejected(error)) => format!("failed to park the message behind {head}: {error}"),
            Err(Unanswered::Stopping) => return WorkDone::Stopping,
        };
        self.dead_letter(arrived, error).await
    }

    async fn dead_letter(&self, arrived: &ArrivedMessage, error: String) -> WorkDone {
        self.consumer.dead_letters.store_unhandled(arrived, &self.server.endpoint.info.title, error).await
    }

    /// Returns `None` if the message must be nacked.
    async fn look(&self) -> Option<ParkingState> {
        self.call_broker("look up parked messages", |by| self.parking.look(&self.place, by)).await
    }

    /// Returns `None` if the message must be nacked: the node is stopping, or the broker rejected the call.
    async fn call_broker<'b, T>(
        &self,
        what: &'static str,
        call: impl Fn(Instant) -> BoxFuture<'b, Result<T, TransportError>>,
    ) -> Option<T> {
        match self.consumer.node.until_answered(what, call).await {
            Ok(answer) => return Some(answer),
            Err(Unanswered::Rejected(error)) => {
                self.consumer.dead_letters.report_rejection(what, &error).await
            }
            Err(Unanswered::Stopping) => {}
        }
        None
    }
}
