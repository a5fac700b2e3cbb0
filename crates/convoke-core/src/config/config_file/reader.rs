use std::{fmt, marker::PhantomData, path::Path};

use figment::value::Value as Parsed;
use serde::{
    Deserializer,
    de::{DeserializeOwned, Visitor},
    forward_to_deserialize_any,
};

use super::{
    file,
    mismatch::Mismatch,
    tree::{Node, Origin, Value, same},
    typed::Typed,
    variables::Variables,
};
use crate::base::text::escaped;

/// Separates the parts of a key in the name of a variable.
const SEPARATOR: &str = "__";

/// Reads a program's settings from a file, environment variables and flags into a struct.
///
/// Each source overrides the previous one, in whatever order you add them: [`fallback`](Self::fallback),
/// [`file`](Self::file), [`prefix`](Self::prefix), [`variable`](Self::variable), [`set`](Self::set).
///
/// Keys and enum variants ignore case, `_` and `-`. A key without a value is unset. The type of each field decides
/// how its text is read: `yes` is a boolean, `2026` can be a string, `a,b` is a list, and an integer whose key
/// contains `bytes` or ends in `size` accepts `64 MiB`.
#[must_use]
pub struct Reader<T> {
    variables: Variables,
    /// The file's path after a space, for messages.
    source: String,
    file: Result<Node, String>,
    prefix: Option<String>,
    named: Vec<(String, String)>,
    aliases: Vec<(String, String)>,
    flags: Vec<Node>,
    fallbacks: Vec<Node>,
    /// The keys that another reader has taken.
    given_away: Vec<String>,
    /// The keys of a reader that was split off.
    only: Option<Vec<String>>,
    settings: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Reader<T> {
    /// Creates a reader. It uses only the variables that you select with [`prefix`](Self::prefix) and
    /// [`variable`](Self::variable).
    pub fn new(variables: &Variables) -> Self {
        Self {
            variables: variables.clone(),
            source: String::new(),
            file: Ok(Node::default()),
            prefix: None,
            named: Vec::new(),
            aliases: Vec::new(),
            flags: Vec::new(),
            fallbacks: Vec::new(),
            given_away: Vec::new(),
            only: None,
            settings: PhantomData,
        }
    }

    /// Loads a TOML, YAML or JSON file with [`read_text`](super::read_text). The extension decides the format, or
    /// else the first line. With the feature `run-lean`, YAML and JSON also need `yaml`.
    pub fn file(mut self, path: Option<impl AsRef<Path>>) -> Self {
        let Some(path) = path.as_ref().map(AsRef::as_ref) else { return self };
        self.source = format!(" {}", path.display());
        let extension = path.extension().unwrap_or_default().to_string_lossy();
        self.file = file::read_text(path)
            .and_then(|text| file::parse(&text, &extension).map_err(|why| self.invalid(why)));
        self
    }

    /// Uses TOML text in place of a file.
    pub fn toml(mut self, text: &str) -> Self {
        self.file = file::parse(text, "toml").map_err(|why| self.invalid(why));
        self
    }

    /// Lets a variable override any key. Its name is the prefix and the key, with `__` between the key's parts:
    /// `CONVOKE_HTTP__DRAIN_DELAY`. A name that contains `__` needs no prefix: `Cluster__Members__0`.
    ///
    /// A variable is used only if the first part of its key is a field of `T`.
    pub fn prefix(mut self, prefix: &str) -> Self {
        self.prefix = Some(prefix.to_owned());
        self
    }

    /// Lets the variable with this name override a dotted key.
    pub fn variable(mut self, name: &str, key: &str) -> Self {
        self.named.push((name.to_owned(), key.to_owned()));
        self
    }

    /// Accepts another name for a dotted key, in every source.
    pub fn alias(mut self, alias: &str, key: &str) -> Self {
        self.aliases.push((alias.to_owned(), key.to_owned()));
        self
    }

    /// Overrides a dotted key, for example with a command-line flag.
    pub fn set(mut self, key: &str, value: Option<impl fmt::Display>) -> Self {
        self.flags.extend(value.map(|value| Node::text(value.to_string(), &Origin::Flag).at(key)));
        self
    }

    /// Gives a dotted key a value for when nothing else sets it. The first fallback for a key is used.
    pub fn fallback(mut self, key: &str, value: Option<impl fmt::Display>) -> Self {
        self.fallbacks.extend(value.map(|value| Node::text(value.to_string(), &Origin::Fallback).at(key)));
        self
    }

    /// Moves these dotted keys to a second reader with the same sources, so that two structs can share one file.
    pub fn split<U>(&mut self, keys: &[&str]) -> Reader<U> {
        let keys: Vec<_> = keys.iter().map(|&key| key.to_owned()).collect();
        let given_away = self.given_away.clone();
        self.given_away.extend_from_slice(&keys);
        Reader {
            variables: self.variables.clone(),
            source: self.source.clone(),
            file: self.file.clone(),
            prefix: self.prefix.clone(),
            named: self.named.clone(),
            aliases: self.aliases.clone(),
            flags: self.flags.clone(),
            fallbacks: self.fallbacks.clone(),
            given_away,
            only: Some(keys),
            settings: PhantomData,
        }
    }

    /// Merges the sources into the settings.
    ///
    /// # Errors
    /// The error names the file, line, key or variable. It never contains a value.
    pub fn read(&self) -> Result<T, String> {
        T::deserialize(Typed { key: "", node: &self.merged()? }).map_err(|why| self.invalid(why))
    }

    /// Returns the text of a dotted key. Returns `None` if it is unset, is a list or table, or a source is invalid.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<String> {
        match &self.merged().ok()?.find(key)?.value {
            Value::Scalar(text, _) => Some(text.clone()),
            _ => None,
        }
    }

