//! Finds out whether a handler has left something in its Postgres transaction for the later events of its batch.
//!
//! Nothing is reset, because Postgres cannot list the custom variables that the pool's hooks have set. A projection whose
//! handlers leave something gets a transaction for each event instead.
//!
//! The state is read before the first event of a batch and after the last, because other projections and handlers use the same
//! connections. A read after each event would cost a round trip, so a value that is set and restored shows only in [`STATEMENTS`].
use std::sync::OnceLock;

use crate::{
    database::{SqlDatabase, StoredRow},
    pool::connection::LaneConnection,
};

use super::batch::execute;

/// The parts of a session's state: settings, roles, temporary objects and their rows, and writes whose constraints wait for the
/// commit. The counts of rows can include earlier transactions.
const STATE: &str = r"
    (SELECT string_agg(name || '=' || setting, ',' ORDER BY name)
        FROM pg_settings WHERE source = 'session' AND name !~ '^(idle_in_)?transaction_'),
    session_user, current_user,
    (SELECT sum(1 + pg_stat_get_xact_tuples_inserted(objid))
        FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = pg_my_temp_schema()),
    (SELECT sum(pg_stat_get_xact_tuples_inserted(tgrelid) + pg_stat_get_xact_tuples_updated(tgrelid)
        + pg_stat_get_xact_tuples_deleted(tgrelid)) FROM pg_trigger WHERE tginitdeferred)";

/// Returns how often each prepared statement has run that may change a setting, or use a custom variable such as `app.tenant`.
///
/// The two variables of row security do not count here or in [`VARIABLES`], because each handler's `Tx` sets them anew.
const STATEMENTS: &str = r"SELECT concat(name, '=', generic_plans + custom_plans) FROM pg_prepared_statements
    WHERE statement !~ $$^SELECT set_config\('convoke\.tenant', .1, true\), set_config\('convoke\.caller', .2, true\)\Z$$
        AND regexp_replace(statement, $$current_setting\('convoke\.(tenant|caller)'$$, '', 'g') ~* $$^\s*SET\s|set_config|current_setting$$";

/// Returns an expression for each custom variable that the schema names. The OIDs are those of `current_setting`, and the
/// first one of a user's object.
const VARIABLES: &str = r#"WITH sources (source) AS (
        SELECT concat(prosrc, pg_get_function_sqlbody(oid)) FROM pg_proc WHERE oid >= 16384
        UNION ALL SELECT pg_get_ruledef(oid) FROM pg_rewrite WHERE oid >= 16384 AND ev_action::text ~ ':funcid (2077|3294) '
        UNION ALL (SELECT DISTINCT ON (tree::text) pg_get_expr(tree, owner) FROM (
            SELECT polqual, polrelid FROM pg_policy UNION ALL SELECT polwithcheck, polrelid FROM pg_policy
            UNION ALL SELECT adbin, adrelid FROM pg_attrdef
        ) AS trees (tree, owner) WHERE tree::text ~ ':funcid (2077|3294) ')
    ) SELECT concat(string_agg(DISTINCT format($$ || '|' || coalesce(current_setting(%L, true), '')$$, found[1]), ''))
    FROM sources, regexp_matches(source,
        $$(?:(?:set_config|current_setting)\s*\(\s*'|\mSET\s+(?:LOCAL\s+|SESSION\s+)?"?)(\w+\.[\w.]+)$$, 'gi') AS found
    WHERE found[1] NOT IN ('convoke.tenant', 'convoke.caller')"#;

/// The state of a batch's session before its first event.
pub(super) struct SessionState {
    /// The statement whose rows [`is_unchanged`](Self::is_unchanged) judges.
    pub(super) check: String,
    rows: Vec<String>,
}

impl SessionState {
    /// Returns `None` if the connection has no statement cache, so that the server would not list the handlers' statements.
    pub(super) async fn read<D: SqlDatabase>(
        connection: &mut LaneConnection<D>,
        check: &OnceLock<String>,
    ) -> Result<Option<Self>, sqlx::Error> {
        if !D::has_cached_statements(connection) {
            return Ok(None);
        }
        let check = match check.get() {
            Some(check) => check,
            None => {
                let variables = texts(execute(connection, VARIABLES.to_owned()).await?).concat();
                check.get_or_init(|| {
                    format!("SELECT concat_ws('|', {STATE}){variables} UNION ALL {STATEMENTS};")
                })
            }
        };
        Ok(Some(Self { rows: texts(execute(connection, check.clone()).await?), check: check.clone() }))
    }

    /// A row may be missing, because the cache evicts statements.
    pub(super) fn is_unchanged(&self, checked: Vec<StoredRow>) -> bool {
        texts(checked).iter().all(|row| self.rows.contains(row))
    }
}

fn texts(rows: Vec<StoredRow>) -> Vec<String> {
    rows.into_iter().map(|mut row| row.text(0)).collect()
}
