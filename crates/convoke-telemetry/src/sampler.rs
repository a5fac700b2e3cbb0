//! Which traces are sampled, as OpenTelemetry's variables say.
use convoke_core::backend::trace::sampling;
use opentelemetry::{
    Context, KeyValue,
    trace::{Link, SpanKind, TraceId, TraceState},
};
use opentelemetry_sdk::trace::{
    Sampler, SamplingDecision, SamplingResult, ShouldSample, TracerProviderBuilder,
};

use crate::variables::OtelVariables;

const SAMPLERS: [&str; 6] = [
    "always_on",
    "always_off",
    "traceidratio",
    "parentbased_always_on",
    "parentbased_always_off",
    "parentbased_traceidratio",
];

/// Sets the sampler. Where possible, Convoke samples new traces itself, which avoids creating spans only to discard them.
pub(crate) fn install(
    provider: TracerProviderBuilder,
    variables: &mut OtelVariables,
) -> TracerProviderBuilder {
    let Some(name) = variables.choice("OTEL_TRACES_SAMPLER", &SAMPLERS) else { return provider };
    let (parent_based, root) = name.strip_prefix("parentbased_").map_or((false, name), |root| (true, root));
    let share = match root {
        "always_on" => 1.0,
        "always_off" => 0.0,
        _ => ratio(variables),
    };
    let root = Sampler::TraceIdRatioBased(share);
    let others = if parent_based { Sampler::ParentBased(Box::new(root)) } else { root };
    // Plain `traceidratio` must derive the decision from the trace ID, so that all nodes agree.
    if parent_based || share == 0.0 {
        sampling::sample(share);
    }
    provider.with_sampler(Decided { others })
}

fn ratio(variables: &mut OtelVariables) -> f64 {
    let parse = |value: &str| value.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
    variables.parsed("OTEL_TRACES_SAMPLER_ARG", "a number from 0 to 1", parse).unwrap_or(1.0)
}

/// Samples the traces about which Convoke has decided so.
#[derive(Debug, Clone)]
struct Decided {
    others: Sampler,
}

impl ShouldSample for Decided {
    fn should_sample(
        &self,
        parent: Option<&Context>,
        trace: TraceId,
        name: &str,
        kind: &SpanKind,
        attributes: &[KeyValue],
        links: &[Link],
    ) -> SamplingResult {
        if parent.is_some_and(sampling::begins_sampled) {
            let decision = SamplingDecision::RecordAndSample;
            return SamplingResult { decision, attributes: Vec::new(), trace_state: TraceState::default() };
        }
        self.others.should_sample(parent, trace, name, kind, attributes, links)
    }
}
