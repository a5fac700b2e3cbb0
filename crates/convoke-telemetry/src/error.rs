use opentelemetry_otlp::ExporterBuildError;
use opentelemetry_sdk::error::OTelSdkError;
use tracing_subscriber::{filter::ParseError, util::TryInitError};

/// An error from starting logs, traces or metrics.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The log filter is malformed.
    #[error("{filter:?} is no log filter ({source}): write it like `info` or `warn,convoke_cluster=debug`")]
    LogFilter {
        /// The filter.
        filter: String,
        /// The parse error.
        source: ParseError,
    },
    /// The process already has a logger. Start telemetry only once, and install no other logger.
    #[error("this process has a logger already: start telemetry once, and no other logger")]
    LoggerTaken(#[source] TryInitError),
    /// The exporter for traces and metrics could not be created.
    #[error("traces and metrics cannot be sent ({0}): look at the variables `OTEL_EXPORTER_OTLP_*`")]
    Exporter(#[from] ExporterBuildError),
    /// The metrics cannot be collected.
    #[error("the metrics of this process cannot be collected: {0}")]
    Metrics(#[from] OTelSdkError),
}
