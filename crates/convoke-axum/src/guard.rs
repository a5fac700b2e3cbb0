use std::convert::Infallible;
use std::fmt;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::future::Either;
use tower::Service;

use crate::ProblemDetails;

mod bearer;
mod client_address;
mod rate_limit;

pub use bearer::{Bearer, bearer};
pub use rate_limit::{RateLimit, rate_limit};

/// Looks at a request and lets it pass, or says why not.
trait RequestCheck: Send + Sync {
    fn check(&self, request: &Request) -> Result<(), ProblemDetails>;
}

/// A service wrapped in a guard, such as authentication or rate limiting. `Router::layer` creates it.
#[derive(Clone)]
pub struct Guarded<S> {
    inner: S,
    guard: Arc<dyn RequestCheck>,
}

impl<S> Service<Request> for Guarded<S>
where
    S: Service<Request, Response = Response, Error = Infallible>,
{
    type Response = Response;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<Response, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        match self.guard.check(&request) {
            Ok(()) => Either::Left(self.inner.call(request)),
            Err(problem) => Either::Right(ready(Ok(problem.into_response()))),
        }
    }
}

impl<S: fmt::Debug> fmt::Debug for Guarded<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guarded").field("inner", &self.inner).finish_non_exhaustive()
    }
}

/// An invalid guard configuration, which would admit every request or none. The message includes the fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct GuardError(pub(crate) &'static str);
