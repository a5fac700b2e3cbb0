//! Export of traces and metrics to a collector.
mod https;

use std::{collections::HashMap, time::Duration};

use axum::http::{HeaderName, HeaderValue, Uri};
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{MetricExporter, Protocol, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::{
    Resource, error::OTelSdkResult, metrics::MeterProviderBuilder, trace::SdkTracerProvider,
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::{
    Layer,
    filter::{LevelFilter, filter_fn},
    registry::LookupSpan,
};

use crate::variables::{OtelVariables, Variable, option_names};
use crate::{Error, sampler};
use https::HttpsClient;

/// The specification's default for `OTEL_EXPORTER_OTLP_TIMEOUT`.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The exports that OpenTelemetry's variables ask for.
#[derive(Debug, Clone)]
pub(crate) struct Export {
    /// `None`: traces are sent nowhere.
    traces: Option<SdkTracerProvider>,
    has_metrics: bool,
}

impl Export {
    /// Creates the exporters, and adds the one for metrics to `meters`.
    pub(crate) fn new(
        variables: &mut OtelVariables,
        resource: &Resource,
        mut meters: MeterProviderBuilder,
    ) -> Result<(Self, MeterProviderBuilder), Error> {
        let metrics = metrics(variables)?;
        let export = Self { traces: traces(variables, resource)?, has_metrics: metrics.is_some() };
        if let Some(exporter) = metrics {
            meters = meters.with_periodic_exporter(exporter);
        }
        Ok((export, meters))
    }

    /// Returns the layer that exports the application's `tracing` spans.
    pub(crate) fn span_layer<S>(&self) -> Option<impl Layer<S> + use<S>>
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
    {
        let spans = tracing_opentelemetry::layer().with_tracer(self.traces.as_ref()?.tracer("tracing"));
        Some(spans.with_filter(filter_fn(is_of_application).with_max_level_hint(LevelFilter::INFO)))
    }

    /// Turns tracing on for the process. Call it once a logger exists.
    pub(crate) fn install(&self, variables: OtelVariables) {
        if self.traces.is_some() || self.has_metrics {
            warn_of_unused(variables);
        }
        if let Some(traces) = &self.traces {
            opentelemetry::global::set_tracer_provider(traces.clone());
            convoke_core::backend::telemetry::enable_traces();
        }
    }

    /// Flushes pending traces.
    pub(crate) fn shutdown(self) -> OTelSdkResult {
        self.traces.map_or(Ok(()), |traces| traces.shutdown())
    }
}

/// Leaves out Convoke's own spans, which it makes without `tracing`, and those of the libraries that send traces: to send them
/// would make more.
fn is_of_application(what: &Metadata<'_>) -> bool {
    const OURS: [&str; 6] = [
        "convoke_axum",
        "convoke_cluster",
        "convoke_core",
        "convoke_nats",
        "convoke_redis",
        "convoke_telemetry",
    ];
    const SENDERS: [&str; 5] = ["h2", "hyper", "hyper_util", "reqwest", "tower"];
    let name = what.target().split("::").next().unwrap_or_default();
    let other = OURS.contains(&name) || SENDERS.contains(&name) || name == "openraft";
    *what.level() <= Level::INFO && !other && !name.starts_with("opentelemetry")
}

/// Only a warning, because platforms set such variables for services in every language.
fn warn_of_unused(mut variables: OtelVariables) {
    variables.allow("OTEL_LOGS_EXPORTER", "none");
    variables.allow("OTEL_PROPAGATORS", "tracecontext");
    for variable in variables.unused() {
        tracing::warn!(variable, "ignoring an OpenTelemetry variable that is unsupported or does not apply");
    }
}

/// Returns `None` if traces are not exported.
fn traces(variables: &mut OtelVariables, resource: &Resource) -> Result<Option<SdkTracerProvider>, Error> {
    if variables.traces_export().is_none() || variables.ignores_grpc_address("TRACES") {
        return Ok(None);
    }
    variables.check_numbers(&[
        "OTEL_BSP_MAX_EXPORT_BATCH_SIZE",
        "OTEL_BSP_MAX_QUEUE_SIZE",
        "OTEL_BSP_SCHEDULE_DELAY",
        "OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT",
        "OTEL_SPAN_EVENT_COUNT_LIMIT",
        "OTEL_SPAN_LINK_COUNT_LIMIT",
    ]);
    let exporter = configured(SpanExporter::builder().with_http(), variables, "TRACES")?.build()?;
    let provider = sampler::install(SdkTracerProvider::builder(), variables);
    Ok(Some(provider.with_resource(resource.clone()).with_batch_exporter(exporter).build()))
}

/// Returns `None` if metrics are not exported by OTLP.
fn metrics(variables: &mut OtelVariables) -> Result<Option<MetricExporter>, Error> {
    if variables.metrics_export().is_none() || variables.ignores_grpc_address("METRICS") {
        return Ok(None);
    }
    variables.check_numbers(&["OTEL_METRIC_EXPORT_INTERVAL"]);
    variables
        .choice("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", &["cumulative", "delta", "lowmemory"]);
    Ok(Some(configured(MetricExporter::builder().with_http(), variables, "METRICS")?.build()?))
}

/// Checks a signal's `OTEL_EXPORTER_OTLP_` variables, and applies those that the exporter does not read correctly itself.
fn configured<B>(builder: B, variables: &mut OtelVariables, signal: &str) -> Result<B, Error>
where
    B: WithExportConfig + WithHttpConfig,
{
    let has_own_endpoint = variables.get(&format!("OTEL_EXPORTER_OTLP_{signal}_ENDPOINT")).is_some();
    for name in option_names(signal, "PROTOCOL") {
        let expected = "`http/protobuf` and the collector's HTTP port, usually 4318";
        variables.parsed(&name, expected, |value| value.eq_ignore_ascii_case("http/protobuf").then_some(()));
    }
    for name in option_names(signal, "COMPRESSION") {
        variables.choice(&name, &["gzip", "none"]);
    }
    // The specification reads 0 as no limit, but a collector that never responds would then stop all exports.
    let millis = |value: &str| value.parse::<u32>().ok().filter(|millis| *millis > 0);
    let [own, general] =
        option_names(signal, "TIMEOUT").map(|name| variables.parsed(&name, "milliseconds above 0", millis));
    let timeout = own.or(general).map_or(TIMEOUT, |millis| Duration::from_millis(millis.into()));
    let mut option = |name| variables.exporter_option(signal, name);
    option("INSECURE"); // The specification applies it only to gRPC.
    // Otherwise the exporter follows the variable if another crate has enabled that protocol's feature.
    let builder = builder.with_protocol(Protocol::HttpBinary);
    let headers = option("HEADERS").as_ref().map(headers).transpose()?;
    let builder = builder.with_timeout(timeout).with_headers(headers.unwrap_or_default());
    let Some(endpoint) = option("ENDPOINT") else { return Ok(builder) };
    let url =
        endpoint.value.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    let url = url.ok_or_else(|| endpoint.invalid("it is not a URL that starts with http:// or https://"))?;
    // The exporter would not trim the variable, and would append the signal's path to the query.
    let builder = builder.with_endpoint(if has_own_endpoint {
        endpoint.value.clone()
    } else {
        let (base, query) = endpoint.value.split_at(endpoint.value.find('?').unwrap_or(endpoint.value.len()));
        format!("{}/v1/{}{query}", base.trim_end_matches('/'), signal.to_ascii_lowercase())
    });
    if url.scheme_str() == Some("http") {
        return Ok(builder);
    }
    let tls =
        https::tls(&endpoint, option("CERTIFICATE"), option("CLIENT_CERTIFICATE"), option("CLIENT_KEY"))?;
    Ok(builder.with_http_client(HttpsClient::new(&endpoint, &url, tls, timeout)?))
}

/// Returns the headers with percent-encoded values, as the exporter expects them.
fn headers(variable: &Variable) -> Result<HashMap<String, String>, Error> {
    let header = |(name, value): (String, String)| {
        if HeaderName::try_from(&name).is_err() || HeaderValue::try_from(&value).is_err() {
            return Err(variable.invalid("a name or value has characters that HTTP headers do not allow"));
        }
        Ok((name, utf8_percent_encode(&value, NON_ALPHANUMERIC).to_string()))
    };
    variable.pairs()?.into_iter().map(header).collect()
}
