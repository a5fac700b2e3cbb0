//! Message tracing through the OpenTelemetry API. Without an SDK, no spans are created and the caller's trace
//! context is passed on.
//!
//! The first node with tracing enabled decides whether a trace is sampled, and all other nodes follow. The
//! envelope carries the decision as `traceparent` and `tracestate` for a sampled trace, or as `unsampled` otherwise.
pub(crate) mod names;
pub mod sampling;
mod tracestate;

use std::{
    sync::LazyLock,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::future::Either;
use opentelemetry::{
    Context, ContextGuard, KeyValue,
    context::{FutureExt as _, WithContext},
    global::BoxedTracer,
    trace::{
        Span as _, SpanBuilder, SpanContext, SpanId, SpanKind, Status, TraceContextExt, TraceFlags, TraceId,
        TraceState, Tracer,
    },
};
use uuid::Uuid;

use crate::{
    backend::transport::Transport,
    base::{sharded::ShardedCopies, telemetry::traces_enabled},
    message::envelope::Envelope,
};

pub use tracestate::{limit_tracestate, parse_trace_context};

/// Made on first use: the SDK must be installed before.
static TRACER: LazyLock<BoxedTracer> = LazyLock::new(|| opentelemetry::global::tracer("convoke"));

/// The span of one step in handling a message. It ends when the last clone of its context is dropped.
#[derive(Clone)]
pub struct MessageSpan(pub(crate) Context);

impl std::fmt::Debug for MessageSpan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("MessageSpan").field(self.0.span().span_context()).finish()
    }
}

impl MessageSpan {
    /// Starts the span of an HTTP request, such as `POST /orders`. Returns `None` if tracing is disabled and
    /// the caller sent no trace context.
    ///
    /// The parent is this process's active span if there is one, and the caller's span otherwise.
    pub fn request(name: impl FnOnce() -> String, caller: Option<SpanContext>) -> Option<Self> {
        if caller.is_none() && !traces_enabled() {
            return None;
        }
        let current = Context::current();
        let parent = match caller {
            Some(caller) if !current.has_active_span() => current.with_remote_span_context(caller),
            _ => current,
        };
        if !traces_enabled() {
            return Some(Self(parent)); // carried on to those who trace
        }
        Some(Self::begin(|| SpanBuilder::from_name(name()).with_kind(SpanKind::Server), parent))
    }

    /// Begins the span of a call that goes through the transport.
    pub(crate) fn send(transport: &dyn Transport, message: &'static str) -> Option<Self> {
        traces_enabled().then(|| Self::of(transport, "send", message, SpanKind::Client, Context::current()))
    }

    /// Begins the span under which the broker stores a message, and has the message carry it on.
    pub(crate) fn publish(
        transport: &dyn Transport,
        message: &'static str,
        envelope: &mut Envelope,
    ) -> Option<Self> {
        if !traces_enabled() || envelope.unsampled {
            return None;
        }
        let parent = match envelope.sender_span() {
            Some(span) => Context::new().with_remote_span_context(span),
            None => Context::new(),
        };
        let span = Self::of(transport, "publish", message, SpanKind::Producer, parent);
        span.describe(|| vec![KeyValue::new(names::MESSAGE_ID, envelope.id().to_string())]);
        span.inject_into(envelope);
        Some(span)
    }

    fn of(
        transport: &dyn Transport,
        operation: &'static str,
        message: &'static str,
        kind: SpanKind,
        parent: Context,
    ) -> Self {
        let span = || SpanBuilder::from_name(format!("{operation} {message}")).with_kind(kind);
        let span = Self::begin(span, parent);
        span.describe(|| {
            vec![
                KeyValue::new(names::SYSTEM, transport.capability().name),
                KeyValue::new(names::OPERATION_TYPE, "send"),
                KeyValue::new(names::OPERATION, operation),
                KeyValue::new(names::MESSAGE, message),
            ]
        });
        span
    }

    /// A span under this parent. It is made only when its trace may be sampled.
    pub(crate) fn begin(span: impl FnOnce() -> SpanBuilder, mut parent: Context) -> Self {
        if parent.has_active_span() {
            if !parent.span().span_context().is_sampled() {
                return Self(parent);
            }
        } else {
            match sampling::decide() {
                Some(true) => parent = sampling::mark_sampled(&parent),
                Some(false) => {
                    return Self(parent.with_remote_span_context(unsampled(rand::random(), rand::random())));
                }
                None => {}
            }
        }
        let span = TRACER.build_with_context(span(), &parent);
        if span.is_recording() {
            Self(parent.with_span(span))
        } else {
            Self(parent.with_remote_span_context(span.span_context().clone())) // costs less
        }
    }

    /// Adds attributes. The closure is called only if the span is recorded.
    pub fn describe(&self, attributes: impl FnOnce() -> Vec<KeyValue>) {
        let span = self.0.span();
        if span.is_recording() {
            span.set_attributes(attributes());
        }
    }

    /// Writes this span into the envelope of a message, or marks its trace as unsampled.
    pub(crate) fn inject_into(&self, envelope: &mut Envelope) {
        envelope.inject(self.0.span().span_context());
    }

    /// Marks the span as failed. The closure is called only if the span is recorded.
    pub fn fail(&self, error: impl FnOnce() -> String) {
        let span = self.0.span();
        if span.is_recording() {
            let error = error();
            span.add_event(names::EXCEPTION, vec![KeyValue::new(names::EXCEPTION_MESSAGE, error.clone())]);
            span.set_attribute(KeyValue::new(names::ERROR_TYPE, "_OTHER")); // the conventions' value for "unclassified"
            span.set_status(Status::error(error));
        }
    }

