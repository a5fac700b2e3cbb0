use std::error::Error;
use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use convoke_core::{
    BoxFuture, LeaderInfo,
    backend::{
        coordinator::{Forwarder, frame},
        transport::{Outgoing, Response, TransportError, TransportErrorKind},
    },
    codec::Limits,
};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::{ForwardSecret, PATH, guard};
use crate::GuardError;
use crate::serve::{ServeError, certificates};

/// The longest time that a leader may take to accept a connection, before the request is tried again.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Connections to one leader that wait for a request.
const IDLE_MAX: usize = 32;
/// The time for which such a connection is kept: for less time than a server does, so that no request meets one that
/// closes.
const IDLE_FOR: Duration = Duration::from_secs(20);

/// Forwards requests to the leader's HTTP server, at the address that the cluster advertises.
///
/// Use it if neither the transport nor the cluster's own connections can carry forwarded requests. The leader
/// must serve [`forward_routes`](super::forward_routes).
///
/// Each request carries a secret that all nodes share. The secret is sent only over TLS, unless the leader is
/// on the same machine. If a request was definitely not handled, because the connection failed or the target
/// is no longer the leader, the node retries it for up to `leader_wait`.
///
/// ```
/// use convoke::App;
/// use convoke_axum::HttpForwarder;
///
/// let secret = "0f1e2d3c4b5a69788796a5b4c3d2e1f0"; // the output of `openssl rand -hex 32`
/// let app = App::new("orders").forwarder(HttpForwarder::new(secret)?);
/// # Ok::<(), convoke_axum::GuardError>(())
/// ```
pub struct HttpForwarder {
    authorization: HeaderValue,
    client: HttpClient,
    /// True if an authority is trusted.
    tls: bool,
    limits: Limits,
}

type HttpClient = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

impl HttpForwarder {
    /// Creates a forwarder with the secret that all nodes share. Pass a string, and you get a
    /// `Result<HttpForwarder, GuardError>`.
    ///
    /// # Errors
    /// Returns an error unless the secret consists of at least 32 visible ASCII characters.
    pub fn new<S: ForwardSecret>(secret: S) -> S::Checked<Self> {
        S::checked(Self::with_token(secret.token()))
    }

    fn with_token(secret: &str) -> Result<Self, GuardError> {
        guard(secret)?;
        let mut authorization =
            HeaderValue::try_from(format!("Bearer {secret}")).expect("its characters were checked");
        authorization.set_sensitive(true);
        let client = client(RootCertStore::empty());
        Ok(Self { authorization, client, tls: false, limits: Limits::default() })
    }

    /// Sets the limits for decoding responses. Default: the limits of a node's default configuration.
    #[must_use]
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Sets the PEM file of the certificate authorities to trust for leaders with an `https://..` address.
    ///
    /// # Errors
    /// Returns an error if the file is unreadable or invalid.
    pub fn tls_ca(mut self, path: impl AsRef<Path>) -> Result<Self, ServeError> {
        let path = path.as_ref();
        let mut roots = RootCertStore::empty();
        for certificate in certificates(path, "authorities")? {
            roots
                .add(certificate)
                .map_err(|error| ServeError::file("authorities", path, &error.to_string()))?;
        }
        (self.client, self.tls) = (client(roots), true);
        Ok(self)
    }

    async fn ask(&self, leader: &LeaderInfo, message: &Outgoing) -> Result<Response, TransportError> {
        let request = Request::post(self.url(leader)?)
            .header(AUTHORIZATION, self.authorization.clone())
            .header(CONTENT_TYPE, "application/msgpack")
            .body(Full::new(frame::request(message)?))
            .map_err(|error| TransportError::new(TransportErrorKind::Refused, error))?;
        let response = self.client.request(request).await.map_err(|error| {
            let unsent = error.is_connect();
            let kind =
                if unsent { TransportErrorKind::Unavailable } else { TransportErrorKind::Disconnected };
            TransportError::new(kind, with_sources(&error))
        })?;
        let status = response.status();
        let body = Limited::new(response.into_body(), frame::bytes_max(&self.limits)).collect().await;
        let body = body.map_err(|error| TransportError::new(TransportErrorKind::Disconnected, error))?;
        match status {
            StatusCode::OK => frame::read_answer(&body.to_bytes(), &self.limits),
            _ => Err(refusal(status, &body.to_bytes())),
        }
    }

    /// The address at which the leader takes requests, if the secret may go there.
    fn url(&self, leader: &LeaderInfo) -> Result<Uri, TransportError> {
        let refused = |text: String| Err(TransportError::new(TransportErrorKind::Refused, text));
        let Some(http) = leader.http.as_deref() else {
            return refused(format!(
                "the leader {} has no HTTP address; configure one on that node",
                leader.node
            ));
        };
        let url: Uri = match format!("{}{PATH}", http.trim_end_matches('/')).parse() {
            Ok(url) => url,
            Err(error) => return refused(format!("invalid leader address {http}: {error}")),
        };
        match url.scheme_str() {
            Some("https") if self.tls => Ok(url),
            Some("https") => refused(format!(
                "the leader's address {http} uses TLS; set the forwarder's certificate authority with `tls_ca`"
            )),
            Some("http") if is_loopback(&url) => Ok(url),
            Some("http") => refused(format!(
                "cannot send the cluster secret to {http} without TLS; give the nodes certificates and `https://` addresses"
            )),
            _ => refused(format!("the leader's address {http} must start with http:// or https://")),
        }
    }
}

fn client(roots: RootCertStore) -> HttpClient {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false); // TLS is spoken over it
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let tls = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring speaks all of them")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connector =
        HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().wrap_connector(tcp);
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_FOR)
        .pool_max_idle_per_host(IDLE_MAX)
        .build(connector)
}

fn is_loopback(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The part of a problem that is read.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LeaderProblem {
    detail: String,
    executed: String,
}

/// Why there is no answer. A proxy in between does not know what the leader did.
fn refusal(status: StatusCode, body: &[u8]) -> TransportError {
    let problem: LeaderProblem = serde_json::from_slice(body).unwrap_or_default();
    let kind = match status {
        StatusCode::PAYLOAD_TOO_LARGE => TransportErrorKind::TooLarge,
        StatusCode::UNAUTHORIZED | StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
            TransportErrorKind::Refused
        }
        _ if problem.executed == "no" => TransportErrorKind::Unavailable,
        _ => TransportErrorKind::Disconnected,
    };
    let hint = match status {
        StatusCode::UNAUTHORIZED => "; all nodes need the same secret",
        StatusCode::NOT_FOUND => "; its router needs `forward_routes`",
        _ => "",
    };
    TransportError::new(
        kind,
        format!("the leader's server responded with {status}: {}{hint}", problem.detail),
    )
}

/// An error with its causes: the outermost says only that there was one.
fn with_sources(error: &dyn Error) -> String {
    let (mut text, mut source) = (error.to_string(), error.source());
    while let Some(error) = source {
        text = format!("{text}: {error}");
        source = error.source();
    }
    text
}

impl Forwarder for HttpForwarder {
    fn forward<'a>(
        &'a self,
        leader: &'a LeaderInfo,
        request: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Response, TransportError>> {
        Box::pin(async move {
            let answered = timeout_at(deadline, self.ask(leader, &request)).await;
            answered.unwrap_or_else(|_| Err(TransportErrorKind::TimedOut.into()))
        })
    }
}

impl fmt::Debug for HttpForwarder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpForwarder").field("limits", &self.limits).finish_non_exhaustive()
    }
}
