use tracing_subscriber::{
    Layer, fmt::format::JsonFields, layer::SubscriberExt as _, util::SubscriberInitExt as _,
};

use crate::{Config, Error, Export, LogFormat, log_filter, log_lines::LogLines};

/// Starts the log lines of this process, and the spans that the application makes by `tracing`.
pub(crate) fn start(config: &Config, export: &Export) -> Result<(), Error> {
    let filter = log_filter::parse(&config.log_filter, &config.service)?;
    let lines = tracing_subscriber::fmt::layer().with_writer(config.writer()).fmt_fields(JsonFields::new());
    let lines = lines.with_ansi(config.log_format == LogFormat::Text && config.logs_to_terminal());
    let lines = lines.event_format(LogLines(config.log_format)).with_filter(filter);
    tracing_subscriber::registry()
        .with(lines)
        .with(export.span_layer())
        .try_init()
        .map_err(Error::LoggerTaken)
}
