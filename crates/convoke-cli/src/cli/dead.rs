//! The flags of `dead`.
use std::{num::NonZeroU32, time::Duration};

use clap::{Args, Subcommand};
use convoke_core::{
    backend::duration,
    dead_letter::{DEAD_LETTER_PAGE_MAX, DeadLetterFilter},
};

use crate::CommandFailure;

/// The subcommands of `dead`.
#[derive(Debug, Subcommand)]
pub enum DeadCommand {
    /// Lists dead letters, oldest first.
    List {
        /// The filters.
        #[command(flatten)]
        filter: DeadFilter,
        /// The page.
        #[command(flatten)]
        page: ListFlags,
    },
    /// Shows a dead letter's payload, headers and errors.
    Show {
        /// The dead letter's number, as shown by `list`.
        number: u64,
    },
    /// Replays dead letters to the handler that failed. A dead letter whose node is not running stays until that node is back.
    Replay(BulkFlags),
    /// Deletes dead letters permanently.
    Drop(BulkFlags),
}

impl DeadCommand {
    /// Returns the dead letters that the command selects, or all of them for `show`.
    pub(crate) fn which(&self) -> Result<LetterSelection, CommandFailure> {
        match self {
            Self::Replay(flags) | Self::Drop(flags) => flags.which(),
            Self::List { filter, .. } => Ok(LetterSelection::Matching(filter.letters())),
            Self::Show { .. } => Ok(LetterSelection::Matching(DeadLetterFilter::all())),
        }
    }
}

/// The filters that select dead letters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub struct DeadFilter {
    /// Only dead letters of this service.
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    /// Only messages with this wire name, such as orders.placed.v1.
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Only dead letters of this handler, such as Orders::place.
    #[arg(long, value_name = "HANDLER")]
    pub handler: Option<String>,
    /// Only dead letters of this node.
    #[arg(long, value_name = "ID")]
    pub node: Option<String>,
    /// Only dead letters older than this: 90s, 30m, 12h, 7d.
    #[arg(long, value_name = "AGE", value_parser = age)]
    pub older_than: Option<Duration>,
    /// Only dead letters newer than this.
    #[arg(long, value_name = "AGE", value_parser = age)]
    pub younger_than: Option<Duration>,
}

/// The pagination flags.
#[derive(Debug, Clone, Args)]
pub struct ListFlags {
    /// The maximum number to list, up to 1000.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = limit)]
    pub limit: usize,
    /// Starts after this number, as shown at the end of the previous page.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    pub after: u64,
}

/// The flags of `dead replay` and `dead drop`.
#[derive(Debug, Clone, Default, Args)]
pub struct BulkFlags {
    /// The dead letters' numbers, as shown by `list`. Default: all that match the filters. Without numbers or filters, `--yes`
    /// is required.
    pub numbers: Vec<u64>,
    /// The filters.
    #[command(flatten)]
    pub filter: DeadFilter,
    /// Counts the dead letters without changing anything.
    #[arg(long)]
    pub dry_run: bool,
    /// The maximum number of dead letters per second.
    #[arg(long, value_name = "N")]
    pub rate: Option<NonZeroU32>,
    /// Confirms that you mean all dead letters in the namespace, if you give no number or filter.
    #[arg(long)]
    pub yes: bool,
}

/// The dead letters that a bulk command applies to.
#[derive(Debug, Clone)]
pub enum LetterSelection {
    /// The dead letters with these numbers.
    Numbers(Vec<u64>),
    /// The dead letters that match the filter when the command starts.
    Matching(DeadLetterFilter),
}

impl LetterSelection {
    pub(crate) fn service(&self) -> Option<&str> {
        if let Self::Matching(filter) = self { filter.service.as_deref() } else { None }
    }
}

fn age(text: &str) -> Result<Duration, String> {
    duration::parse(text).ok_or_else(|| "write it like 90s, 30m, 12h or 7d".to_owned())
}

pub(super) fn limit(text: &str) -> Result<usize, String> {
    let fits = |limit: &usize| (1..=DEAD_LETTER_PAGE_MAX).contains(limit);
    text.parse().ok().filter(fits).ok_or_else(|| format!("must be from 1 to {DEAD_LETTER_PAGE_MAX}"))
}

impl DeadFilter {
    pub(crate) fn letters(&self) -> DeadLetterFilter {
        let mut filter = DeadLetterFilter::all();
        filter.service.clone_from(&self.service);
        filter.name.clone_from(&self.name);
        filter.handler.clone_from(&self.handler);
        filter.node.clone_from(&self.node);
        (filter.older_than, filter.younger_than) = (self.older_than, self.younger_than);
        filter
    }
}

impl BulkFlags {
    /// Returns the selected dead letters.
    ///
    /// # Errors
    /// Returns an error if both numbers and filters are given, or if neither is given without `--yes`.
    pub fn which(&self) -> Result<LetterSelection, CommandFailure> {
        let filtered = self.filter != DeadFilter::default();
        match (&*self.numbers, filtered) {
            ([], false) if !self.yes && !self.dry_run => Err(CommandFailure::usage(
                "this would affect all dead letters in the namespace: give numbers or filters, or confirm \
                 with --yes; --dry-run counts them",
            )),
            ([], _) => Ok(LetterSelection::Matching(self.filter.letters())),
            (numbers, false) => Ok(LetterSelection::Numbers(numbers.to_vec())),
            (_, true) => Err(CommandFailure::usage("give numbers or filters, not both")),
        }
    }
}
