//! Three real processes of the program, and callers of them.
mod api;
mod balancers;
mod cli;
mod failing;
mod latency;
mod nodes;
mod script;
mod stopping;
mod upgrade;
