//! How a command ends: its error and its exit code.
use std::{fmt, process::ExitCode};

use convoke_core::backend::store::{StoreError, StoreErrorKind};
use serde_json::{Map, Value};

/// The exit code of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Success: 0.
    Fine,
    /// The command failed, or a check found a problem: 1.
    Failed,
    /// A usage error: 2.
    Usage,
    /// Ctrl-C stopped the command: 130.
    Interrupted,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(match exit {
            Exit::Fine => 0,
            Exit::Failed => 1,
            Exit::Usage => 2,
            Exit::Interrupted => 130,
        })
    }
}

/// The error of a failed command. Its text includes the fix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandFailure {
    usage: bool,
    text: String,
    /// The other fields of the JSON output.
    details: Map<String, Value>,
}

impl CommandFailure {
    /// A usage error.
    pub(crate) fn usage(text: impl Into<String>) -> Self {
        Self { usage: true, text: text.into(), details: Map::new() }
    }

    /// A failure of a command whose arguments were valid.
    pub(crate) fn failed(text: impl Into<String>) -> Self {
        Self { usage: false, text: text.into(), details: Map::new() }
    }

    /// Adds a field to the JSON output.
    pub(crate) fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.details.insert(name.to_owned(), value.into());
        self
    }

    /// The failure as `--output json` prints it.
    pub(crate) fn to_json(&self) -> Value {
        let mut json = self.details.clone();
        json.insert("error".to_owned(), self.text.clone().into());
        json.into()
    }

    /// The exit code of the program.
    #[must_use]
    pub fn exit(&self) -> Exit {
        if self.usage { Exit::Usage } else { Exit::Failed }
    }
}

impl fmt::Display for CommandFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for CommandFailure {}

impl From<convoke_nats::Error> for CommandFailure {
    fn from(error: convoke_nats::Error) -> Self {
        match error.kind() {
            convoke_nats::ErrorKind::Config => Self::usage(error.to_string()),
            _ => Self::failed(error.to_string()),
        }
    }
}

impl From<convoke_redis::Error> for CommandFailure {
    fn from(error: convoke_redis::Error) -> Self {
        match error.kind() {
            convoke_redis::ErrorKind::Invalid => Self::usage(error.to_string()),
            _ => Self::failed(error.to_string()),
        }
    }
}

impl From<convoke_sql::Error> for CommandFailure {
    fn from(error: convoke_sql::Error) -> Self {
        Self::failed(error.to_string())
    }
}

impl From<StoreError> for CommandFailure {
    fn from(error: StoreError) -> Self {
        match error.kind() {
            StoreErrorKind::Unavailable => {
                Self::failed(format!("the store is unavailable ({error}); run `convoke doctor`"))
            }
            _ => Self::failed(error.to_string()),
        }
    }
}
