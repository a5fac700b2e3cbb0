//! Applies the rules for variables to the `env` attributes of a `clap` command line.

use std::ffi::OsString;

use clap::{Arg, ArgAction, Command, Error, Parser, error::ErrorKind};

use super::variables::Variables;
use crate::base::text;

impl Variables {
    /// Parses a command line, with the rules of [`Variables`] for arguments that have `env`.
    ///
    /// # Errors
    /// Returns the error of `clap`, which also stands for `--help`. Call its `exit` method.
    pub fn parse<P: Parser>(
        &self,
        arguments: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Result<P, Error> {
        let mut command = self.command(P::command())?;
        let mut matches =
            command.try_get_matches_from_mut(arguments.into_iter().map(Into::<OsString>::into))?;
        P::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
    }

    /// Applies the rules of [`Variables`] to a command and its subcommands. Switches also accept `yes` and `no`
    /// from variables, and enumerated values ignore case.
    ///
    /// # Errors
    /// Returns an error if a secret is blank, or if the variable of a switch is not a boolean.
    pub fn command(&self, command: Command) -> Result<Command, Error> {
        let mut problems = Vec::new();
        let command = self.adjusted(command, &mut problems);
        match problems.first() {
            Some(problem) => Err(Error::raw(ErrorKind::InvalidValue, format!("{problem}\n"))),
            None => Ok(command),
        }
    }

    fn adjusted(&self, command: Command, problems: &mut Vec<String>) -> Command {
        let command = command.mut_args(|argument| {
            self.argument(argument.clone()).unwrap_or_else(|problem| {
                problems.push(problem);
                argument
            })
        });
        command.mut_subcommands(|command| self.adjusted(command, problems))
    }

    fn argument(&self, mut argument: Arg) -> Result<Arg, String> {
        let is_switch = matches!(argument.get_action(), ArgAction::SetTrue | ArgAction::SetFalse);
        if !is_switch && !argument.get_possible_values().is_empty() {
            argument = argument.ignore_case(true);
        }
        let Some(name) = argument.get_env().and_then(|name| name.to_str()) else { return Ok(argument) };
        let Some(raw) = self.values.get(name).and_then(|raw| raw.to_str()) else { return Ok(argument) };
        let Some(mut value) = self.get(name)? else { return Ok(argument.env(None)) };
        let written = self.written(name);
        if is_switch {
            let on = text::boolean(&value)
                .ok_or_else(|| format!("{written} is {value:?}: use `true` or `false`"))?;
            value = on.to_string();
        } else if argument.is_ignore_case_set() {
            value = value.trim().to_owned();
        }
        if value == raw && written == name {
            return Ok(argument);
        }
        // `clap` reads the environment itself, so the cleaned value becomes the default, which must be static.
        let value: &'static str = value.leak();
        let argument = argument.env(None).required(false).default_value(value);
        Ok(if is_switch { argument } else { argument.hide_default_value(true) })
    }
}
