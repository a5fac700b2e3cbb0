//! The error texts on which other nodes and tools base a decision. Released nodes send them, so they must not change.

/// Starts the fault of a handler that has lost one of Convoke's stores.
pub const STORE_UNAVAILABLE: &str = "store unavailable";
/// Ends the error with which a paused handler rejects a command.
pub const IS_PAUSED: &str = "` is paused";
/// Starts the error of a message that could not be decoded.
pub const UNDECODABLE: &str = "undecodable";
/// Starts a node's reply to a request that its release does not have.
pub const NOT_UNDERSTOOD: &str = "the node does not understand";

/// See [`STORE_UNAVAILABLE`].
pub fn is_store_unavailable(error: &str) -> bool {
    error.starts_with(STORE_UNAVAILABLE)
}

/// See [`IS_PAUSED`].
pub fn is_paused(error: &str) -> bool {
    error.ends_with(IS_PAUSED)
}

/// See [`UNDECODABLE`].
pub fn is_undecodable(error: &str) -> bool {
    error.starts_with(UNDECODABLE)
}

/// See [`NOT_UNDERSTOOD`].
pub fn is_not_understood(error: &str) -> bool {
    error.starts_with(NOT_UNDERSTOOD)
}
