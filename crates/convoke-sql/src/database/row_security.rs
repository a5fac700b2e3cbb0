//! The statements of Postgres's row-level security: the settings that policies read, and whether the policies hold.
use convoke_core::health::Finding;

use crate::base::statement::Statement;

/// Both settings end with the transaction, so the next user of the connection does not get them.
pub(crate) static SET_CALLER: Statement =
    Statement::new("SELECT set_config('convoke.tenant', $1, true), set_config('convoke.caller', $2, true)");

/// The policies that read one of the settings.
const POLICIES: &str = "FROM pg_policy
    WHERE concat(pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) ~ 'convoke[.](tenant|caller)'";

/// Returns the statement that names the tables whose policies do not bind this user. The text is empty if there are none.
pub(crate) fn unprotected_tables() -> String {
    format!(
        "SELECT concat(string_agg(DISTINCT polrelid::regclass::text, ', ')) {POLICIES} AND NOT row_security_active(polrelid)"
    )
}

pub(crate) fn judge_unprotected(about: &'static str, tables: &str) -> Option<Finding> {
    let found = format!("row-level security does not bind this user, who sees all tenants' rows in {tables}");
    let remedy = "connect as a role without SUPERUSER and BYPASSRLS, and run `ALTER TABLE .. ENABLE ROW LEVEL SECURITY, FORCE \
        ROW LEVEL SECURITY`";
    (!tables.is_empty()).then(|| Finding::warning(about, found).remedy(remedy))
}

/// Returns the statement after which a migration fails where a policy would hide rows from it.
pub(crate) fn fail_on_hidden_rows(script: &str) -> String {
    let may_add_policy = script.contains("convoke.tenant") || script.contains("convoke.caller");
    format!(
        "SELECT set_config('row_security', 'off', true) WHERE {may_add_policy} OR EXISTS (SELECT {POLICIES})"
    )
}
