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

/// The secret that all nodes share: any string, such as a `&str` or a `String`.
#[diagnostic::on_unimplemented(message = "the shared secret must be a string, but `{Self}` is not one")]
pub trait ForwardSecret {
    /// What a constructor returns: `Result<T, GuardError>` for a string.
    type Checked<T>;

    /// Returns the bearer token that nodes present to each other.
    fn token(&self) -> &str;

    /// Converts the result of the constructor.
    fn checked<T>(made: Result<T, GuardError>) -> Self::Checked<T>;
}

impl<S: AsRef<str>> ForwardSecret for S {
    type Checked<T> = Result<T, GuardError>;

    fn token(&self) -> &str {
        self.as_ref()
    }

    fn checked<T>(made: Result<T, GuardError>) -> Self::Checked<T> {
        made
    }
}

/// Lets only nodes with this secret pass.
fn guard(secret: &str) -> Result<Bearer, GuardError> {
    if secret.len() < SECRET_BYTES_MIN {
        return Err(GuardError(
            "the nodes' shared secret must have at least 32 characters; generate one with `openssl rand -hex 32`",
        ));
    }
    bearer([secret])
}
