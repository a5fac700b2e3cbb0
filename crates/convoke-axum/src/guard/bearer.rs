use std::fmt;
use std::sync::Arc;

use axum::extract::Request;
use convoke_core::Executed;
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, StatusCode};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use subtle::{Choice, ConstantTimeEq};
use tower::Layer;

use super::{GuardError, Guarded, RequestCheck};
use crate::ProblemDetails;

/// A layer that accepts only requests with a valid bearer token. Create it with [`bearer`].
#[derive(Clone)]
pub struct Bearer {
    tokens: Arc<BearerTokens>,
}

/// Requires `Authorization: Bearer <token>` with one of these tokens. Pass several tokens to rotate them.
///
/// The tokens are stored as digests and compared in constant time. Other requests get a 401 response with
/// problem+json.
///
/// ```
/// # use axum::{Router, routing::get};
/// let router: Router = Router::new()
///     .route("/orders", get(|| async { "orders" }))
///     .layer(convoke_axum::bearer(["new-token", "old-token"])?);
/// assert!(convoke_axum::bearer([""]).is_err());
/// # Ok::<(), convoke_axum::GuardError>(())
/// ```
///
/// # Errors
/// Returns an error if there is no token, or if a token is empty or contains spaces or line breaks.
#[doc(alias = "authentication", alias = "auth")]
pub fn bearer<T>(tokens: impl IntoIterator<Item = T>) -> Result<Bearer, GuardError>
where
    T: AsRef<str>,
{
    let digests = tokens.into_iter().map(|token| {
        let token = token.as_ref();
        match token {
            "" => Err(GuardError("a bearer token must not be empty")),
            _ if !token.bytes().all(|b| b.is_ascii_graphic()) => Err(GuardError(
                "a bearer token must contain only visible ASCII characters, without spaces or line breaks",
            )),
            _ => Ok(digest_of(token.as_bytes())),
        }
    });
    let digests = digests.collect::<Result<Vec<_>, _>>()?;
    if digests.is_empty() {
        return Err(GuardError("at least one bearer token is required"));
    }
    Ok(Bearer { tokens: Arc::new(BearerTokens(digests)) })
}

#[cfg(feature = "dashboard")]
impl Bearer {
    pub(crate) fn check_headers(&self, headers: &HeaderMap) -> Result<(), ProblemDetails> {
        self.tokens.check_headers(headers)
    }
}

impl<S> Layer<S> for Bearer {
    type Service = Guarded<S>;

    fn layer(&self, inner: S) -> Guarded<S> {
        Guarded { inner, guard: self.tokens.clone() }
    }
}

impl fmt::Debug for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bearer").field("tokens", &self.tokens.0.len()).finish()
    }
}

type Digest = [u8; SHA256_OUTPUT_LEN];

struct BearerTokens(Vec<Digest>);

impl BearerTokens {
    /// Digests have one length whatever the token's, and all are compared: time tells nothing about them.
    fn contains(&self, token: &[u8]) -> bool {
        let presented = digest_of(token);
        self.0.iter().fold(Choice::from(0), |found, known| found | known.ct_eq(&presented)).into()
    }
}

impl RequestCheck for BearerTokens {
    fn check(&self, request: &Request) -> Result<(), ProblemDetails> {
        self.check_headers(request.headers())
    }
}

impl BearerTokens {
    fn check_headers(&self, headers: &HeaderMap) -> Result<(), ProblemDetails> {
        match presented(headers) {
            Some(token) if self.contains(token) => Ok(()),
            Some(_) => Err(unauthorized("this bearer token is not valid", r#"Bearer error="invalid_token""#)),
            None => Err(unauthorized("send `Authorization: Bearer <token>`", "Bearer")),
        }
    }
}

/// The token of a request with exactly one `Authorization` of the right scheme.
fn presented(headers: &HeaderMap) -> Option<&[u8]> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let (value, None) = (values.next()?, values.next()) else { return None };
    let (scheme, token) = value.as_bytes().split_at_checked("Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then(|| token.trim_ascii())
}

fn unauthorized(detail: &str, challenge: &'static str) -> ProblemDetails {
    ProblemDetails::new(StatusCode::UNAUTHORIZED, detail)
        .executed(Executed::No)
        .header(WWW_AUTHENTICATE, HeaderValue::from_static(challenge))
}

fn digest_of(token: &[u8]) -> Digest {
    digest(&SHA256, token).as_ref().try_into().expect("a SHA-256 digest has this length")
}
