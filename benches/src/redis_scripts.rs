//! The Lua scripts of Convoke, for the programs that call them without it. Each script's first lines name its keys and arguments.

use redis::Script;

pub(crate) fn claim() -> Script {
    with_claim_record(include_str!("../../crates/convoke-redis/src/lua/claim.lua"))
}

pub(crate) fn complete() -> Script {
    with_claim_record(include_str!("../../crates/convoke-redis/src/lua/complete.lua"))
}

pub(crate) fn commit() -> Script {
    with_claim_record(include_str!("../../crates/convoke-redis/src/lua/commit.lua"))
}

pub(crate) fn outbox_settle() -> Script {
    Script::new(concat!(
        include_str!("../../crates/convoke-redis/src/lua/outbox_settle.lua"),
        include_str!("../../crates/convoke-redis/src/lua/outbox_batch.lua")
    ))
}

/// Inserts the functions for claims after the first line, which may hold the script's flags.
fn with_claim_record(source: &str) -> Script {
    let functions = include_str!("../../crates/convoke-redis/src/lua/claim_record.lua");
    let (first, rest) = source.split_once('\n').unwrap_or((source, ""));
    Script::new(&[first, "\n", functions, rest].concat())
}
