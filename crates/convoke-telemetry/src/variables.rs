//! OpenTelemetry's environment variables.
//!
//! The SDK falls back to a default when it cannot use a value, and reports that before a logger exists. So each variable is
//! checked here first.
use std::collections::{BTreeMap, BTreeSet};

use percent_encoding::percent_decode_str;

use crate::Error;

/// The `OTEL_` variables of this process, and which of them have been used.
#[derive(Debug)]
pub(crate) struct OtelVariables {
    values: BTreeMap<String, String>,
    used: BTreeSet<String>,
}

/// A variable that is set.
#[derive(Debug, Clone)]
pub(crate) struct Variable {
    name: String,
    pub(crate) value: String,
}

impl OtelVariables {
    /// An empty variable counts as unset, as the specification requires.
    pub(crate) fn from_env() -> Self {
        let all = std::env::vars_os().map(|(name, value)| {
            (name.to_string_lossy().into_owned(), value.to_string_lossy().trim().to_owned())
        });
        let values = all.filter(|(name, value)| name.starts_with("OTEL_") && !value.is_empty()).collect();
        Self { values, used: BTreeSet::new() }
    }

    /// Returns a variable and marks it as used.
    pub(crate) fn get(&mut self, name: &str) -> Option<Variable> {
        let value = self.values.get(name)?.clone();
        self.used.insert(name.to_owned());
        Some(Variable { name: name.to_owned(), value })
    }

    /// Returns `OTEL_EXPORTER_OTLP_<signal>_<option>`, or else `OTEL_EXPORTER_OTLP_<option>`.
    pub(crate) fn exporter_option(&mut self, signal: &str, option: &str) -> Option<Variable> {
        let general = self.get(&format!("OTEL_EXPORTER_OTLP_{option}"));
        self.get(&format!("OTEL_EXPORTER_OTLP_{signal}_{option}")).or(general)
    }

    /// Returns the variable that asks for the export of traces by OTLP, if one does.
    pub(crate) fn traces_export(&mut self) -> Result<Option<Variable>, Error> {
        self.export("TRACES", &["otlp", "none"])
    }

    /// Returns the variable that asks for the export of metrics by OTLP, if one does.
    pub(crate) fn metrics_export(&mut self) -> Result<Option<Variable>, Error> {
        self.export("METRICS", &["otlp", "prometheus", "none"])
    }

    /// A signal is exported if `otlp` is among its exporters. Without that variable, an endpoint enables the export.
    fn export(&mut self, signal: &str, supported: &[&str]) -> Result<Option<Variable>, Error> {
        if let Some(disabled) = self.get("OTEL_SDK_DISABLED") {
            disabled.one_of(&["true", "false"])?;
            if disabled.value.eq_ignore_ascii_case("true") {
                return Ok(None);
            }
        }
        let Some(exporters) = self.get(&format!("OTEL_{signal}_EXPORTER")) else {
            return Ok(self.exporter_option(signal, "ENDPOINT"));
        };
        let names: Vec<_> = exporters.value.split(',').map(|name| name.trim().to_ascii_lowercase()).collect();
        if names.iter().any(|name| !supported.contains(&&**name)) {
            return Err(exporters.unsupported(supported));
        }
        Ok(names.iter().any(|name| name == "otlp").then_some(exporters))
    }

    /// Checks that each of these variables is a number, if it is set. The SDK reads them itself.
    #[cfg(feature = "otlp")]
    pub(crate) fn check_numbers(&mut self, names: &[&str]) -> Result<(), Error> {
        names.iter().filter_map(|name| self.get(name)).try_for_each(|variable| variable.number().map(drop))
    }

    /// Marks a variable as used if it asks for what Convoke does anyway.
    #[cfg(feature = "otlp")]
    pub(crate) fn allow(&mut self, name: &str, value: &str) {
        if self.values.get(name).is_some_and(|set| set.eq_ignore_ascii_case(value)) {
            self.used.insert(name.to_owned());
        }
    }

    /// Returns the names of the variables that have no effect.
    #[cfg(feature = "otlp")]
    pub(crate) fn unused(&self) -> impl Iterator<Item = &str> {
        self.values.keys().filter(|name| !self.used.contains(*name)).map(String::as_str)
    }
}

impl Variable {
    /// Creates an error that names this variable. `problem` must not contain a value that may be secret.
    pub(crate) fn invalid(&self, problem: impl Into<String>) -> Error {
        Error::Variable { name: self.name.clone(), problem: problem.into() }
    }

    /// Checks that the value is one of these, in any case.
    pub(crate) fn one_of(&self, supported: &[&str]) -> Result<(), Error> {
        if supported.iter().any(|word| self.value.eq_ignore_ascii_case(word)) {
            return Ok(());
        }
        Err(self.unsupported(supported))
    }

    pub(crate) fn unsupported(&self, supported: &[&str]) -> Error {
        self.invalid(format!("`{}` is not supported; use `{}`", self.value, supported.join("` or `")))
    }

    #[cfg(feature = "otlp")]
    pub(crate) fn number(&self) -> Result<u32, Error> {
        self.value.parse().map_err(|_| self.invalid(format!("`{}` is not a whole number", self.value)))
    }

    /// Parses `key=value,key=value` with percent-encoded values.
    pub(crate) fn pairs(&self) -> Result<Vec<(String, String)>, Error> {
        let pair = |entry: &str| {
            let (key, value) = entry.split_once('=').filter(|(key, _)| !key.trim().is_empty())?;
            Some((key.trim().to_owned(), percent_decode_str(value.trim()).decode_utf8().ok()?.into_owned()))
        };
        let pairs = self.value.split(',').filter(|entry| !entry.trim().is_empty()).map(pair);
        let malformed =
            || self.invalid("it is malformed; write `key=value,key=value`, with the values percent-encoded");
        pairs.collect::<Option<_>>().ok_or_else(malformed)
    }
}
