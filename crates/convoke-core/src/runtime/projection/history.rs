//! Turns events into rows of the history, and back.
use std::{
    collections::HashMap,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use tokio::time::Instant;

use crate::{
    backend::{
        format::NewerFormat,
        outbox::StagedRow,
        projection::{KeptEvent, LOCAL_EPOCH, ProjectionRecord, ProjectionStore},
        transport::{Incoming, Outgoing, PARTITION_UNKEYED, Position, TransportError, TransportErrorKind},
    },
    handler::catalog::MessageEntry,
    message::{
        Message, MessageKind,
        codec::{Codec, Limits},
        payload::Payload,
    },
    runtime::{
        staging::{StagedDue, StagedItem},
        tenant::tenant_key,
    },
};

type ReadKey = fn(&Payload, &Limits) -> Option<String>;

/// An event type that the app keeps.
#[derive(Clone, Copy)]
pub(crate) struct KeptType {
    pub(crate) name: &'static str,
    key: ReadKey,
}

impl KeptType {
    pub(crate) fn of<E: Message>() -> Self {
        let key: ReadKey = |payload, limits| match payload {
            Payload::Bytes { codec, bytes } => {
                Message::key(&codec.decode::<E>(bytes, limits).ok()?).map(|key| key.into_owned())
            }
            Payload::Message(body) => body.key(),
            Payload::Answer(_) => None,
        };
        Self { name: E::NAME, key }
    }
}

/// Writes the history of one service.
pub(crate) struct HistoryWriter {
    store: Arc<dyn ProjectionStore>,
    pub(crate) scope: String,
    /// The events that are kept or projected.
    types: HashMap<&'static str, Option<ReadKey>>,
    limits: Limits,
    tenant_header: Option<String>,
}

impl HistoryWriter {
    pub(crate) fn new(
        store: Arc<dyn ProjectionStore>,
        scope: String,
        projected: impl Iterator<Item = &'static str>,
        kept: Vec<KeptType>,
        (limits, tenant_header): (Limits, Option<String>),
    ) -> Self {
        let kept = kept.into_iter().map(|KeptType { name, key }| (name, Some(key)));
        Self {
            store,
            scope,
            types: projected.map(|name| (name, None)).chain(kept).collect(),
            limits,
            tenant_header,
        }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.types.keys().copied()
    }

    pub(crate) fn wants(&self, name: &str) -> bool {
        self.types.contains_key(name)
    }

    /// Finds a projection of the service, in any version, that follows a broker's stream.
    pub(super) async fn projection_on_a_stream(&self) -> Option<String> {
        let stored = self.store.list(&self.scope).await.ok()?;
        stored.into_iter().find(ProjectionRecord::follows_a_stream).map(|one| one.name)
    }

    /// Durably stores events of the in-process bus.
    pub(crate) async fn append(&self, events: &[Outgoing]) -> Result<(), TransportError> {
        let unnumbered = Position { epoch: LOCAL_EPOCH, sequence: 0 };
        let rows = events.iter().map(|event| self.row(event.clone(), unnumbered, SystemTime::now()));
        let rows: Vec<_> = rows
            .collect::<Result<_, _>>()
            .map_err(|problem| TransportError::new(TransportErrorKind::Refused, problem))?;
        self.store.append(&self.scope, &rows).await.map_err(|error| {
            TransportError::new(
                TransportErrorKind::Disconnected,
                format!("failed to write the history: {error}"),
            )
        })
    }

    /// Encodes an event from the stream.
    pub(super) fn row_of(
        &self,
        name: &'static str,
        event: &Incoming,
        at: Position,
    ) -> Result<KeptEvent, String> {
        let (payload, envelope) = (event.payload.clone(), event.envelope.clone());
        let message =
            Outgoing { name, kind: MessageKind::Event, partition: PARTITION_UNKEYED, payload, envelope };
        self.row(message, at, event.stored.unwrap_or(UNIX_EPOCH))
    }

    fn row(&self, message: Outgoing, position: Position, stored: SystemTime) -> Result<KeptEvent, String> {
        let name = message.name;
        let tenant = self.tenant_header.as_deref().and_then(|header| message.envelope.headers.get(header));
        let key = match self.types.get(name) {
            Some(key) => key.and_then(|key| key(&message.payload, &self.limits)),
            // Another process keeps this type.
            None => (inventory::iter::<MessageEntry>().filter(|entry| entry.name == name))
                .find_map(|entry| (entry.read_key)(&message.payload, &self.limits).ok()?),
        };
        // A database may reject a text with a NUL, and the key is only a convenience.
        let key = key.filter(|key| !key.contains('\0')).map(|key| tenant_key(tenant, key));
        let StagedRow { id, bytes } = StagedRow::of(&StagedItem { message, due: StagedDue::Published })?;
        Ok(KeptEvent { position, id, name: name.to_owned(), key, stored, bytes })
    }
}

/// Fails if a newer release wrote this row of the history.
pub(super) fn check_format(row: &KeptEvent) -> Result<(), NewerFormat> {
    StagedRow { id: row.id, bytes: row.bytes.clone() }.check_format("kept event")
}

/// Decodes a row of the history.
pub(crate) fn event_of(
    &KeptEvent { position, id, stored, ref bytes, .. }: &KeptEvent,
) -> Result<Incoming, String> {
    let Outgoing { name, mut payload, envelope, .. } =
        StagedRow { id, bytes: bytes.clone() }.staged()?.message;
    // Earlier releases kept JSON without a content type as MessagePack.
    if let Payload::Bytes { codec: codec @ Codec::MessagePack, bytes } = &mut payload {
        *codec = Codec::detect(bytes);
    }
    let (position, stored) = (Some(position), Some(stored));
    Ok(Incoming { name: name.into(), payload, envelope, received: Instant::now(), position, stored })
}
