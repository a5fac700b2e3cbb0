//! The server against clients that behave badly, over real sockets on loopback.

mod client;
mod drain;
mod limits;
#[cfg(feature = "dashboard")]
mod live;
mod protocol;
mod server;
mod tls;
