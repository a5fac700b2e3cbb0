//! Messages as routes, errors as problem+json, health and guards, without a socket.

mod app;
mod caller_scope;
mod client;
mod content;
mod errors;
mod guards;
mod health;
mod idempotency;
mod isolation;
mod jobs;
mod message_headers;
mod openapi;
mod ordinary_input;
mod routes;
pub(crate) mod scripted;
mod trace;
