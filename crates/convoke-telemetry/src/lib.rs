//! Sets up logs, traces and metrics for a Convoke service with one call.
//!
//! Enable the `telemetry` feature of `convoke` and use this crate as `convoke::telemetry`. `convoke::run`
//! calls it for you.
//!
//! ```
//! # #[tokio::main]
//! # async fn main() -> Result<(), convoke_telemetry::Error> {
//! use axum::Router;
//!
//! // Call this first: a node that starts earlier has no metrics.
//! let telemetry = convoke_telemetry::start("orders")?;
//! let router: Router = Router::new().merge(telemetry.metrics_route()); // GET /metrics
//! // .. the service runs ..
//! telemetry.stop().await; // flushes pending data
//! # Ok(())
//! # }
//! ```
//!
//! [`Config`] controls the logs. Traces and metrics are exported by OTLP over HTTP or HTTPS if
//! `OTEL_EXPORTER_OTLP_ENDPOINT` is set. Prometheus metrics are always available at `/metrics`.
//!
//! Other `OTEL_` variables, such as `OTEL_SERVICE_NAME` and `OTEL_TRACES_SAMPLER`, have their standard meaning. An
//! unsupported variable or value, such as the protocol `grpc`, is ignored with a warning.
//!
//! The exporter is the default feature `otlp`. Without it, a variable that asks for an export is an error.
mod config;
mod error;
mod log_filter;
mod log_lines;
mod logs;
#[cfg(feature = "otlp")]
mod otlp;
#[cfg(feature = "otlp")]
mod sampler;
mod variables;
#[cfg(not(feature = "otlp"))]
mod without_otlp;

use axum::{
    Router,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::get,
};
use opentelemetry_sdk::metrics::SdkMeterProvider;
use prometheus::{Registry, TextEncoder};

pub use config::{Config, LogFormat};
pub use error::Error;
#[cfg(feature = "otlp")]
use otlp::Export;
#[cfg(not(feature = "otlp"))]
use without_otlp::Export;

/// Starts logs, traces and metrics, configured by environment variables. See [`Config`].
///
/// # Errors
/// Returns an error if a variable is invalid or telemetry has already been started.
#[doc(alias = "opentelemetry", alias = "tracing", alias = "logging")]
pub fn start(service: impl Into<String>) -> Result<Telemetry, Error> {
    Config::new(service).start()
}

/// A handle to this process's logs, traces and metrics. Cloning it is cheap.
#[derive(Debug, Clone)]
pub struct Telemetry {
    registry: Registry,
    meters: SdkMeterProvider,
    export: Export,
}

impl Telemetry {
    /// Serves Prometheus metrics at `GET /metrics`.
    #[doc(alias = "prometheus")]
    pub fn metrics_route<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        let registry = self.registry.clone();
        Router::new().route("/metrics", get(async move || metrics(&registry)))
    }

    /// Flushes pending traces and metrics, which takes at most five seconds. Call it after the last node has
    /// stopped.
    pub async fn stop(self) {
        let Self { meters, export, .. } = self;
        // Each blocks its thread until the collector has answered.
        let traces = tokio::task::spawn_blocking(move || export.shutdown());
        let meters = tokio::task::spawn_blocking(move || meters.shutdown());
        for stopped in [traces, meters] {
            if let Ok(Err(error)) = stopped.await {
                tracing::warn!(%error, "failed to flush the last traces or metrics");
            }
        }
    }
}

fn metrics(registry: &Registry) -> Response {
    match TextEncoder::new().encode_to_string(&registry.gather()) {
        Ok(text) => ([(CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => {
            tracing::error!(%error, "failed to encode metrics");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}
