//! What a migration's text asks of the transaction and the session in which it runs.
use super::{
    Migration,
    split::{SqlStatement, split},
};
use crate::{base::error::Error, database::SqlDatabase};

/// The first words of the statements that begin or end a transaction.
const CONTROLS: [&str; 7] = ["BEGIN", "START", "COMMIT", "END", "ROLLBACK", "ABORT", "PREPARE TRANSACTION"];
/// All words of a well-formed `BEGIN` or `COMMIT`.
const CONTROL_WORDS: &str = "begin start commit end transaction work deferred immediate exclusive and no chain isolation \
    level read write only committed uncommitted repeatable serializable not deferrable ,";
/// These change what later statements mean, until the transaction ends.
const LOCAL_SCOPES: [&str; 3] = ["SET LOCAL search_path", "SET LOCAL SCHEMA", "SET LOCAL ROLE"];

/// The statements of a migration, as they are sent.
pub(super) struct Script {
    statements: Vec<SqlStatement<'static>>,
    pub(super) has_transaction: bool,
}

impl Script {
    /// Leaves out the migration's own `BEGIN` and `COMMIT` if it runs in a transaction. Returns an error if it cannot run safely.
    pub(super) fn of<D: SqlDatabase>(migration: &Migration, is_pooled: bool) -> Result<Self, Error> {
        let Migration { name, sql, has_transaction } = *migration;
        let mut statements = split(sql, D::SHARED);
        let problem = if sql.contains('\0') {
            Some("it contains a NUL character; save it as UTF-8 text".into()) // sqlx would loop for ever on SQLite
        } else if !D::SHARED && sql.contains("--") && sql.contains('\r') && !sql.contains('\n') {
            Some("its lines end in CR alone, which does not end a comment in SQLite; save it with LF".into())
        } else if has_transaction {
            problem_in_transaction(&statements)
        } else {
            problem_without_transaction(&statements, is_pooled)
        };
        if let Some(problem) = problem {
            return Err(Error::refused(format!("failed to apply the migration `{name}`: {problem}")));
        }
        statements.retain(|statement| !has_transaction || !is_control(statement));
        Ok(Self { statements, has_transaction })
    }

    /// Returns the texts to send. Postgres makes a transaction of the statements in one text.
    pub(super) fn texts(&self) -> Vec<String> {
        let texts = self.statements.iter().map(|statement| statement.text);
        if self.has_transaction { vec![texts.collect()] } else { texts.map(Into::into).collect() }
    }

    /// Returns `true` if it turns SQLite's foreign keys off, or drops a table. With them on, that would
    /// delete the rows that refer to it.
    pub(super) fn needs_foreign_keys_off(&self) -> bool {
        let turns_off = |one: &SqlStatement<'_>| {
            one.names().any(|name| name == "foreign_keys")
                && one.names().any(|name| ["off", "0", "false", "no"].contains(&&*name))
        };
        let temporary: Vec<_> = self.statements.iter().filter_map(temporary_table).collect();
        self.statements.iter().any(|one| one.starts_with(&["PRAGMA"]) && turns_off(one))
            || self.statements.iter().filter_map(dropped_table).any(|name| !temporary.contains(&name))
    }

    /// Returns `true` if it renames a table and then drops it. By default, SQLite would make other tables refer to the new name.
    pub(super) fn renames_old_table(&self) -> bool {
        let mut renamed = Vec::new();
        self.statements.iter().any(|one| {
            renamed.extend(one.names().next_back().filter(|_| one.contains("RENAME TO")));
            dropped_table(one).is_some_and(|name| renamed.contains(&name))
        })
    }

    /// Returns `true` if it may create an index of this name.
    pub(super) fn creates_index(&self, index: &str) -> bool {
        let mut creates =
            self.statements.iter().filter(|one| one.starts_with(&["CREATE INDEX", "CREATE UNIQUE"]));
        creates.any(|one| one.names().any(|name| name == index.to_lowercase()))
    }
}

fn dropped_table(statement: &SqlStatement<'_>) -> Option<String> {
    statement.names().next_back().filter(|_| statement.starts_with(&["DROP TABLE"]))
}

fn temporary_table(statement: &SqlStatement<'_>) -> Option<String> {
    let head = statement.names().take_while(|word| word != "(" && word != "as");
    head.last().filter(|_| statement.starts_with(&["CREATE TEMP TABLE", "CREATE TEMPORARY TABLE"]))
}

fn is_control(statement: &SqlStatement<'_>) -> bool {
    statement.starts_with(&CONTROLS) && !(statement.starts_with(&["ROLLBACK"]) && statement.contains("TO"))
}

fn problem_in_transaction(statements: &[SqlStatement<'_>]) -> Option<String> {
    let (mut is_scoped, mut scope_has_ended) = (false, false);
    for statement in statements.iter().filter(|statement| !statement.tokens.is_empty()) {
        if scope_has_ended {
            return Some(
                "a `COMMIT` ends its `SET LOCAL`, but a migration is one transaction; split it there".into(),
            );
        }
        is_scoped |= statement.starts_with(&LOCAL_SCOPES);
        scope_has_ended = is_scoped && statement.starts_with(&["COMMIT", "END"]);
        let is_known = |name: String| CONTROL_WORDS.split(' ').any(|word| word == name);
        if is_control(statement) && !statement.names().all(is_known) {
            let start = statement.tokens[..statement.tokens.len().min(3)].join(" ");
            return Some(format!(
                "`{start}` cannot run in its transaction; remove it, or add a missing semicolon"
            ));
        }
    }
    None
}

fn problem_without_transaction(statements: &[SqlStatement<'_>], is_pooled: bool) -> Option<String> {
    let last_control = statements.iter().rfind(|statement| is_control(statement));
    if last_control.is_some_and(|last| last.starts_with(&["BEGIN", "START"]) || last.contains("AND CHAIN")) {
        return Some("it leaves a transaction open; end it with `COMMIT`".into());
    }
    let changes_session = |one: &SqlStatement<'_>| {
        let sets = one.starts_with(&["SET", "CREATE TEMP", "CREATE TEMPORARY"]) || one.contains("set_config");
        sets && !one.starts_with(&["SET LOCAL", "SET TRANSACTION", "SET CONSTRAINTS"])
    };
    (is_pooled && statements.iter().any(changes_session)).then(|| {
        "it changes its session outside a transaction, and the pooler would pass that session to other clients; remove \
         `SET` and temporary tables, or connect to Postgres directly"
            .into()
    })
}
