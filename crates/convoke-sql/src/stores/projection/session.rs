//! Finds out whether a handler has left something in its Postgres transaction for the later events of its batch.
//!
//! Nothing is reset, because Postgres cannot list the custom variables that the pool's hooks have set. A projection whose
//! handlers leave something gets a transaction for each event instead.
use crate::{
    database::{SqlDatabase, StoredRow},
    pool::connection::LaneConnection,
};

use super::batch::execute;

/// The parts of a session's state: settings, roles, temporary objects, statements that may use a custom variable such as
/// `app.tenant`, and writes whose constraints wait for the commit.
const STATE: &str = r"
    (SELECT string_agg(name || '=' || setting, ',' ORDER BY name)
        FROM pg_settings WHERE source = 'session' AND name !~ '^(idle_in_)?transaction_'),
    session_user, current_user,
    (SELECT count(*) FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = pg_my_temp_schema()),
    (SELECT count(*) FROM pg_prepared_statements
        WHERE statement ~* $$^\s*SET\s|set_config|current_setting$$ AND statement !~ 'convoke_'),
    EXISTS (SELECT FROM pg_trigger WHERE tginitdeferred AND pg_stat_get_xact_tuples_inserted(tgrelid)
        + pg_stat_get_xact_tuples_updated(tgrelid) + pg_stat_get_xact_tuples_deleted(tgrelid) > 0)";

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
        $$(?:(?:set_config|current_setting)\s*\(\s*'|\mSET\s+(?:LOCAL\s+|SESSION\s+)?"?)(\w+\.[\w.]+)$$, 'gi') AS found"#;

/// The state of a connection on which no handler has run.
pub(super) struct CleanSession {
    /// The statement whose row [`matches`](Self::matches) judges.
    pub(super) check: String,
    state: String,
}

impl CleanSession {
    pub(super) async fn of<D: SqlDatabase>(connection: &mut LaneConnection<D>) -> Result<Self, sqlx::Error> {
        let mut text = async |statement: String| {
            let row = execute(connection, statement).await?.pop();
            row.map(|mut row| row.text(0)).ok_or(sqlx::Error::RowNotFound)
        };
        let variables = text(VARIABLES.to_owned()).await?;
        let check = format!("SELECT concat_ws('|', {STATE}){variables};");
        Ok(Self { state: text(check.clone()).await?, check })
    }

    pub(super) fn matches(&self, checked: &mut StoredRow) -> bool {
        checked.text(0) == self.state
    }
}
