use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use tokio::sync::Semaphore;

use super::error::{ServeError, ServeErrorKind};

/// No deadline may be longer: a clock reading plus this still fits.
const DURATION_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The timeouts and limits of an HTTP server. The defaults suit a service with no proxy in front of it.
///
/// In a configuration file, write durations as `"300ms"`, `"5s"`, `"2m"` or `"1h"`.
///
/// ```
/// use std::time::Duration;
/// let config = convoke_axum::ServeConfig::default()
///     .header_timeout(Duration::from_secs(2))
///     .connections_max(256);
/// assert_eq!(config.connections_max, 256);
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ServeConfig {
    /// The time limit for a request's headers, and for a TLS handshake. Default: 5 s.
    #[serde(with = "convoke_core::backend::duration")]
    pub header_timeout: Duration,
    /// The time limit for a request's whole body, starting when the handler first reads it. Default: 10 s.
    #[serde(with = "convoke_core::backend::duration")]
    pub body_timeout: Duration,
    /// The time limit for a handler to start its response. After that, the client gets a 504 response.
    /// Default: 30 s.
    #[serde(with = "convoke_core::backend::duration")]
    pub request_timeout: Duration,
    /// How long a client may stop reading a response before the connection is closed. Default: 30 s.
    #[serde(with = "convoke_core::backend::duration")]
    pub write_timeout: Duration,
    /// How long an idle connection waits for its next request. Default: 60 s.
    #[serde(with = "convoke_core::backend::duration")]
    pub keep_alive_idle: Duration,
    /// How long the server keeps serving after a shutdown starts, so that load balancers can notice that it
    /// is not ready. Each response closes its connection during this time. Set it longer than your load
    /// balancer takes to notice, or to zero if you have none. Default: 0 s.
    #[serde(with = "convoke_core::backend::duration")]
    pub drain_delay: Duration,
    /// How long a shutdown waits for in-flight requests. Default: 10 s.
    #[serde(with = "convoke_core::backend::duration")]
    pub drain_timeout: Duration,
    /// The maximum number of open connections. At the limit, a new connection replaces the one that has
    /// waited longest for its client. A connection whose handler is running, and is not waiting for the
    /// request body, is never closed. If none can be closed, a few extra connections are accepted for
    /// `/livez` and `/readyz` only. Default: 1024.
    pub connections_max: usize,
    /// The maximum number of open responses with server-sent events, which do not count toward `connections_max`. A
    /// tenant can open a live stream only while it has fewer than are free, so one tenant gets at most half. On
    /// Linux, the limit is lowered to fit `ulimit -n`. Default: 10,000, or twice `connections_max` if that is more.
    pub streams_max: Option<usize>,
    /// The maximum size of a request body. A larger body gets a 413 response. Default: 1 MiB.
    pub body_bytes_max: u64,
    /// The maximum total size of all partly received request bodies. At the limit, the connections whose
    /// bodies have stalled longest are closed. At least twice `body_bytes_max`. Default: 8 MiB.
    pub bodies_bytes_max: u64,
    /// The maximum size of a request's headers. Larger headers get a 431 response. At least 1024.
    /// Default: 16 KiB.
    pub header_bytes_max: usize,
    /// The maximum number of headers in a request. More get a 431 response. At most 1024. Default: 64.
    pub headers_max: usize,
    /// The TLS certificate and key. Without them, the server uses plain HTTP. Default: none.
    pub tls: Option<TlsConfig>,
}

impl Default for ServeConfig {
    fn default() -> Self {
        Self {
            header_timeout: Duration::from_secs(5),
            body_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_secs(30),
            keep_alive_idle: Duration::from_secs(60),
            drain_delay: Duration::ZERO,
            drain_timeout: Duration::from_secs(10),
            connections_max: 1024,
            streams_max: None,
            body_bytes_max: 1024 * 1024,
            bodies_bytes_max: 8 * 1024 * 1024,
            header_bytes_max: 16 * 1024,
            headers_max: 64,
            tls: None,
        }
    }
}

