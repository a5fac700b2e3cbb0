//! Sets headers on the messages that a request causes.
use std::{
    convert::Infallible,
    fmt,
    future::ready,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    extract::{FromRef, FromRequestParts, Request},
    response::{IntoResponse, Response},
};
use convoke_core::{BoxFuture, Executed, Mediator, Violation};
use futures_util::TryFutureExt;
use http::{Extensions, HeaderName, HeaderValue, StatusCode, header::VARY, request::Parts};
use tower::{Layer, Service};

use crate::ProblemDetails;

/// A layer that sets a header on each message of a request. Create it with [`message_header`] or
/// [`message_header_with`].
///
/// Pass it to axum's `route_layer`, or to [`ApiRouter::message_header`](crate::ApiRouter::message_header). If several
/// layers set the same header, the one closest to the route wins.
#[derive(Clone)]
pub struct MessageHeader {
    name: Arc<str>,
    source: HeaderSource,
    is_optional: bool,
}

#[derive(Clone)]
enum HeaderSource {
    Header(HeaderName),
    Function(HeaderFunction),
}

type HeaderFunction = Arc<dyn Fn(&Request) -> Option<String> + Send + Sync>;

/// Copies the HTTP header `from` into the message header `name`.
///
/// A request gets a 400 response if the HTTP header is missing, empty or repeated. Responses name it in `Vary`, so that
/// caches keep them apart. Clients can send any value: for a tenant or a user, prefer [`message_header_with`] and a
/// verified token.
///
/// ```
/// # use convoke::{Command, Mediator};
/// # #[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
/// # #[command(name = "orders.place.v1")]
/// # struct PlaceOrder;
/// use axum::{Router, routing::post};
/// use convoke_axum::{command, message_header};
///
/// let router: Router<Mediator> = Router::new()
///     .route("/orders", post(command::<PlaceOrder>()))
///     .route_layer(message_header("tenant", "X-Tenant"));
/// ```
///
/// # Panics
/// Panics if `from` is not a valid HTTP header name.
#[track_caller]
pub fn message_header(name: &str, from: &str) -> MessageHeader {
    let Ok(from) = HeaderName::try_from(from) else { panic!("`{from}` is not a valid HTTP header name") };
    MessageHeader { name: name.into(), source: HeaderSource::Header(from), is_optional: false }
}

/// Sets the message header `name` to a value that you compute from the request, such as a claim that your
/// authentication layer has put in its extensions.
///
/// A request gets a 400 response if the function returns `None` or an empty string.
///
/// ```
/// #[derive(Clone)]
/// struct Claims { tenant: String }
///
/// let tenant = convoke_axum::message_header_with("tenant", |request| {
///     request.extensions().get::<Claims>().map(|claims| claims.tenant.clone())
/// });
/// ```
pub fn message_header_with(
    name: &str,
    value: impl Fn(&Request) -> Option<String> + Send + Sync + 'static,
) -> MessageHeader {
    MessageHeader { name: name.into(), source: HeaderSource::Function(Arc::new(value)), is_optional: false }
}

impl MessageHeader {
    /// Accepts requests that have no value. Their messages do not get the header.
    #[must_use]
    pub fn optional(mut self) -> Self {
        self.is_optional = true;
        self
    }

    /// The HTTP header that is copied, and whether it is required.
    pub(crate) fn parameter(&self) -> Option<(&HeaderName, bool)> {
        match &self.source {
            HeaderSource::Header(from) => Some((from, !self.is_optional)),
            HeaderSource::Function(_) => None,
        }
    }

    fn value(&self, request: &Request) -> Result<Option<String>, ProblemDetails> {
        let (field, value) = match &self.source {
            HeaderSource::Header(from) => (from.as_str(), only_value(request, from)?),
            HeaderSource::Function(value) => (&*self.name, value(request)),
        };
        match value.filter(|value| !value.trim().is_empty()) {
            None if !self.is_optional => Err(bad_header(field, "it is required")),
            value => Ok(value),
        }
    }
}

/// A proxy may append its value to the client's, so it is not safe to choose one of several.
fn only_value(request: &Request, name: &HeaderName) -> Result<Option<String>, ProblemDetails> {
    let mut values = request.headers().get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(bad_header(name.as_str(), "it appears more than once"));
    }
    let text = str::from_utf8(value.as_bytes()).map_err(|_| bad_header(name.as_str(), "it is not UTF-8"))?;
    Ok(Some(text.to_owned()))
}

fn bad_header(name: &str, problem: &str) -> ProblemDetails {
    let violation = Violation { field: format!("header {name}"), message: problem.to_owned() };
    ProblemDetails::new(StatusCode::BAD_REQUEST, violation.to_string())
        .code("invalid")
        .title("A header is missing or not valid")
        .executed(Executed::No)
        .field(violation)
}

impl<S> Layer<S> for MessageHeader {
    type Service = WithMessageHeader<S>;

    fn layer(&self, inner: S) -> Self::Service {
        WithMessageHeader { inner, header: self.clone() }
    }
}

impl fmt::Debug for MessageHeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MessageHeader").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A service wrapped in a [`MessageHeader`]. `Router::route_layer` creates it.
#[derive(Debug, Clone)]
pub struct WithMessageHeader<S> {
    inner: S,
    header: MessageHeader,
}

impl<S> Service<Request> for WithMessageHeader<S>
where
    S: Service<Request, Response = Response, Error = Infallible, Future: Send + 'static>,
{
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request) -> Self::Future {
        match self.header.value(&request) {
            Ok(Some(value)) => {
                let RequestHeaders(headers) = request.extensions_mut().get_or_insert_default();
                headers.push((self.header.name.clone(), value));
            }
            Ok(None) => {}
            Err(problem) => return Box::pin(ready(Ok(problem.into_response()))),
        }
        let vary = self.header.parameter().map(|(from, _)| HeaderValue::from(from.clone()));
        Box::pin(self.inner.call(request).map_ok(|mut response| {
            if let Some(vary) = vary {
                response.headers_mut().append(VARY, vary);
            }
            response
        }))
    }
}

/// The message headers of a request, from the outermost layer to the innermost.
#[derive(Clone, Default)]
struct RequestHeaders(Vec<(Arc<str>, String)>);

/// An extractor for a mediator that adds the request's [message headers](MessageHeader) to every message.
///
/// Use it instead of `State<Mediator>` in your own axum handlers.
#[derive(Debug, Clone)]
pub struct RequestMediator(pub Mediator);

impl RequestMediator {
    pub(crate) fn of(mut mediator: Mediator, extensions: &Extensions) -> Self {
        for (name, value) in extensions.get().into_iter().flat_map(|RequestHeaders(headers)| headers) {
            mediator = mediator.with_header(&**name, value);
        }
        Self(mediator)
    }
}

impl<S: Sync> FromRequestParts<S> for RequestMediator
where
    Mediator: FromRef<S>,
{
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Infallible> {
        Ok(Self::of(Mediator::from_ref(state), &parts.extensions))
    }
}
