//! The span of a handler's run.
use std::time::Duration;

use opentelemetry::{
    Context, KeyValue,
    trace::{Link, SpanBuilder, SpanKind, TraceContextExt as _},
};

use super::CarriedEnvelope;
use crate::{
    backend::trace::{MessageSpan, made_at, names, unsampled_context},
    base::telemetry::traces_enabled,
    message::{MessageKind, envelope::Envelope},
};

/// A message that is handled later than this after it was made begins a new trace, with a link to the old one.
const TRACE_LENGTH_MAX: Duration = Duration::from_secs(600);

impl super::Context {
    /// The span of a run of the handler. `None`: traces are off, and the message came without one.
    #[inline]
    pub(crate) fn begin_run(&self) -> Option<MessageSpan> {
        let may_be_traced = traces_enabled() || !matches!(self.carried, CarriedEnvelope::Nothing);
        if may_be_traced { self.run_span() } else { None }
    }

    fn run_span(&self) -> Option<MessageSpan> {
        let envelope = self.envelope();
        let caller = envelope.and_then(Envelope::sender_span);
        if envelope.is_some_and(|envelope| envelope.unsampled) && !self.is_replayed() {
            return Some(MessageSpan(unsampled_context()));
        }
        if !traces_enabled() {
            // What is sent on may come to a node that traces.
            return caller.map(|span| MessageSpan(Context::new().with_remote_span_context(span)));
        }
        if self.fills_read_model() {
            return Some(MessageSpan(unsampled_context()));
        }
        let (links, parent) = match caller {
            Some(span) if self.begins_new_trace() => (vec![Link::with_context(span)], Context::new()),
            // The conventions relate a consumer to its producer by a link, and allow it as the parent too.
            Some(span) if self.is_stored() => {
                (vec![Link::with_context(span.clone())], Context::new().with_remote_span_context(span))
            }
            Some(span) => (Vec::new(), Context::new().with_remote_span_context(span)),
            // The call stayed in this process: its caller's span is the active one.
            None => (Vec::new(), Context::current()),
        };
        let kind = if self.is_stored() { SpanKind::Consumer } else { SpanKind::Server };
        let span =
            || SpanBuilder::from_name(format!("handle {}", self.name())).with_kind(kind).with_links(links);
        let span = MessageSpan::begin(span, parent);
        span.describe(|| {
            let group = self.endpoint().info.options.group.map(|group| KeyValue::new(names::GROUP, group));
            let always = [
                KeyValue::new(names::SYSTEM, self.node_inner().transport.capability().name),
                KeyValue::new(names::OPERATION_TYPE, "process"),
                KeyValue::new(names::CLIENT_ID, self.node().to_owned()),
                KeyValue::new(names::OPERATION, "handle"),
                KeyValue::new(names::MESSAGE, self.name()),
                KeyValue::new(names::MESSAGE_ID, self.id().to_string()),
                KeyValue::new(names::CORRELATION_ID, self.correlation_id().to_string()),
                KeyValue::new(names::HANDLER, self.handler().to_owned()),
                KeyValue::new(names::NODE, self.node().to_owned()),
                KeyValue::new(names::ATTEMPT, i64::from(self.attempt()) + 1),
            ];
            let key = self.key.get().map(|key| KeyValue::new(names::KEY, key.to_string()));
            let tenant = self.tenant_if_any().map(|tenant| KeyValue::new(names::TENANT, tenant.to_owned()));
            always.into_iter().chain(group).chain(key).chain(tenant).collect()
        });
        Some(span)
    }

    /// Returns `true` if a view or a projection is being built from old events.
    pub(crate) fn fills_read_model(&self) -> bool {
        let (info, node) = (&self.endpoint().info, self.node_inner());
        self.kind() == MessageKind::Event
            && ((info.options.view && node.is_replaying())
                || info.read.projection.is_some_and(|name| node.projections.is_being_built(name)))
    }

    /// Returns `true` for a dead letter that is replayed, and for what was sent long ago.
    fn begins_new_trace(&self) -> bool {
        self.is_replayed() || made_at(self.id()).elapsed().is_ok_and(|age| age > TRACE_LENGTH_MAX)
    }
}
