//! Reads a program's settings from a TOML, YAML or JSON file, environment variables and flags. Errors name the
//! line, key or variable but never the value, which may be a secret.
//!
//! ```
//! use convoke_core::config_file::{Reader, SecretText, Variables};
//!
//! #[derive(Debug, Default, serde::Deserialize)]
//! #[serde(default, deny_unknown_fields)]
//! struct Settings {
//!     password: SecretText,
//!     body_bytes_max: u64,
//! }
//!
//! // A program passes `std::env::vars_os()`.
//! let variables = Variables::new([("SHOP_BODY_BYTES_MAX", "64 MiB")]);
//! let settings: Settings = Reader::new(&variables).file(variables.path("SHOP_CONFIG")).prefix("SHOP_").read()?;
//! assert_eq!(settings.body_bytes_max, 64 << 20);
//! # Ok::<(), String>(())
//! ```
//!
//! If you merge sources with `figment` yourself, [`toml`] and [`problems`] keep values out of its errors.

#[cfg(feature = "clap")]
mod arguments;
mod file;
mod mismatch;
mod reader;
mod secret;
#[cfg(all(test, feature = "yaml"))]
mod tests;
mod tree;
mod typed;
mod variables;
#[cfg(feature = "yaml")]
mod yaml;
#[cfg(not(feature = "yaml"))]
mod yaml {
    pub(super) fn parse(_: &str) -> Result<super::tree::Node, String> {
        Err("this program reads only TOML; for YAML and JSON, build it with Convoke's feature `yaml`"
            .to_owned())
    }
}

pub use file::read_text;
pub use reader::Reader;
pub use secret::SecretText;
pub use variables::Variables;

use figment::{
    Error,
    error::Kind,
    providers::{Format as _, Toml},
    value::Dict,
};

/// Parses TOML.
///
/// # Errors
/// The error names the invalid line and its key.
pub fn toml(text: &str) -> Result<Dict, String> {
    Toml::from_str(text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let line = before.matches('\n').count() + 1;
        if error.message().starts_with("duplicate key") {
            return format!("line {line}: duplicate key or table");
        }
        unread(text, line, '=')
    })
}

/// Formats an error for an invalid line. `line` starts at 1, and `mark` is the character that ends the key.
#[must_use]
pub fn unread(text: &str, line: usize, mark: char) -> String {
    let content = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    let key = key(content, mark);
    let cause = if content.split_once('"').is_some_and(|(_, quoted)| quoted.contains('\\')) {
        "has a backslash in double quotes, where it starts an escape; double it, or use single quotes or forward slashes"
    } else if content.starts_with("```") {
        "is a Markdown code fence; remove it"
    } else if content.contains(['“', '”', '„', '‘', '’']) {
        "has typographic quotes; use straight ones"
    } else if content.contains('\u{a0}') {
        "has a no-break space; use an ordinary one"
    } else if mark == ':' {
        "cannot be read; check the indentation, quotes, commas and brackets here and on the previous line"
    } else if key.is_some() {
        "cannot be read; put strings in quotes, and close each quote and bracket"
    } else {
        "cannot be read: is a bracket, a quote or `=` missing?"
    };
    match key {
        Some(key) => format!("line {line}: the value of `{key}` {cause}"),
        None => format!("line {line} {cause}"),
    }
}

/// Checks a namespace. Call it before you derive other settings from the namespace, so that the error names it.
///
/// # Errors
/// The error quotes the namespace and lists the allowed characters.
pub fn check_namespace(namespace: &str) -> Result<(), String> {
    if super::is_name(namespace) {
        return Ok(());
    }
    Err(format!("the namespace {namespace:?} is invalid: use 1 to 64 letters, digits, `-` and `_`"))
}

/// The key of a line, if a value follows it. Without one, the line may be a secret in base64, which ends with `=` as well.
fn key(line: &str, mark: char) -> Option<&str> {
    let (key, value) = line.split_once(mark)?;
    let (key, value) = (key.trim(), value.trim());
    let plain = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    let is_key = !key.is_empty() && key.chars().all(plain) && !value.is_empty() && !value.starts_with(mark);
    is_key.then_some(key)
}

/// Lists all problems in a `figment` error, each with its full key.
#[must_use]
pub fn problems(error: Error) -> Vec<String> {
    error.into_iter().map(|error| problem(&error)).collect()
}

fn problem(error: &Error) -> String {
    let path = error.path.join(".");
    match &error.kind {
        Kind::UnknownField(_, known) => {
            format!("unknown key `{path}` (expected one of: {})", known.join(", "))
        }
        kind if path.is_empty() => without_value(kind),
        kind => format!("`{path}`: {}", without_value(kind)),
    }
}

fn without_value(kind: &Kind) -> String {
    match kind {
        Kind::InvalidType(_, expected) | Kind::InvalidValue(_, expected) => format!("expected {expected}"),
        Kind::UnknownVariant(_, known) => format!("expected one of {}", known.join(", ")),
        Kind::ISizeOutOfRange(_) | Kind::USizeOutOfRange(_) => "the number is out of range".to_owned(),
        Kind::Unsupported(_) | Kind::UnsupportedKey(..) => {
            "this type of value is not supported here".to_owned()
        }
        kind => kind.to_string(),
    }
}
