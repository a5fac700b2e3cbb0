//! Sampling of new traces, decided before a span is created.
//!
//! The SDK creates a span before it decides to discard it. That costs more than all other tracing and metrics
//! for a call.
use std::sync::atomic::{AtomicU64, Ordering};

use opentelemetry::{Context, trace::TraceContextExt as _};

/// The share of new traces that are sampled, in parts of 2^32. More than that: the SDK is asked.
static SAMPLED: AtomicU64 = AtomicU64::new(u64::MAX);
const ALL: f64 = 4_294_967_296.0;

/// Marks the context of a new trace that is sampled.
struct Sampled;

/// Sets the fraction of new traces to sample, from 0 to 1. The SDK's sampler must then follow
/// [`begins_sampled`].
pub fn sample(share: f64) {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is from 0 to 2^32")]
    SAMPLED.store((share.clamp(0.0, 1.0) * ALL) as u64, Ordering::Relaxed);
}

/// Returns `true` if a span under this context starts a sampled trace.
pub fn begins_sampled(parent: &Context) -> bool {
    parent.get::<Sampled>().is_some() && !parent.has_active_span()
}

/// Says whether a new trace is sampled. `None`: the SDK decides.
pub(super) fn decide() -> Option<bool> {
    let sampled = SAMPLED.load(Ordering::Relaxed);
    (sampled != u64::MAX).then(|| u64::from(rand::random::<u32>()) < sampled)
}

/// Has the SDK sample a trace that begins under this context.
pub(super) fn mark_sampled(parent: &Context) -> Context {
    parent.with_value(Sampled)
}
