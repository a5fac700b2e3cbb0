use std::{collections::BTreeMap, ffi::OsString, fmt, path::PathBuf};

use super::secret::is_secret;
use crate::base::text::escaped;

/// The environment variables that a program hands to its [`Reader`](super::Reader).
///
/// Trailing CR and LF are removed, and a blank variable counts as unset. A blank secret is an error, because a
/// secret that failed to load must not turn authentication off. A variable is a secret if its name ends in
/// `PASSWORD`, `SECRET`, `TOKEN` or `SEED`.
#[derive(Clone, Default)]
pub struct Variables {
    pub(super) values: BTreeMap<String, OsString>,
    /// The aliases that supplied values, by the names that they stand for.
    aliases: BTreeMap<String, String>,
}

impl Variables {
    /// Collects names and values, such as those of `std::env::vars_os()`.
    pub fn new(variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>) -> Self {
        let named = variables
            .into_iter()
            .map(|(name, value)| (name.into().to_string_lossy().into_owned(), value.into()));
        Self { values: named.collect(), aliases: BTreeMap::new() }
    }

    /// Accepts another name for a variable. If both are set, `name` wins.
    ///
    /// An alias that ends in `_` is a prefix: with `alias("CONVOKE_", "SHOP_")`, `CONVOKE_NODE` stands for `SHOP_NODE`.
    #[must_use]
    pub fn alias(mut self, alias: &str, name: &str) -> Self {
        let given = self.only(|given| given == alias || alias.ends_with('_') && given.starts_with(alias));
        for (given, value) in given.values {
            let name = given.replacen(alias, name, 1);
            if self.get(&name) == Ok(None) {
                self.values.insert(name.clone(), value);
                self.aliases.insert(name, given);
            }
        }
        self
    }

    /// Returns the name under which the user has set a variable.
    pub(super) fn written<'a>(&'a self, name: &'a str) -> &'a str {
        self.aliases.get(name).map_or(name, String::as_str)
    }

    /// Returns the variables whose names pass the test.
    #[must_use]
    pub fn only(&self, is_wanted: impl Fn(&str) -> bool) -> Self {
        let mut wanted = self.clone();
        wanted.values.retain(|name, _| is_wanted(name));
        wanted
    }

    /// Returns the value of a variable.
    ///
    /// # Errors
    /// Returns an error if the value is not UTF-8, or is a blank secret.
    pub fn get(&self, name: &str) -> Result<Option<String>, String> {
        let Some(value) = self.values.get(name) else { return Ok(None) };
        let text =
            value.to_str().ok_or_else(|| format!("{} is not valid UTF-8", escaped(self.written(name))))?;
        if !text.trim().is_empty() {
            Ok(Some(text.trim_end_matches(['\r', '\n']).to_owned()))
        } else if is_secret(name) {
            Err(format!("{} is empty: set it to the secret, or unset it", escaped(self.written(name))))
        } else {
            Ok(None)
        }
    }

    /// Returns the value of a variable as a path, which need not be UTF-8.
    #[must_use]
    pub fn path(&self, name: &str) -> Option<PathBuf> {
        let value = self.values.get(name)?;
        if value.to_str().is_none() {
            return Some(value.into());
        }
        self.get(name).ok().flatten().map(PathBuf::from)
    }
}

impl fmt::Debug for Variables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}