    /// Runs a future in this span. Messages that it sends and spans that it creates become children of this
    /// span.
    pub fn around<F: Future>(&self, future: F) -> WithContext<F> {
        future.with_context(self.0.clone())
    }
}

/// Makes the trace of a message the active one, for as long as the guard lives.
pub(crate) fn enter(envelope: &Envelope) -> Option<ContextGuard> {
    let span = envelope.sender_span()?;
    Some(Context::new().with_remote_span_context(span).attach())
}

/// The span that is active now.
pub(crate) fn active() -> Option<SpanContext> {
    Context::map_current(|cx| cx.has_active_span().then(|| cx.span().span_context().clone()))
}

/// Runs a future under a span, when there is one.
pub(crate) fn within<F: Future>(span: Option<&MessageSpan>, future: F) -> Either<WithContext<F>, F> {
    match span {
        Some(span) => Either::Left(span.around(future)),
        None => Either::Right(future),
    }
}

impl Envelope {
    /// Returns the span that sent the message, if its trace is sampled.
    #[inline]
    pub(crate) fn sender_span(&self) -> Option<SpanContext> {
        parse_trace_context(self.traceparent.as_deref()?, self.tracestate.as_deref())
    }

    /// Writes a span into the envelope, or marks the trace as unsampled.
    pub(crate) fn inject(&mut self, span: &SpanContext) {
        if span.is_valid() {
            self.unsampled = !span.is_sampled();
            self.traceparent = span.is_sampled().then(|| traceparent(span));
            self.tracestate = if span.is_sampled() { tracestate(span) } else { None };
        }
    }

    /// Writes the span that is active now into the envelope, if there is one.
    pub(crate) fn inject_current(&mut self) {
        if let Some(span) = active() {
            self.inject(&span);
        }
    }
}

/// The time at which an id was made, which stands in its first six bytes.
pub(crate) fn made_at(id: Uuid) -> SystemTime {
    let [a, b, c, d, e, f, ..] = *id.as_bytes();
    UNIX_EPOCH + Duration::from_millis(u64::from_be_bytes([0, 0, a, b, c, d, e, f]))
}

/// The context of a trace that is not sampled: spans below it are not, either. Nearly each request
/// clones it, so threads have copies of their own.
pub(crate) fn unsampled_context() -> Context {
    static UNSAMPLED: LazyLock<ShardedCopies<Context>> = LazyLock::new(|| {
        ShardedCopies::from_fn(|_| Context::new().with_remote_span_context(unsampled(1, 1)))
    });
    UNSAMPLED.here().clone()
}

/// Stands for a span whose trace is not sampled.
fn unsampled(trace: u128, span: u64) -> SpanContext {
    SpanContext::new(trace.into(), span.into(), TraceFlags::default(), true, TraceState::default())
}

/// Writes a `traceparent`.
fn traceparent(span: &SpanContext) -> Box<str> {
    format!("00-{}-{}-{:02x}", span.trace_id(), span.span_id(), span.trace_flags().to_u8()).into()
}

/// Writes a `tracestate`.
fn tracestate(span: &SpanContext) -> Option<Box<str>> {
    limit_tracestate(&span.trace_state().header()).map(Box::from)
}

/// Parses a `traceparent` header. Returns `None` if it is malformed or its version is not 00.
pub fn parse_traceparent(text: &str) -> Option<SpanContext> {
    let mut parts = text.split('-');
    let (version, trace, span, flags) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    if version != "00" || trace.len() != 32 || span.len() != 16 || flags.len() != 2 || parts.next().is_some()
    {
        return None;
    }
    let flags = TraceFlags::new(u8::from_str_radix(flags, 16).ok()?);
    let trace = TraceId::from_hex(trace).ok()?;
    let span = SpanContext::new(trace, SpanId::from_hex(span).ok()?, flags, true, TraceState::default());
    span.is_valid().then_some(span)
}

#[doc(hidden)]
#[deprecated(note = "use `backend::trace::parse_traceparent`")]
pub fn parse(text: &str) -> Option<SpanContext> {
    parse_traceparent(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[tokio::test]
    async fn what_runs_within_a_span_sends_its_trace_on_or_that_there_is_none() {
        let sent = async || {
            tokio::task::yield_now().await;
            let mut envelope = Envelope::default();
            envelope.inject_current();
            (envelope.traceparent, envelope.unsampled)
        };
        for (text, expected) in [(PARENT, (Some(PARENT.into()), false)), (&unsampled_text(), (None, true))] {
            let span = parse_traceparent(text).expect("a traceparent");
            let span = MessageSpan(Context::new().with_remote_span_context(span));
            assert_eq!(within(Some(&span), sent()).await, expected);
        }
        assert_eq!(sent().await, (None, false));
    }

    #[test]
    fn what_is_no_context_is_dropped() {
        assert!(!parse_traceparent(&unsampled_text()).expect("a traceparent").is_sampled());
        let later = PARENT.replace("00-", "01-");
        for text in
            ["", "00-1-2-01", &later, &PARENT.replace("0af7651916cd43dd8448eb211c80319c", &"0".repeat(32))]
        {
            assert!(parse_traceparent(text).is_none(), "{text}");
        }
    }

    #[test]
    fn an_id_tells_when_it_was_made() {
        let age = made_at(Uuid::now_v7()).elapsed().expect("it was made before now");
        assert!(age < Duration::from_secs(1), "{age:?}");
    }

    fn unsampled_text() -> String {
        PARENT.replace("-01", "-00")
    }
}
