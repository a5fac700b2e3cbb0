//! OpenTelemetry's environment variables.
//!
//! The SDK falls back to a default when it cannot use a value, and reports that before a logger exists. So each variable is
//! checked here first. As the specification requires, an unsupported choice or number is ignored with a warning.
use std::collections::{BTreeMap, BTreeSet};

use percent_encoding::percent_decode_str;

use crate::Error;

/// The `OTEL_` variables of this process, and which of them have been used.
#[derive(Debug)]
pub(crate) struct OtelVariables {
    values: BTreeMap<String, String>,
    used: BTreeSet<String>,
    /// What is wrong with each variable whose value is ignored.
    ignored: BTreeMap<String, String>,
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
        Self { values, used: BTreeSet::new(), ignored: BTreeMap::new() }
    }

    /// Returns a variable and marks it as used.
    pub(crate) fn get(&mut self, name: &str) -> Option<Variable> {
        let value = self.values.get(name)?.clone();
        self.used.insert(name.to_owned());
        Some(Variable { name: name.to_owned(), value })
    }

    /// Returns a variable's parsed value. If `parse` fails, the variable counts as unset and a warning recommends `expected`.
    pub(crate) fn parsed<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let value = self.get(name)?.value;
        let parsed = parse(&value);
        if parsed.is_none() {
            self.ignore(name, &value, expected);
        }
        parsed
    }

    /// Returns the one of these words that the variable has, in any case.
    pub(crate) fn choice(&mut self, name: &str, words: &[&'static str]) -> Option<&'static str> {
        self.parsed(name, &one_of(words), |value| {
            words.iter().copied().find(|word| value.eq_ignore_ascii_case(word))
        })
    }

    fn ignore(&mut self, name: &str, value: &str, expected: &str) {
        self.ignored.insert(name.to_owned(), format!("`{value}` is not supported; use {expected}"));
    }

    /// Logs the values that were ignored. Call it once a logger exists.
    pub(crate) fn warn_of_ignored(&self) {
        for (variable, problem) in &self.ignored {
            tracing::warn!(variable, problem, "ignoring the value of an OpenTelemetry variable");
        }
    }

    /// Returns an exporter's option for this signal, or else for all signals.
    pub(crate) fn exporter_option(&mut self, signal: &str, option: &str) -> Option<Variable> {
        let [own, general] = option_names(signal, option).map(|name| self.get(&name));
        own.or(general)
    }

    /// Returns the variable that asks for the export of traces by OTLP, if one does.
    pub(crate) fn traces_export(&mut self) -> Option<Variable> {
        self.export("TRACES", &["otlp", "none"])
    }

    /// Returns the variable that asks for the export of metrics by OTLP, if one does.
    pub(crate) fn metrics_export(&mut self) -> Option<Variable> {
        self.export("METRICS", &["otlp", "prometheus", "none"])
    }

    /// A signal is exported if `otlp` is among its exporters. Without a supported exporter, an endpoint enables the export.
    fn export(&mut self, signal: &str, supported: &[&str]) -> Option<Variable> {
        if self.choice("OTEL_SDK_DISABLED", &["true", "false"]) == Some("true") {
            return None;
        }
        if let Some(exporters) = self.get(&format!("OTEL_{signal}_EXPORTER")) {
            let names = exporters.value.to_ascii_lowercase();
            let (known, unknown): (Vec<_>, Vec<_>) =
                names.split(',').map(str::trim).partition(|name| supported.contains(name));
            if !unknown.is_empty() {
                self.ignore(&exporters.name, &unknown.join(","), &one_of(supported));
            }
            if !known.is_empty() {
                return known.contains(&"otlp").then_some(exporters);
            }
        }
        self.exporter_option(signal, "ENDPOINT")
    }

    /// Returns `true`, and notes a warning, if a signal is meant for a gRPC address of the form `host:port`.
    #[cfg(feature = "otlp")]
    pub(crate) fn ignores_grpc_address(&mut self, signal: &str) -> bool {
        let [protocol, endpoint] = ["PROTOCOL", "ENDPOINT"].map(|name| self.exporter_option(signal, name));
        let Some((protocol, endpoint)) = protocol.zip(endpoint) else { return false };
        let is_grpc = protocol.value.eq_ignore_ascii_case("grpc") && !endpoint.value.contains("://");
        if is_grpc {
            let expected = "`http/protobuf` and the collector's HTTP URL, or the export stays off";
            self.ignore(&protocol.name, &protocol.value, expected);
        }
        is_grpc
    }

    /// Checks that each of these variables is a number, if it is set. The SDK reads them itself.
    #[cfg(feature = "otlp")]
    pub(crate) fn check_numbers(&mut self, names: &[&str]) {
        for name in names {
            self.parsed(name, "a whole number", |value| value.parse::<usize>().ok());
        }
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

/// The names of an exporter's option, for one signal and for all signals.
pub(crate) fn option_names(signal: &str, option: &str) -> [String; 2] {
    [format!("OTEL_EXPORTER_OTLP_{signal}_{option}"), format!("OTEL_EXPORTER_OTLP_{option}")]
}

fn one_of(words: &[&str]) -> String {
    format!("`{}`", words.join("` or `"))
}
