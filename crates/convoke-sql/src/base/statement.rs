//! SQL that is written once for all databases.
use std::sync::{Arc, OnceLock};

use convoke_core::backend::sync::Mutex;

/// The SQL fragments in which databases differ.
#[derive(Debug, Clone, Copy)]
pub struct Dialect {
    /// Tells the texts of one database from those of another.
    pub(crate) index: usize,
    /// The time of the database in milliseconds since 1970.
    pub(crate) now: &'static str,
    /// The type of columns that hold bytes.
    pub(crate) bytes: &'static str,
    /// The type of a primary key that the database assigns in increasing order, and never uses again.
    pub(crate) serial: &'static str,
    /// Follows the creation of `convoke_queue`.
    pub(crate) pad_queue: &'static str,
    /// Creates the function `convoke_commit`, if the database has functions.
    pub(crate) commit_function: &'static str,
    /// The elements of `$3`, a list of numbers as JSON.
    pub(crate) numbers: &'static str,
    /// Selects the column `id` from `$3`, a list of hexadecimal strings in JSON.
    pub(crate) ids: &'static str,
    /// Takes a lock, so that two nodes do not create the tables at once.
    pub(crate) schema_lock: &'static str,
    /// Makes the current transaction see what others commit while it runs.
    pub(crate) plain_isolation: &'static str,
    /// A table with the columns `place`, `start` and `size`, from `$3`, a list of such triples as JSON.
    pub(crate) packed_rows: &'static str,
    /// The table `names`, whose column `value` has the elements of `$2`, a list of texts as JSON.
    pub(crate) names: &'static str,
    /// A table whose column `value` has the elements of `$3`, a list of lists as JSON.
    pub(crate) lists: &'static str,
    /// The table `entries`, with the index (`place`) and the bytes (`entry`) of each hexadecimal string in `{list}`.
    pub(crate) entries: &'static str,
    /// True if a subquery in `FROM` can refer to an earlier table.
    pub(crate) has_lateral: bool,
    /// Makes the current transaction create tables in the schema that has Convoke's other tables.
    pub(crate) beside_tables: &'static str,
    /// Precedes the commit of a projection's batch, and fails if a handler has ended the transaction.
    pub(crate) end_batch: &'static str,
    /// Returns the approximate number of kept events, and their bytes.
    pub(crate) history_size: &'static str,
    /// Locks the rows of a `SELECT`, and leaves out those that another transaction has locked.
    pub(crate) skip_locked: &'static str,
    /// Stand before and behind a statement that ends in a list of columns or tables, and have it wait for no disk.
    pub(crate) unsynced: Option<[&'static str; 2]>,
}

/// The number of databases that there are dialects for.
const DIALECTS: usize = 2;

/// A statement in which `{now}` and the like stand for the words of a database.
#[derive(Debug)]
pub(crate) struct Statement {
    template: &'static str,
    texts: [OnceLock<String>; DIALECTS],
    unsynced: [OnceLock<String>; DIALECTS],
    /// One text for each schema in which this process has stores.
    qualified: Mutex<Vec<(Arc<str>, &'static str)>>,
}

impl Statement {
    pub(crate) const fn new(template: &'static str) -> Self {
        Self {
            template,
            texts: [const { OnceLock::new() }; DIALECTS],
            unsynced: [const { OnceLock::new() }; DIALECTS],
            qualified: Mutex::new(Vec::new()),
        }
    }

    /// The statement as a database reads it.
    pub(crate) fn text(&'static self, dialect: &Dialect) -> &'static str {
        self.texts[dialect.index].get_or_init(|| {
            let words = [
                ("{commit_function}", dialect.commit_function),
                ("{now}", dialect.now),
                ("{bytes}", dialect.bytes),
                ("{serial}", dialect.serial),
                ("{pad_queue}", dialect.pad_queue),
                ("{schema_lock}", dialect.schema_lock),
                ("{skip_locked}", dialect.skip_locked),
                ("{packed_rows}", dialect.packed_rows),
                ("{numbers}", dialect.numbers),
                ("{ids}", dialect.ids),
                ("{names}", dialect.names),
                ("{lists}", dialect.lists),
                ("{entries}", dialect.entries),
            ];
            words.into_iter().fold(self.template.to_owned(), |text, (word, by)| text.replace(word, by))
        })
    }

    /// The statement with the schema before the name of each table. Only Postgres has schemas.
    pub(crate) fn text_in(&'static self, dialect: &Dialect, schema: Option<&Arc<str>>) -> &'static str {
        let Some(schema) = schema else { return self.text(dialect) };
        let mut qualified = self.qualified.lock();
        if let Some((_, text)) = qualified.iter().find(|(known, _)| known == schema) {
            return text;
        }
        let text = self.text(dialect).replace("convoke_", &format!("{schema}.convoke_")).leak();
        qualified.push((Arc::clone(schema), text));
        text
    }

    /// The statement as one that waits for no disk. `None`: the transaction around it decides that.
    pub(crate) fn unsynced_text(&'static self, dialect: &Dialect) -> Option<&'static str> {
        let [before, behind] = dialect.unsynced?;
        let text = self.unsynced[dialect.index].get_or_init(|| {
            // A statement has one `WITH`.
            let text = self.text(dialect);
            let rest = text.strip_prefix("WITH ").map_or_else(|| text.to_owned(), |rest| format!(", {rest}"));
            [before.trim_end(), " ", &rest, behind].concat()
        });
        Some(text)
    }
}
