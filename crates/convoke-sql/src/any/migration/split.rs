//! Splits SQL into statements where the database would.

/// A byte order mark, which editors on Windows put at the start of a file.
pub(super) const BOM: char = '\u{feff}';

/// One statement of a migration.
pub(super) struct SqlStatement<'a> {
    /// Everything since the previous statement, including the semicolon.
    pub(super) text: &'a str,
    /// Its words, quoted strings and punctuation, without comments.
    pub(super) tokens: Vec<&'a str>,
}

impl SqlStatement<'_> {
    /// Returns `true` if its first tokens are those of one of the phrases.
    pub(super) fn starts_with(&self, phrases: &[&str]) -> bool {
        phrases.iter().any(|phrase| starts_with(&self.tokens, phrase))
    }

    pub(super) fn contains(&self, phrase: &str) -> bool {
        (0..self.tokens.len()).any(|at| starts_with(&self.tokens[at..], phrase))
    }

    /// Returns its tokens in lower case and without quotes.
    pub(super) fn names(&self) -> impl DoubleEndedIterator<Item = String> {
        self.tokens.iter().map(|token| token.trim_matches(['"', '\'', '`', '[', ']']).to_lowercase())
    }

    /// Returns `true` inside the body of a trigger or a function, whose semicolons do not end the statement.
    fn has_open_body(&self, is_postgres: bool) -> bool {
        let has_body = if is_postgres {
            self.starts_with(&["CREATE"]) && self.contains("BEGIN ATOMIC")
        } else {
            self.starts_with(&["CREATE TRIGGER", "CREATE TEMP TRIGGER", "CREATE TEMPORARY TRIGGER"])
        };
        let end = &self.tokens[self.tokens.len().saturating_sub(2)..];
        has_body && !starts_with(end, "; END") && !starts_with(end, "ATOMIC END")
    }
}

fn starts_with(tokens: &[&str], phrase: &str) -> bool {
    let mut tokens = tokens.iter();
    phrase.split(' ').all(|word| tokens.next().is_some_and(|token| token.eq_ignore_ascii_case(word)))
}

/// Returns the statements of `sql`. The last one is whatever follows the last semicolon.
pub(super) fn split(sql: &str, is_postgres: bool) -> Vec<SqlStatement<'_>> {
    let (mut statements, mut start, mut at, mut depth) = (Vec::new(), 0, 0, 0_usize);
    let mut current = SqlStatement { text: "", tokens: Vec::new() };
    while at < sql.len() {
        let token = first_token(&sql[at..], is_postgres);
        at += token.len();
        depth = (depth + usize::from(token == "(")).saturating_sub(usize::from(token == ")"));
        if token == ";" && depth == 0 && !current.has_open_body(is_postgres) {
            let tokens = std::mem::take(&mut current.tokens);
            statements.push(SqlStatement { text: &sql[start..at], tokens });
            start = at;
        } else if token.starts_with(BOM) {
            // Postgres rejects it. Only what precedes a statement is left out with it.
            start = if current.tokens.is_empty() { at } else { start };
        } else if !(token.trim_ascii().is_empty() || token.starts_with("--") || token.starts_with("/*")) {
            current.tokens.push(token);
        }
    }
    statements.push(SqlStatement { text: &sql[start..], ..current });
    statements
}

/// Returns the comment, quoted text, word or character at the start of `sql`. One that is not closed takes all the rest.
fn first_token(sql: &str, is_postgres: bool) -> &str {
    let through = |from: usize, end: &str| sql[from..].find(end).map(|at| from + at + end.len());
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '$' || !c.is_ascii();
    let length = match (sql.as_bytes(), is_postgres) {
        ([b'-', b'-', ..], _) => sql.find(|c| c == '\n' || (is_postgres && c == '\r')),
        ([b'/', b'*', ..], true) => nested_comment_length(sql.as_bytes()),
        ([b'/', b'*', ..], false) => through(2, "*/"),
        ([b'\'' | b'"', ..], _) | ([b'`', ..], false) => through(1, &sql[..1]),
        ([b'[', ..], false) => through(1, "]"),
        ([b'e' | b'E', b'\'', ..], true) => escape_string_length(sql.as_bytes()),
        ([b'$', ..], true) => match sql[1..].find(|c| c == '$' || !is_word(c)) {
            Some(tag) if sql[1 + tag..].starts_with('$') => through(tag + 2, &sql[..tag + 2]),
            _ => Some(1),
        },
        _ if sql.starts_with(BOM) => Some(BOM.len_utf8()),
        _ => sql.find(|c| !is_word(c)).map(|length| length.max(1)),
    };
    &sql[..length.unwrap_or(sql.len())]
}

fn nested_comment_length(sql: &[u8]) -> Option<usize> {
    let (mut at, mut depth) = (2, 1);
    while depth > 0 {
        (at, depth) = match sql.get(at..at + 2)? {
            b"/*" => (at + 2, depth + 1),
            b"*/" => (at + 2, depth - 1),
            _ => (at + 1, depth),
        };
    }
    Some(at)
}

fn escape_string_length(sql: &[u8]) -> Option<usize> {
    let mut at = 2;
    loop {
        at += match sql.get(at..)? {
            [b'\\', ..] | [b'\'', b'\'', ..] => 2,
            [b'\'', ..] => return Some(at + 1),
            _ => 1,
        };
    }
}
