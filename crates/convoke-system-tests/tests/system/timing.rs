//! Limits on time, which only `make soak` enforces.
use std::time::Duration;

/// After this long, something hangs even on a busy machine.
const HANGS_AFTER: Duration = Duration::from_secs(60);

/// Returns `limit` in the soak form, and otherwise a deadline that only detects a hang.
pub(crate) fn soak_limit(limit: Duration) -> Duration {
    if convoke_conformance::is_soak() { limit } else { limit.max(HANGS_AFTER) }
}
