use std::{fmt, io, str::FromStr};

use opentelemetry::KeyValue;
use opentelemetry_prometheus::exporter;
use opentelemetry_sdk::{Resource, metrics::SdkMeterProvider};
use prometheus::Registry;

use crate::{Error, Export, Telemetry, logs, variables::OtelVariables};

/// The variable that says what is logged.
const LOG_FILTER: &str = "CONVOKE_LOG";

/// The configuration of a process's logs, traces and metrics.
#[derive(Debug, Clone)]
#[must_use = "nothing starts before `start`"]
pub struct Config {
    pub(crate) service: String,
    pub(crate) log_filter: String,
    pub(crate) log_format: LogFormat,
    pub(crate) log_to_stderr: bool,
    pub(crate) logs: bool,
}

/// The format of log lines. In flags and environment variables, write `text` or `json`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl Config {
    /// Creates the configuration for a service. `OTEL_SERVICE_NAME`, or `service.name` in
    /// `OTEL_RESOURCE_ATTRIBUTES`, overrides the name.
    ///
    /// `CONVOKE_LOG` sets the log filter, such as `warn,convoke_cluster=debug`. Default: `info`.
    pub fn new(service: impl Into<String>) -> Self {
        let log_filter = std::env::var_os(LOG_FILTER).unwrap_or_default().to_string_lossy().into_owned();
        Self {
            service: service.into(),
            log_filter,
            log_format: LogFormat::Text,
            log_to_stderr: false,
            logs: true,
        }
    }

    /// Sets the log filter, overriding `CONVOKE_LOG`. A blank filter means `info`.
    pub fn log_filter(mut self, filter: impl Into<String>) -> Self {
        self.log_filter = filter.into();
        self
    }

    /// Sets the log format. Default: [`LogFormat::Text`].
    pub fn log_format(mut self, format: LogFormat) -> Self {
        self.log_format = format;
        self
    }

    /// Writes logs to standard error instead of standard output.
    pub fn log_to_stderr(mut self) -> Self {
        self.log_to_stderr = true;
        self
    }

    /// Installs no logger, so that you can install your own.
    pub fn without_logs(mut self) -> Self {
        self.logs = false;
        self
    }

    /// Starts logs, traces and metrics.
    ///
    /// Call it once per process, before the first node starts. A node that starts earlier has no metrics.
    ///
    /// # Errors
    /// Returns an error if the log filter is malformed, if an OpenTelemetry variable has an unusable endpoint, header,
    /// certificate or attribute or asks for an export without the `otlp` feature, or if the process already has a logger.
    pub fn start(self) -> Result<Telemetry, Error> {
        let mut variables = OtelVariables::from_env();
        let resource = self.resource(&mut variables)?;
        let registry = Registry::new();
        let prometheus = exporter().with_registry(registry.clone()).scope_info_enabled(false);
        let meters = SdkMeterProvider::builder()
            .with_resource(resource.clone())
            .with_reader(prometheus.without_target_info().build()?);
        let (export, meters) = Export::new(&mut variables, &resource, meters)?;
        let meters = meters.build();
        // The last thing that can fail, so that a failure leaves nothing behind.
        if self.logs {
            logs::start(&self, &export)?;
        }
        variables.warn_of_ignored();
        export.install(variables);
        opentelemetry::global::set_meter_provider(meters.clone());
        convoke_core::backend::telemetry::enable_metrics();
        Ok(Telemetry { registry, meters, export })
    }

    /// Later attributes replace earlier ones.
    fn resource(&self, variables: &mut OtelVariables) -> Result<Resource, Error> {
        let mut resource = Resource::builder().with_service_name(self.service.clone());
        if let Some(attributes) = variables.get("OTEL_RESOURCE_ATTRIBUTES") {
            // The SDK reads them too, but does not percent-decode them.
            resource = resource.with_attributes(
                attributes.pairs()?.into_iter().map(|(key, value)| KeyValue::new(key, value)),
            );
        }
        if let Some(name) = variables.get("OTEL_SERVICE_NAME") {
            resource = resource.with_service_name(name.value);
        }
        Ok(resource.build())
    }

    /// Writes to where the log lines go.
    pub(crate) fn writer(&self) -> fn() -> Box<dyn io::Write> {
        if self.log_to_stderr { || Box::new(io::stderr()) } else { || Box::new(io::stdout()) }
    }

    /// Returns `true` if a person looks at the log lines as they come.
    pub(crate) fn logs_to_terminal(&self) -> bool {
        use io::IsTerminal as _;
        if self.log_to_stderr { io::stderr().is_terminal() } else { io::stdout().is_terminal() }
    }
}

impl fmt::Display for LogFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Text => "text",
            Self::Json => "json",
        })
    }
}

impl FromStr for LogFormat {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.trim().to_ascii_lowercase().as_str() {
            "text" | "plain" | "console" | "pretty" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err("use `text` or `json`"),
        }
    }
}
