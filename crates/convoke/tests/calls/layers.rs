//! Dependencies point one way. The manifests say so, and this reads them.
use std::{collections::BTreeSet, fs, path::Path};

/// The project's own crates that a crate depends on, tests aside.
fn own_dependencies(manifest: &str) -> BTreeSet<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let text = fs::read_to_string(root.join(manifest)).expect("the crate has a manifest");
    let mut section = "";
    let mut found = BTreeSet::new();
    for line in text.lines() {
        if line.starts_with('[') {
            section = line;
        } else if section == "[dependencies]" && line.starts_with("convoke") {
            found.extend(line.split(['.', ' ', '=']).next().map(str::to_owned));
        }
    }
    found
}

#[track_caller]
fn check(manifest: &str, allowed: &[&str]) {
    let allowed = allowed.iter().map(|name| (*name).to_owned()).collect();
    assert_eq!(own_dependencies(manifest), allowed, "{manifest}");
}

#[test]
fn core_and_macros_know_nobody() {
    check("crates/convoke-core/Cargo.toml", &[]);
    check("macros/convoke-macros/Cargo.toml", &[]);
}

#[test]
fn telemetry_knows_core_alone() {
    check("crates/convoke-telemetry/Cargo.toml", &["convoke-core"]);
}

#[test]
fn backends_know_core_and_not_each_other() {
    for backend in ["nats", "redis", "sql", "axum", "cluster"] {
        check(&format!("crates/convoke-{backend}/Cargo.toml"), &["convoke-core"]);
    }
}

#[test]
fn the_test_app_knows_core_and_the_stores_that_give_handlers_a_transaction() {
    check("crates/convoke-testing/Cargo.toml", &["convoke-core", "convoke-redis", "convoke-sql"]);
}

#[test]
fn conformance_knows_what_users_test_with_and_not_the_other_way_round() {
    check("crates/convoke-conformance/Cargo.toml", &["convoke-core", "convoke-testing"]);
}

#[test]
fn the_facade_knows_the_backends() {
    let backends = [
        "convoke-axum",
        "convoke-cluster",
        "convoke-core",
        "convoke-macros",
        "convoke-nats",
        "convoke-redis",
        "convoke-sql",
        "convoke-telemetry",
    ];
    check("crates/convoke/Cargo.toml", &backends);
}

#[test]
fn the_command_line_knows_core_what_nodes_talk_to_and_their_settings() {
    let known = ["convoke", "convoke-core", "convoke-nats", "convoke-redis", "convoke-sql"];
    check("crates/convoke-cli/Cargo.toml", &known);
}
