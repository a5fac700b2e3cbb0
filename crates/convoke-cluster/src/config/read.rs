use std::path::{Path, PathBuf};

use convoke_core::config_file;
use figment::{
    Figment,
    providers::Serialized,
    value::{Dict, Value},
};

use super::{Config, file::ConfigFile};
use crate::Error;

/// The beginning of the names of variables that this crate reads.
const PREFIX: &str = "CONVOKE_";
/// Between the parts of a key in the name of a variable.
const SEPARATOR: &str = "__";
/// Longer than any configuration.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

impl Config {
    /// Reads a configuration file: YAML if the path ends in `.yaml` or `.yml`, and TOML otherwise. You can
    /// omit the extension.
    ///
    /// # Errors
    /// Returns all problems together, each with its key and its fix.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, Error> {
        Self::from_sources(Some(path.as_ref()), [])
    }

    /// Reads the configuration from environment variables, such as `CONVOKE_CLUSTER__NODE_ID` or
    /// `CONVOKE_RAFT__PERSISTENCE__STRATEGY`.
    ///
    /// A variable's name is the file key in upper case, with two underscores between its parts. Lists are
    /// comma-separated. `Cluster__LocalNodeEndpoint` and `Cluster__Members__0` are also accepted.
    ///
    /// # Errors
    /// The same as [`from_file`](Self::from_file).
    pub fn from_env() -> Result<Self, Error> {
        Self::from_sources(None, variables())
    }

    /// Reads a configuration file, and applies environment variables on top.
    ///
    /// # Errors
    /// The same as [`from_file`](Self::from_file).
    pub fn from_file_and_env(path: impl AsRef<Path>) -> Result<Self, Error> {
        Self::from_sources(Some(path.as_ref()), variables())
    }

    /// Reads an optional configuration file, and applies the given variables on top.
    ///
    /// # Errors
    /// The same as [`from_file`](Self::from_file).
    pub fn from_sources(
        file: Option<&Path>,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, Error> {
        let mut figment = Figment::new();
        if let Some(path) = file {
            figment = figment.merge(Serialized::defaults(read(&located(path))?));
        }
        for (name, text) in variables {
            if let Some(key) = key(&name) {
                let value: Value =
                    text.parse().unwrap_or_else(|never: std::convert::Infallible| match never {});
                figment = figment.merge(Serialized::default(&key, value));
            }
        }
        let file: ConfigFile = figment.extract().map_err(|error| {
            let problems = config_file::problems(error).join("\n- ");
            Error::config(format!("invalid cluster configuration:\n- {problems}"))
        })?;
        file.config()
    }
}

fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(|(name, text)| Some((name.into_string().ok()?, text.into_string().ok()?)))
}

/// The key of a variable that is ours.
fn key(name: &str) -> Option<String> {
    let ours = name.strip_prefix(PREFIX).or_else(|| name.starts_with("Cluster__").then_some(name))?;
    let key = ours.to_lowercase().replace(SEPARATOR, ".");
    (key.starts_with("cluster.") || key.starts_with("raft.")).then_some(key)
}

/// The file that is meant.
fn located(path: &Path) -> PathBuf {
    let endings = ["toml", "yaml", "yml"].iter().map(|ending| path.with_extension(ending));
    let named = path.extension().is_some() || path.is_file();
    let found = if named { None } else { endings.into_iter().find(|path| path.is_file()) };
    found.unwrap_or_else(|| path.to_owned())
}

fn read(path: &Path) -> Result<Dict, Error> {
    let unreadable = |why: &dyn std::fmt::Display| {
        Error::config(format!("failed to read the cluster configuration {}: {why}", path.display()))
    };
    let bytes = std::fs::metadata(path).map_err(|error| unreadable(&error))?.len();
    if bytes > FILE_BYTES_MAX {
        return Err(unreadable(&format!("the file has {bytes} bytes, and the limit is {FILE_BYTES_MAX}")));
    }
    let text = std::fs::read_to_string(path).map_err(|error| unreadable(&error))?;
    let read = match path.extension().and_then(|ending| ending.to_str()) {
        Some("yaml" | "yml" | "json") => yaml(&text),
        _ => config_file::toml(&text),
    };
    read.map_err(|why| unreadable(&why))
}

fn yaml(text: &str) -> Result<Dict, String> {
    serde_saphyr::from_str(text).map_err(|error| {
        let line = error.location().and_then(|at| usize::try_from(at.line()).ok());
        config_file::unread(text, line.unwrap_or(1), ':')
    })
}
