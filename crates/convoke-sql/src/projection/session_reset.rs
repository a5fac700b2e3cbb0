//! Keeps what a handler leaves in its Postgres session from the other events of its batch.
//!
//! A reset between two events costs a round trip. So a projection gets such resets only if its handlers may leave something.
use std::time::Duration;

use crate::{
    connection::LaneConnection,
    database::{SqlDatabase, StoredRow},
};

use super::batch::execute;

/// Returns the statements that restore the session's present state. `RESET ALL` alone would lose what the pool's hooks have set.
const STATE: &str = "SELECT concat_ws('; ', 'SET SESSION AUTHORIZATION DEFAULT; RESET ALL',
    (SELECT 'DISCARD TEMP' WHERE NOT EXISTS (
        SELECT FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = pg_my_temp_schema())),
    (SELECT string_agg(format('SELECT set_config(%L, %L, false)', name, setting), '; ' ORDER BY name)
        FROM pg_settings WHERE source = 'session' AND name !~ '^(idle_in_)?transaction_'),
    format('SET session_authorization = %L; SET role = %L', session_user, current_setting('role')))";

/// Postgres does not list custom variables such as `app.tenant`, so this counts the statements that may use one.
const USES_OF_VARIABLES: &str = r"SELECT count(*) FROM pg_prepared_statements
    WHERE statement ~* $$^\s*SET\s|set_config|current_setting$$ AND statement !~ 'convoke_'";

/// Finds the custom variables that the schema or a hook names. Returns the statements that restore them, and the number of such
/// variables and of deferrable constraints. The OIDs are those of `current_setting`, and the first one of a user's object.
const SCHEMA: &str = r#"WITH sources (source) AS (
        SELECT concat(prosrc, pg_get_function_sqlbody(oid)) FROM pg_proc WHERE oid >= 16384
        UNION ALL SELECT statement FROM pg_prepared_statements
        UNION ALL SELECT pg_get_ruledef(oid) FROM pg_rewrite WHERE oid >= 16384 AND ev_action::text ~ ':funcid (2077|3294) '
        UNION ALL (SELECT DISTINCT ON (tree::text) pg_get_expr(tree, owner) FROM (
            SELECT polqual, polrelid FROM pg_policy UNION ALL SELECT polwithcheck, polrelid FROM pg_policy
            UNION ALL SELECT adbin, adrelid FROM pg_attrdef
        ) AS trees (tree, owner) WHERE tree::text ~ ':funcid (2077|3294) ')
    ), variables (name) AS (
        SELECT DISTINCT found[1] FROM sources, regexp_matches(source,
            $$(?:(?:set_config|current_setting)\s*\(\s*'|\mSET\s+(?:LOCAL\s+|SESSION\s+)?"?)(\w+\.[\w.]+)$$, 'gi') AS found
    ) SELECT
        (SELECT concat(string_agg(format('; SELECT set_config(%L, %L, false)', name, current_setting(name, true)), ''))
            FROM variables WHERE current_setting(name, true) <> '' AND lower(name) NOT IN (SELECT lower(name) FROM pg_settings)),
        (SELECT count(*) FROM variables) + (SELECT count(*) FROM pg_trigger WHERE tgdeferrable)"#;

/// The state of a new connection, and the statements that return to it.
pub(super) struct SessionReset {
    state: String,
    variables: String,
    /// True if the schema lets handlers leave something that [`is_unchanged`](Self::is_unchanged) cannot see.
    pub(super) is_always_needed: bool,
}

impl SessionReset {
    /// Reads the state of a connection on which no handler has run.
    pub(super) async fn of<D: SqlDatabase>(connection: &mut LaneConnection<D>) -> Result<Self, sqlx::Error> {
        let rows = execute(connection, format!("{STATE}; {SCHEMA}")).await?;
        let [mut state, mut schema] = <[_; 2]>::try_from(rows).map_err(|_| sqlx::Error::RowNotFound)?;
        Ok(Self { state: state.text(0), variables: schema.text(0), is_always_needed: schema.count(0) > 0 })
    }

    /// Returns the statements of a reset. Deferred constraints and triggers run first, under the settings of their event.
    pub(super) fn statements(&self, idle_max: Duration) -> String {
        let (Self { state, variables, .. }, idle_max) =
            (self, idle_max.as_millis().min(i32::MAX.unsigned_abs().into()));
        format!(
            "SET CONSTRAINTS ALL IMMEDIATE; SET CONSTRAINTS ALL DEFERRED; {state}{variables};
            SET LOCAL idle_in_transaction_session_timeout = {idle_max}"
        )
    }

    /// Returns the statement whose row [`is_unchanged`](Self::is_unchanged) judges.
    pub(super) fn check() -> String {
        format!("SELECT ({STATE}), ({USES_OF_VARIABLES})")
    }

    pub(super) fn is_unchanged(&self, checked: &mut StoredRow) -> bool {
        checked.text(0) == self.state && checked.count(0) == 0
    }
}
