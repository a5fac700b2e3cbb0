//! The flags of `convoke group`.
use clap::Subcommand;
use jiff::Timestamp;

/// What to do with consumer groups.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// Shows each group's nodes, its backlog, and the time up to which it has settled events.
    Status {
        /// Shows this service only.
        #[arg(long, value_name = "NAME")]
        service: Option<String>,
    },
    /// Makes a group read events again from an earlier time, after you have restored its store from a backup.
    ///
    /// Events that the store still records as handled are skipped, so choose a time well before the backup. Dead-lettered
    /// events run again. The group's nodes may be running or stopped.
    Rewind {
        /// The service that the group belongs to.
        service: String,
        /// The name of the group.
        group: String,
        /// The time to go back to, with its offset, such as 2026-03-01T04:00:00Z.
        #[arg(long, value_name = "TIME")]
        to: Timestamp,
    },
    /// Without NATS, ends the subscriptions of a group that no process reads, and deletes their waiting events.
    Forget {
        /// The service that has had the group.
        service: String,
        /// The name of the group, or `history:` and a wire name to stop keeping that event.
        group: String,
        /// Confirms that the group is never to get those events.
        #[arg(long, required = true)]
        yes: bool,
    },
}