impl ServeConfig {
    /// Sets the time limit for a request's headers, and for a TLS handshake.
    #[must_use]
    pub fn header_timeout(mut self, timeout: Duration) -> Self {
        self.header_timeout = timeout;
        self
    }

    /// Sets the time limit for a request's whole body.
    #[must_use]
    pub fn body_timeout(mut self, timeout: Duration) -> Self {
        self.body_timeout = timeout;
        self
    }

    /// Sets the time limit for a handler to start its response.
    #[must_use]
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout;
        self
    }

    /// Sets how long a client may stop reading a response.
    #[must_use]
    pub fn write_timeout(mut self, timeout: Duration) -> Self {
        self.write_timeout = timeout;
        self
    }

    /// Sets how long an idle connection waits for its next request.
    #[must_use]
    pub fn keep_alive_idle(mut self, timeout: Duration) -> Self {
        self.keep_alive_idle = timeout;
        self
    }

    /// Sets how long the server keeps serving after a shutdown starts.
    #[must_use]
    pub fn drain_delay(mut self, delay: Duration) -> Self {
        self.drain_delay = delay;
        self
    }

    /// Sets how long a shutdown waits for in-flight requests.
    #[must_use]
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.drain_timeout = timeout;
        self
    }

    /// Sets the maximum number of open connections.
    #[must_use]
    pub fn connections_max(mut self, max: usize) -> Self {
        self.connections_max = max;
        self
    }

    /// Sets the maximum number of open responses with server-sent events.
    #[must_use]
    pub fn streams_max(mut self, max: usize) -> Self {
        self.streams_max = Some(max);
        self
    }

    /// Sets the maximum size of a request body.
    #[must_use]
    pub fn body_bytes_max(mut self, max: u64) -> Self {
        self.body_bytes_max = max;
        self
    }

    /// Sets the maximum total size of all partly received request bodies.
    #[must_use]
    pub fn bodies_bytes_max(mut self, max: u64) -> Self {
        self.bodies_bytes_max = max;
        self
    }

    /// Sets the maximum size of a request's headers.
    #[must_use]
    pub fn header_bytes_max(mut self, max: usize) -> Self {
        self.header_bytes_max = max;
        self
    }

    /// Sets the maximum number of headers in a request.
    #[must_use]
    pub fn headers_max(mut self, max: usize) -> Self {
        self.headers_max = max;
        self
    }

    /// Enables TLS with these files.
    #[must_use]
    pub fn tls(mut self, tls: TlsConfig) -> Self {
        self.tls = Some(tls);
        self
    }

    /// The bound of what bodies take, as far as this machine can count.
    pub(super) fn body_memory(&self) -> usize {
        usize::try_from(self.bodies_bytes_max).map_or(usize::MAX, |bytes| bytes).min(Semaphore::MAX_PERMITS)
    }

    /// Refuses what would serve nobody, or could not be added to a clock.
    pub(crate) fn check(&self) -> Result<(), ServeError> {
        let refuse = |text: String| Err(ServeError::new(ServeErrorKind::Config, text));
        let durations = [
            ("header_timeout", self.header_timeout),
            ("body_timeout", self.body_timeout),
            ("request_timeout", self.request_timeout),
            ("write_timeout", self.write_timeout),
            ("keep_alive_idle", self.keep_alive_idle),
        ];
        if let Some((name, _)) = durations.iter().find(|(_, value)| value.is_zero()) {
            return refuse(format!("{name} must be longer than zero"));
        }
        let may_be_zero = [("drain_delay", self.drain_delay), ("drain_timeout", self.drain_timeout)];
        let all = durations.into_iter().chain(may_be_zero);
        if let Some((name, _)) = all.into_iter().find(|(_, value)| *value > DURATION_MAX) {
            return refuse(format!("{name} must be at most one year"));
        }
        let connections_limit = Semaphore::MAX_PERMITS;
        if !(1..=connections_limit).contains(&self.connections_max) {
            return refuse(format!("connections_max must be from 1 to {connections_limit}"));
        }
        if self.streams_max == Some(0) {
            return refuse("streams_max must be at least 1".to_owned());
        }
        // Pieces take more than their bytes.
        if self.bodies_bytes_max / 2 < self.body_bytes_max {
            let (all, one) = (self.bodies_bytes_max, self.body_bytes_max);
            return refuse(format!(
                "bodies_bytes_max must be at least twice body_bytes_max: they are {all} and {one} bytes"
            ));
        }
        if !(1024..=1024 * 1024).contains(&self.header_bytes_max) {
            return refuse("header_bytes_max must be from 1024 to 1048576".to_owned());
        }
        if !(1..=1024).contains(&self.headers_max) {
            return refuse("headers_max must be from 1 to 1024".to_owned());
        }
        Ok(())
    }
}

