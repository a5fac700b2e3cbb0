//! The one way to make a message that leaves, for mediators and for what handlers stage.
use std::sync::Arc;

use opentelemetry::trace::SpanContext;
use uuid::Uuid;

use crate::{
    backend::{
        trace,
        transport::{Outgoing, PARTITION_UNKEYED, partition_of},
    },
    base::telemetry::traces_enabled,
    message::{
        Invalid, Kind, Message, MessageKind,
        envelope::{Envelope, Headers},
        payload::Payload,
    },
};

/// The beginning of the names of headers that no sender may set, in lower case.
const OWN_HEADERS: &str = "convoke-";

/// The facts that a new message inherits from the message whose handler makes it.
#[derive(Debug, Clone)]
pub(crate) struct MessageCause {
    pub(crate) correlation: Uuid,
    pub(crate) causation: Uuid,
    /// The headers that the application carries on.
    pub(crate) headers: Headers,
}

impl Envelope {
    /// The envelope of a message for which [`caused_by`](Self::caused_by) made none.
    pub(crate) fn first() -> Self {
        let mut envelope = Self::default();
        envelope.inject_current(); // that a trace is not sampled is said to other nodes, too
        envelope
    }

    /// The envelope of a new message. `None` when it has no cause, no sampled trace and no headers.
    #[inline]
    pub(crate) fn caused_by(
        cause: Option<&MessageCause>,
        headers: &[(String, String)],
    ) -> Result<Option<Box<Self>>, Invalid> {
        let span = trace::active();
        // Where no span is made, the envelope alone knows that a trace is not sampled.
        let traced = span.as_ref().is_some_and(|span| span.is_sampled() || !traces_enabled());
        if cause.is_none() && !traced && headers.is_empty() {
            return Ok(None);
        }
        Self::inheriting(span, cause, headers).map(Some)
    }

    fn inheriting(
        span: Option<SpanContext>,
        cause: Option<&MessageCause>,
        headers: &[(String, String)],
    ) -> Result<Box<Self>, Invalid> {
        let mut envelope = Box::<Self>::default();
        if let Some(span) = span {
            envelope.inject(&span);
        }
        if let Some(MessageCause { correlation, causation, headers }) = cause {
            (envelope.correlation, envelope.causation) = (Some(*correlation), Some(*causation));
            envelope.headers.clone_from(headers);
        }
        headers.iter().try_for_each(|(name, value)| envelope.add_header(name, value))?;
        Ok(envelope)
    }

    /// Adds a sender's header. It replaces a carried one of the same name.
    pub(crate) fn add_header(&mut self, name: &str, value: &str) -> Result<(), Invalid> {
        let is_ours =
            name.get(..OWN_HEADERS.len()).is_some_and(|start| start.eq_ignore_ascii_case(OWN_HEADERS));
        let added = match is_ours {
            true => Err("names that begin with `convoke-` are reserved"),
            false => self.headers.insert(name, value),
        };
        added.map_err(|problem| Invalid::field(format!("header {name}"), problem))
    }

    /// Sets the idempotency key, if the sender chose one.
    pub(crate) fn set_key(&mut self, key: Option<String>) -> Result<(), Invalid> {
        let Some(key) = key else { return Ok(()) };
        Self::check_key(&key).map_err(|problem| Invalid::field("idempotency key", problem))?;
        self.idempotency_key = Some(key.into());
        Ok(())
    }
}

impl Outgoing {
    /// A message ready for the transport, when it keeps its own rules.
    pub(crate) fn of<M: Message>(message: M, envelope: Envelope) -> Result<Self, Invalid> {
        message.validate()?;
        Ok(Self {
            name: M::NAME,
            kind: M::Kind::KIND,
            partition: message.key().map_or(PARTITION_UNKEYED, |key| partition_of(&key)),
            payload: Payload::Message(Arc::new(message)),
            envelope,
        })
    }

    /// Derives the ID of an event from its idempotency key, type and tenant. Brokers and stores recognize a repeat by that ID,
    /// so the formula must never change.
    pub(crate) fn derive_event_id(&mut self, tenant_header: Option<&str>) {
        let (Some(key), MessageKind::Event) = (&self.envelope.idempotency_key, self.kind) else { return };
        let tenant = tenant_header.and_then(|name| self.envelope.headers.get(name)).unwrap_or_default();
        // Neither a name nor a key has a space.
        let hash = xxhash_rust::xxh3::xxh3_128([self.name, key, tenant].join(" ").as_bytes());
        self.envelope.set_id(uuid::Builder::from_custom_bytes(hash.to_be_bytes()).into_uuid());
    }
}
