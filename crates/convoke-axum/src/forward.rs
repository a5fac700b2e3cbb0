//! Requests for the leader over HTTP, from node to node, with a secret that all nodes share.

use crate::{Bearer, GuardError, bearer};

mod client;
mod server;

pub use client::HttpForwarder;
pub use server::forward_routes;

/// The path to which requests for the leader are posted.
const PATH: &str = "/convoke/forward";
/// The fewest bytes the shared secret may have.
const SECRET_BYTES_MIN: usize = 32;

/// Lets only nodes with this secret pass.
fn guard(secret: &str) -> Result<Bearer, GuardError> {
    if secret.len() < SECRET_BYTES_MIN {
        return Err(GuardError(
            "the nodes' shared secret must have at least 32 characters; generate one with `openssl rand -hex 32`",
        ));
    }
    bearer([secret])
}
