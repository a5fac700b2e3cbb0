//! Compares a service's message contracts with a saved file.
mod alternative;
mod compatibility;
#[cfg(test)]
mod tests;

use std::{fmt, fs, io::ErrorKind, path::Path};

use convoke_core::description::{Contracts, Description};
use serde::Serialize;
use serde_json::Value;

use crate::{CommandFailure, cli::ContractsFlags, describe};

/// The result of a comparison.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ContractChanges {
    /// A description of each breaking change.
    pub breaking: Vec<String>,
    /// True if `--write` would change the file.
    pub outdated: bool,
    /// The names of the messages that are not in the file.
    pub new: Vec<String>,
}

/// Compares a service with its contracts file, or writes that file.
///
/// # Errors
/// Returns an error if there is no description, or if the file cannot be read or written.
pub async fn check(flags: &ContractsFlags) -> Result<ContractChanges, CommandFailure> {
    let Description { contracts, handlers, keeps, .. } = describe::read(&flags.source, None).await?;
    let read_back: Vec<_> =
        handlers.iter().map(|handler| &*handler.name).chain(keeps.iter().map(|name| &**name)).collect();
    let now = without_descriptions(&contracts);
    let path = &flags.contracts;
    if flags.write {
        let text = serde_json::to_string_pretty(&now).expect("it is JSON already") + "\n";
        let failed = |error| CommandFailure::failed(format!("failed to write {}: {error}", path.display()));
        fs::write(path, text).map_err(failed)?;
        return Ok(ContractChanges::default());
    }
    let kept = read(path)?;
    let new = contracts.messages.keys().filter(|name| !kept.messages.contains_key(*name));
    Ok(ContractChanges {
        breaking: compatibility::breaking(&kept, &contracts, &read_back),
        outdated: without_descriptions(&kept) != now,
        new: new.cloned().collect(),
    })
}

fn read(path: &Path) -> Result<Contracts, CommandFailure> {
    let shown = path.display();
    let json = describe::read_file(path).map_err(|failure| match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            CommandFailure::failed(format!("{shown} does not exist; create it with --write"))
        }
        _ => failure,
    })?;
    serde_json::from_str(&json).map_err(|error| {
        CommandFailure::failed(format!(
            "{shown} is not a contracts file ({error}); repair it, or restore it from version control"
        ))
    })
}

/// The contracts without descriptions, as the file keeps them: a better word in a description changes no contract.
fn without_descriptions(contracts: &Contracts) -> Value {
    fn strip(value: &mut Value) {
        match value {
            Value::Object(members) => {
                members.retain(|name, member| name != "description" || !member.is_string());
                members.values_mut().for_each(strip);
            }
            Value::Array(items) => items.iter_mut().for_each(strip),
            _ => {}
        }
    }
    let mut value = serde_json::to_value(contracts).expect("contracts have text keys and no failing values");
    strip(&mut value);
    value
}

impl fmt::Display for ContractChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let new = self.new.iter().map(|name| format!("`{name}` is new"));
        let advice = match (self.breaking.is_empty(), self.outdated) {
            (true, true) => {
                Some("no breaking changes found; save the new contracts with --write".to_owned())
            }
            (false, _) => Some(
                "give each new field a default, give each changed message a new name, such as one that ends in .v2, or accept the changes with --write"
                    .to_owned(),
            ),
            (true, false) => None,
        };
        let lines: Vec<_> = self.breaking.iter().cloned().chain(new).chain(advice).collect();
        f.write_str(&lines.join("\n"))
    }
}
