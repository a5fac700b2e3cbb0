use tracing::Span;
use uuid::Uuid;

use crate::{backend::trace, message::envelope::Envelope};

/// The message that log lines outside its handler's run are about. The run itself has the span `handle`.
pub(crate) struct AboutMessage<'a> {
    pub(crate) node: &'a str,
    pub(crate) name: &'a str,
    /// Empty when no handler had it.
    pub(crate) handler: &'a str,
    pub(crate) id: Uuid,
    pub(crate) envelope: Option<&'a Envelope>,
}

impl AboutMessage<'_> {
    /// Writes a line that says which message it is about, on which node and in which trace.
    pub(crate) fn log(&self, line: impl FnOnce()) {
        let Self { node, name, handler, id, envelope } = *self;
        let _trace = envelope.and_then(trace::enter);
        // Of the level `error`, so that a filter by level keeps it with every line.
        let span: Span = tracing::error_span!("message", node, message = name, handler, %id);
        span.in_scope(line);
    }
}
