//! HTTP support for Convoke, built on axum. Enable the `axum` feature of `convoke` and use it as
//! `convoke::http`.
//!
//! | To | Use |
//! |---|---|
//! | Expose a message as a route | [`command`], [`query`], [`enqueue`], [`command_with`], [`query_with`] |
//! | Serve the state of an enqueued command | [`job`] |
//! | Set message headers, such as the tenant | [`message_header()`], [`message_header_with`], [`RequestMediator`] |
//! | Send server-sent events | [`event_stream()`] |
//! | Generate an OpenAPI document | [`ApiRouter`], [`openapi_route`] |
//! | Return problem+json errors | [`ProblemDetails`], [`fallbacks`] |
//! | Serve health checks | [`health_routes`] |
//! | Authenticate and rate-limit clients | [`authenticate()`], [`bearer`], [`rate_limit`] |
//! | Serve with timeouts and graceful shutdown | [`serve_node`], [`serve`], [`ServeConfig`] |
//! | Reach the leader | [`redirect_to_leader`], [`HttpForwarder`] |
//! | Serve the dashboard | `dashboard`, with the feature of the same name |
//!
//! # Example
//!
//! ```
//! use axum::{Router, extract::Path, routing::{get, post}};
//! use convoke::{Command, Mediator, Query, Rejection};
//! use convoke_axum::{command, command_with, fallbacks, health_routes, query_with};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Debug, Clone, Serialize, Deserialize, Command)]
//! #[command(name = "orders.place.v1", reply = u64, error = Rejection, idempotent)]
//! struct PlaceOrder { items: Vec<String> }
//!
//! #[derive(Debug, Clone, Serialize, Deserialize, Command)]
//! #[command(name = "orders.ship.v1", error = Rejection)]
//! struct ShipOrder { order_id: u64 }
//!
//! #[derive(Debug, Clone, Serialize, Deserialize, Query)]
//! #[query(name = "orders.get.v1", reply = Vec<String>, error = Rejection)]
//! struct GetOrder { order_id: u64 }
//!
//! fn routes(mediator: Mediator) -> Router {
//!     let router = Router::new()
//!         .route("/orders", post(command::<PlaceOrder>().location(|id| format!("/orders/{id}"))))
//!         .route("/orders/{id}", get(query_with(|Path(id): Path<u64>| GetOrder { order_id: id })))
//!         .route("/orders/{id}/ship", post(command_with(|Path(id): Path<u64>| ShipOrder { order_id: id })))
//!         .merge(health_routes(env!("CARGO_PKG_VERSION")));
//!     fallbacks(router).with_state(mediator)
//! }
//! ```

mod authenticate;
#[cfg(feature = "dashboard")]
mod dashboard;
mod event_stream;
mod fallback;
mod forward;
mod guard;
mod health;
mod input;
mod message_header;
mod node;
mod old_names;
mod openapi;
mod problem;
mod redact;
mod redirect;
mod route;
mod serve;
mod upgrade;

pub use authenticate::{Authenticate, Authenticated, authenticate};
pub use convoke_core::Problem;
#[cfg(feature = "dashboard")]
pub use dashboard::{Dashboard, dashboard};
pub use event_stream::event_stream;
pub use fallback::fallbacks;
pub use forward::{HttpForwarder, forward_routes};
pub use guard::{Bearer, GuardError, Guarded, RateLimit, bearer, rate_limit};
pub use health::health_routes;
pub use input::{JsonBody, QueryParams, content_encoding};
pub use message_header::{
    MessageHeader, RequestMediator, WithMessageHeader, message_header, message_header_with,
};
pub use node::{ServedNode, StopReport, serve_node};
#[doc(hidden)]
pub use old_names::*;
pub use openapi::{ApiRouter, openapi_route};
pub use problem::ProblemDetails;
pub use redirect::redirect_to_leader;
pub use route::{
    Accepted, Content, Extractors, FromBody, FromParts, FromQuery, JobRoute, Make, Route, Source, command,
    command_with, enqueue, enqueue_with, job, query, query_with,
};
pub use serve::{
    Drained, ServeConfig, ServeError, ServeErrorKind, Serving, TlsConfig, UploadLimits, UploadService, serve,
};
pub use upgrade::{Upgraded, upgrade};
