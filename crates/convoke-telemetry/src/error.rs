use opentelemetry_sdk::error::OTelSdkError;
use tracing_subscriber::{filter::ParseError, util::TryInitError};

/// An error from starting logs, traces or metrics.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The log filter is malformed.
    #[error(
        "invalid log filter {filter:?} ({source}); use a filter such as `info` or `warn,convoke_cluster=debug`"
    )]
    LogFilter {
        /// The filter.
        filter: String,
        /// The parse error.
        source: ParseError,
    },
    /// The process already has a logger. Start telemetry only once, and install no other logger.
    #[error("this process already has a logger; start telemetry only once, and install no other logger")]
    LoggerTaken(#[source] TryInitError),
    /// An OpenTelemetry variable has a value that is invalid or not supported.
    #[error("cannot use {name}: {problem}")]
    #[non_exhaustive]
    Variable {
        /// The name of the variable.
        name: String,
        /// The problem and its fix.
        problem: String,
    },
    /// The exporter for traces and metrics could not be created.
    #[cfg(feature = "otlp")]
    #[error(
        "failed to set up the export of traces and metrics ({0}); check the `OTEL_EXPORTER_OTLP_*` variables"
    )]
    Exporter(#[from] opentelemetry_otlp::ExporterBuildError),
    /// The metrics cannot be collected.
    #[error("failed to set up metrics collection: {0}")]
    Metrics(#[from] OTelSdkError),
    /// The log filter has a word that is neither a level nor a module.
    #[error(
        "invalid log filter: unknown level {level:?}; use `error`, `warn`, `info`, `debug`, `trace` or `off`, and `module=level` for one module"
    )]
    LogLevel {
        /// The word.
        level: String,
    },
}
