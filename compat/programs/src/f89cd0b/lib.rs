//! Programs written against f89cd0b that must go on compiling. Never edit them.
//!
//! This is a library, so that nothing is linked and no other program discovers these handlers.
#![allow(dead_code, unused)]

mod globs;
mod members;
mod names;

mod docs {
    mod guide_1;
    mod guide_2;
    mod guide_3;
    mod guide_4;
    mod guide_5;
    mod guide_6;
    mod guide_testing_1;
    mod guide_testing_2;
    mod guide_testing_3;
    mod guide_testing_4;
    mod guide_testing_5;
    mod readme_1;
}

// This program needs one change: a `?` after `forward_routes(key)`.
mod changed {
    mod guide_cluster_1;
}

// The example three-nodes. Its files name each other from the crate root, so these lines replace its `lib.rs`.
extern crate self as three_nodes;
#[path = "three-nodes/api.rs"]
mod api;
#[path = "three-nodes/cli.rs"]
mod cli;
#[path = "three-nodes/health.rs"]
mod health;
#[path = "three-nodes/logging.rs"]
mod logging;
#[path = "three-nodes/main.rs"]
mod main;
#[path = "three-nodes/problem.rs"]
mod problem;
#[path = "three-nodes/running.rs"]
mod running;