/// The PEM files of a TLS server.
///
/// ```
/// let tls = convoke_axum::TlsConfig::new("node.crt", "node.key").client_ca("clients.crt");
/// assert!(tls.client_ca_path.is_some());
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TlsConfig {
    /// The certificate chain, starting with the server's own certificate.
    pub cert_path: PathBuf,
    /// The private key of the first certificate.
    pub key_path: PathBuf,
    /// The certificate authorities for client certificates. If this is set, clients must present one.
    /// Default: none.
    #[serde(default)]
    pub client_ca_path: Option<PathBuf>,
}

impl TlsConfig {
    /// Creates a TLS configuration that does not request client certificates.
    pub fn new(cert_path: impl Into<PathBuf>, key_path: impl Into<PathBuf>) -> Self {
        Self { cert_path: cert_path.into(), key_path: key_path.into(), client_ca_path: None }
    }

    /// Requires a client certificate from one of these certificate authorities.
    #[doc(alias = "mTLS")]
    #[must_use]
    pub fn client_ca(mut self, path: impl Into<PathBuf>) -> Self {
        self.client_ca_path = Some(path.into());
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_refused(config: ServeConfig, text: &str) {
        assert_eq!(config.check().expect_err("the value is useless").to_string(), text);
    }

    #[test]
    fn the_defaults_pass_the_check() {
        ServeConfig::default().check().expect("the defaults are sound");
    }

    #[test]
    fn a_useless_limit_is_refused_by_name() {
        let config = ServeConfig::default();
        check_refused(
            config.clone().header_timeout(Duration::ZERO),
            "header_timeout must be longer than zero",
        );
        check_refused(config.clone().drain_timeout(Duration::MAX), "drain_timeout must be at most one year");
        check_refused(
            config.clone().body_bytes_max(20 * 1024 * 1024),
            "bodies_bytes_max must be at least twice body_bytes_max: they are 8388608 and 20971520 bytes",
        );
        check_refused(config.clone().headers_max(0), "headers_max must be from 1 to 1024");
        check_refused(config.clone().header_bytes_max(10), "header_bytes_max must be from 1024 to 1048576");
        assert!(config.connections_max(0).check().is_err());
    }

    #[test]
    fn a_file_writes_durations_with_a_unit_and_unknown_names_are_refused() {
        let config: ServeConfig =
            serde_json::from_str(r#"{"header_timeout": "300ms", "keep_alive_idle": "2m", "headers_max": 7}"#)
                .expect("all three are known");
        let expected = ServeConfig::default()
            .header_timeout(Duration::from_millis(300))
            .keep_alive_idle(Duration::from_secs(120))
            .headers_max(7);
        assert_eq!(config, expected);
        assert!(serde_json::from_str::<ServeConfig>(r#"{"header_timout": "1s"}"#).is_err());
    }
}
