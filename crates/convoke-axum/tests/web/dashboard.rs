//! The dashboard: what it tells, whom it tells, and how it looks in a real browser.
#![cfg(feature = "dashboard")]

mod backlog;
#[cfg(unix)]
mod page;
mod pauses;
mod projections;
mod routes;
mod shop;
mod workflows;

use crate::http::scripted;
