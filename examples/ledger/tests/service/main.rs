//! The ledger's tests. Start with `handlers`, which needs no server. The others run the program as real processes.

mod handlers;
mod nodes;
mod program;
mod rolling;
mod round_trips;
mod tokens;
mod two_nodes;
