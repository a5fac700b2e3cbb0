use tracing::Span;
use uuid::Uuid;

use crate::{
    backend::{trace, transport::Incoming},
    message::{caller::Caller, envelope::Envelope, payload::MessageBody},
    runtime::node::NodeInner,
};

/// The longest part of a key that logs and traces show.
const KEY_CHARS_MAX: usize = 256;

/// The fields of every log line about a message.
pub(crate) struct AboutMessage<'a> {
    pub(crate) node: &'a NodeInner,
    pub(crate) name: &'a str,
    /// Empty when no handler had it.
    pub(crate) handler: &'a str,
    pub(crate) id: Uuid,
    pub(crate) key: Option<&'a str>,
    pub(crate) envelope: Option<&'a Envelope>,
}

/// The span has the level `error`, so that a filter by level keeps it with every line.
macro_rules! span_with_fields {
    ($name:literal, $about:ident) => {
        tracing::error_span!(
            $name,
            node = &*$about.node.identity.node,
            message = $about.name,
            handler = $about.handler,
            id = %$about.id,
            key = $about.key,
            tenant = $about.envelope.and_then(|envelope| $about.node.tenant_of(envelope)),
            caller = $about.envelope.and_then(|envelope| envelope.caller().ok()?).as_ref().map(Caller::id),
            correlation_id = %$about.envelope.and_then(|envelope| envelope.correlation).unwrap_or($about.id),
            // A retried command keeps the ID of its first attempt, and its sender knows only the retry's.
            request_id = $about.envelope.map(Envelope::id).filter(|sent| *sent != $about.id).map(tracing::field::display),
        )
    };
}

impl AboutMessage<'_> {
    /// Writes a line that says which message it is about, on which node and in which trace.
    pub(crate) fn log(&self, line: impl FnOnce()) {
        let _trace = self.envelope.and_then(trace::enter);
        span_with_fields!("message", self).in_scope(line);
    }

    /// The span of the lines that a handler writes.
    pub(crate) fn handler_span(&self) -> Span {
        span_with_fields!("handle", self)
    }
}

impl NodeInner {
    /// Writes a line about a message outside its handler's run. It decodes the message to find its key.
    pub(crate) fn log_about(&self, incoming: &Incoming, handler: &str, line: impl FnOnce()) {
        let Incoming { name, envelope, payload, .. } = incoming;
        let endpoint = self.activity.handlers.iter().find(|endpoint| endpoint.info.name == &**name);
        let body = endpoint.and_then(|endpoint| endpoint.read(payload, &self.config.limits).ok());
        let key = body.and_then(|body| shown_key(&*body, incoming.stored.map(|_| envelope)));
        let (id, key, envelope) = (envelope.id(), key.as_deref(), Some(envelope));
        AboutMessage { node: self, name, handler, id, key, envelope }.log(line);
    }
}

/// Returns the key of a message, or else the key under which it was stored, such as a workflow's.
pub(crate) fn shown_key(body: &dyn MessageBody, stored: Option<&Envelope>) -> Option<Box<str>> {
    let key = body.key().or_else(|| Some(stored?.idempotency_key.as_deref()?.to_owned()))?;
    Some(key.chars().take(KEY_CHARS_MAX).collect())
}
