//! Stands in for the export to a collector if the feature `otlp` is off.
use opentelemetry_sdk::{Resource, error::OTelSdkResult, metrics::MeterProviderBuilder};
use tracing_subscriber::layer::Identity;

use crate::{Error, variables::OtelVariables};

/// Exports nothing, and exists only if no variable asks for an export.
#[derive(Debug, Clone)]
pub(crate) struct Export;

impl Export {
    pub(crate) fn new(
        variables: &mut OtelVariables,
        _: &Resource,
        meters: MeterProviderBuilder,
    ) -> Result<(Self, MeterProviderBuilder), Error> {
        match variables.metrics_export().or(variables.traces_export()) {
            Some(variable) => Err(variable.invalid(
                "this program was built without the OTLP exporter; enable the Cargo feature `otlp`, or set OTEL_SDK_DISABLED=true",
            )),
            None => Ok((Self, meters)),
        }
    }

    pub(crate) fn span_layer(&self) -> Option<Identity> {
        None
    }

    pub(crate) fn install(&self, _: OtelVariables) {}

    pub(crate) fn shutdown(self) -> OTelSdkResult {
        Ok(())
    }
}