    /// Returns `true` if any source sets a dotted key or something below it.
    #[must_use]
    pub fn contains(&self, key: &str) -> bool {
        self.merged().is_ok_and(|merged| merged.find(key).is_some())
    }

    /// Returns the variables that have the prefix but belong to no key. They may be misspelled.
    #[must_use]
    pub fn unused(&self) -> Vec<String> {
        let Some(prefix) = &self.prefix else { return Vec::new() };
        let names = self.variables.values.keys().filter(|name| name.starts_with(prefix));
        names
            .filter(|name| !self.is_named(name) && self.key_of(name).is_none())
            .map(|name| escaped(name))
            .collect()
    }

    fn is_named(&self, variable: &str) -> bool {
        self.named.iter().any(|(name, _)| name == variable)
    }

    /// Returns the key that the prefix rule gives a variable.
    fn key_of(&self, name: &str) -> Option<String> {
        let rest =
            name.strip_prefix(self.prefix.as_ref()?).or_else(|| name.contains(SEPARATOR).then_some(name))?;
        let key = rest.to_lowercase().replace(SEPARATOR, ".");
        let first = key.split('.').next()?;
        let mut fields: &[&str] = &[];
        let _ = T::deserialize(FieldNames(&mut fields)); // always fails, after it has stored the names
        let aliases = self.aliases.iter().filter_map(|(alias, _)| alias.split('.').next());
        let is_ours = fields.iter().copied().chain(aliases).any(|field| same(field, first));
        (is_ours && !self.is_named(name)).then_some(key)
    }

    fn merged(&self) -> Result<Node, String> {
        let written = |name| self.variables.written(name).to_owned();
        let mut layers: Vec<_> = self.fallbacks.iter().rev().cloned().collect();
        layers.push(self.file.clone()?);
        let mut ruled: Vec<_> =
            self.variables.values.keys().filter_map(|name| Some((name, self.key_of(name)?))).collect();
        ruled.sort_by_key(|(name, _)| self.prefix.as_ref().is_some_and(|prefix| name.starts_with(prefix)));
        for (name, key) in ruled {
            let text = self.variables.get(name)?;
            layers
                .extend(text.map(|text| Node::text(unquoted(&text), &Origin::Rule(written(name))).at(&key)));
        }
        for (name, key) in &self.named {
            let text = self.variables.get(name)?;
            layers.extend(text.map(|text| Node::text(text, &Origin::Variable(written(name))).at(key)));
        }
        let mut merged = Node::default();
        for mut layer in layers.into_iter().chain(self.flags.iter().cloned()) {
            for (alias, key) in &self.aliases {
                let Some(node) = layer.take(alias) else { continue };
                if layer.find(key).is_some() && !matches!(node.value, Value::Unset) {
                    return Err(
                        self.invalid(format_args!("`{alias}` is another name for `{key}`; set only one"))
                    );
                }
                layer.merge(node.at(key));
            }
            merged.merge(layer);
        }
        self.given_away.iter().for_each(|key| drop(merged.take(key)));
        let Some(keys) = &self.only else { return Ok(merged) };
        let mut part = Node::default();
        keys.iter().filter_map(|key| Some(merged.take(key)?.at(key))).for_each(|node| part.merge(node));
        Ok(part)
    }

    fn invalid(&self, why: impl fmt::Display) -> String {
        escaped(&format!("invalid configuration{}: {why}", self.source))
    }
}

/// Removes the spaces and double quotes around a value, which Compose and `docker --env-file` pass on.
fn unquoted(text: &str) -> String {
    let text = text.trim();
    match text.starts_with('"').then(|| text.parse()) {
        Some(Ok(Parsed::String(_, inner))) => inner,
        _ => text.to_owned(),
    }
}

impl<T> fmt::Debug for Reader<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader")
            .field("file", &self.source.trim())
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}

/// Asks a struct's `Deserialize` for the names of its fields.
struct FieldNames<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for FieldNames<'_> {
    type Error = Mismatch;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Mismatch> {
        Err(Mismatch::expected("a struct"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        *self.0 = fields;
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}
