//! Events of a running system, as they are published.
use std::fmt;

use convoke_core::codec::ShownPayload;
use convoke_nats::{EventSubscription, PublishedEvent};
use jiff::Timestamp;
use serde::Serialize;

use crate::{
    CommandFailure,
    cli::TailFlags,
    settings::{self, Settings},
};

/// A subscription to events.
#[derive(Debug)]
pub struct EventTail {
    events: EventSubscription,
}

/// An event, prepared for text or JSON output.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct ShownEvent {
    /// The time at which the event was seen, which is when it was published.
    pub seen_at: Timestamp,
    /// The wire name of the event.
    pub name: String,
    /// The event's ID, or `None` if its publisher set none.
    pub id: Option<String>,
    /// The node that published the event, or `None` if another client did.
    pub source: Option<String>,
    /// The payload.
    #[serde(flatten)]
    pub payload: Option<ShownPayload>,
}

impl EventTail {
    /// Connects, and subscribes to new events.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable or a name is not a valid wire name.
    pub async fn open(settings: &Settings, flags: &TailFlags) -> Result<Self, CommandFailure> {
        let client = settings::connect(settings).await?.client_of(&settings.namespace)?;
        Ok(Self { events: client.subscribe(&flags.names).await? })
    }

    /// Waits for the next event.
    ///
    /// # Errors
    /// Returns an error if the server denies the subscription or the connection is lost.
    pub async fn next(&mut self) -> Result<ShownEvent, CommandFailure> {
        Ok(ShownEvent::of(self.events.next().await?))
    }
}

impl ShownEvent {
    fn of(event: PublishedEvent) -> Self {
        let envelope = event.envelope.as_ref();
        Self {
            seen_at: Timestamp::now(),
            id: envelope.map(|envelope| envelope.id().to_string()),
            source: envelope.and_then(|envelope| envelope.source.as_deref()).map(str::to_owned),
            payload: ShownPayload::of(&event.payload),
            name: event.name,
        }
    }
}

impl fmt::Display for ShownEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, id, source, payload, .. } = self;
        let (id, source) = (id.as_deref().unwrap_or("-"), source.as_deref().unwrap_or("-"));
        write!(f, "{}  {name}  {id}  {source}", self.seen_at.strftime("%Y-%m-%dT%H:%M:%SZ"))?;
        payload.as_ref().map_or(Ok(()), |payload| write!(f, "  {payload}"))
    }
}
