//! Settings from all sources, before they have types.

use figment::value::Value as Parsed;

/// A value and where it came from. It has no `Debug`, because it may be a secret.
#[derive(Clone, Default)]
pub(super) struct Node {
    pub(super) value: Value,
    pub(super) origin: Origin,
}

#[derive(Clone, Default)]
pub(super) enum Value {
    /// A key without a value.
    #[default]
    Unset,
    /// The text as it was written, and what the file's format takes it for.
    Scalar(String, Literal),
    List(Vec<Node>),
    Table(Vec<(String, Node)>),
}

#[derive(Clone, Copy)]
pub(super) enum Literal {
    Text,
    Boolean(bool),
    Integer(i128),
    #[cfg_attr(not(feature = "yaml"), expect(dead_code, reason = "only YAML keeps a float's spelling"))]
    Float(f64),
    /// A float whose spelling the parser has dropped: `1.10` and `1.1` are the same.
    RoundedFloat(f64),
}

/// The source of a value. A greater one overrides a smaller one.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Fallback,
    #[default]
    File,
    Rule(String),
    Variable(String),
    Flag,
}

impl Node {
    pub(super) fn text(text: impl Into<String>, origin: &Origin) -> Self {
        Self { value: Value::Scalar(text.into(), Literal::Text), origin: origin.clone() }
    }

    pub(super) fn parsed(parsed: Parsed, origin: &Origin) -> Self {
        let value = match parsed {
            Parsed::Empty(..) => Value::Unset,
            Parsed::String(_, text) => Value::Scalar(text, Literal::Text),
            Parsed::Char(_, c) => Value::Scalar(c.to_string(), Literal::Text),
            Parsed::Bool(_, on) => Value::Scalar(on.to_string(), Literal::Boolean(on)),
            Parsed::Num(_, number) => {
                let unsigned = number.to_u128().and_then(|whole| i128::try_from(whole).ok());
                if let Some(whole) = number.to_i128().or(unsigned) {
                    Value::Scalar(whole.to_string(), Literal::Integer(whole))
                } else {
                    let float = number.to_f64().unwrap_or(f64::NAN);
                    Value::Scalar(float.to_string(), Literal::RoundedFloat(float))
                }
            }
            Parsed::Array(_, items) => {
                Value::List(items.into_iter().map(|item| Self::parsed(item, origin)).collect())
            }
            Parsed::Dict(_, entries) => Value::Table(
                entries.into_iter().map(|(key, item)| (key, Self::parsed(item, origin))).collect(),
            ),
        };
        Self { value, origin: origin.clone() }
    }

    /// Wraps this node in the tables of a dotted key.
    pub(super) fn at(self, key: &str) -> Self {
        key.rsplit('.').fold(self, |node, name| Self {
            origin: node.origin.clone(),
            value: Value::Table(vec![(name.to_owned(), node)]),
        })
    }

    /// Overrides this node. Tables are merged, and anything else is replaced.
    pub(super) fn merge(&mut self, over: Self) {
        match (&mut self.value, over.value) {
            (_, Value::Unset) => return,
            (Value::Table(entries), Value::Table(others)) => {
                // Two spellings of a key in one source stay apart, so that they are reported as a duplicate.
                let mut unmatched: Vec<_> = (0..entries.len()).collect();
                for (key, node) in others {
                    match unmatched.iter().position(|&at| same(&entries[at].0, &key)) {
                        Some(found) => entries[unmatched.remove(found)].1.merge(node),
                        None => entries.push((key, node)),
                    }
                }
            }
            (value, other) => *value = other,
        }
        self.origin = over.origin;
    }

    /// Returns the node of a dotted key, if it has a value.
    pub(super) fn find(&self, key: &str) -> Option<&Self> {
        let found = key.split('.').try_fold(self, |node, name| match &node.value {
            Value::Table(entries) => entries.iter().find(|(key, _)| same(key, name)).map(|(_, node)| node),
            _ => None,
        });
        found.filter(|node| !matches!(node.value, Value::Unset))
    }

    /// Removes the node of a dotted key.
    pub(super) fn take(&mut self, key: &str) -> Option<Self> {
        let Value::Table(entries) = &mut self.value else { return None };
        let (name, rest) = key.split_once('.').map_or((key, None), |(name, rest)| (name, Some(rest)));
        let at = entries.iter().position(|(key, _)| same(key, name))?;
        match rest {
            Some(rest) => entries[at].1.take(rest),
            None => Some(entries.remove(at).1),
        }
    }
}

/// Compares two names without regard to case, `_` and `-`.
pub(super) fn same(a: &str, b: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.trim().bytes().filter(|byte| !b"_-".contains(byte)).map(|byte| byte.to_ascii_lowercase())
    }
    letters(a).eq(letters(b))
}
