//! Clusters of several nodes in one process, over real connections.

mod support;

mod book;
mod config;
mod failing;
mod formats;
mod forming;
mod founding;
mod joining;
mod leading;
mod load;
mod measuring;
mod members;
mod moving;
#[cfg(unix)]
mod power;
mod recovering;
mod removing;
mod replacing;
mod secrets;
mod wires;
