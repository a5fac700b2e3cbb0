//! The flags of `convoke projection`.
use clap::{Args, Subcommand};

use super::database::DatabaseFlag;

/// What to do with projections.
#[derive(Debug, Subcommand)]
pub(crate) enum ProjectionCommand {
    /// Shows each projection's state, position, lag and error, including versions that no node runs any more.
    List(ProjectionFlags),
    /// Moves a stopped projection past the event or gap that stopped it. Its table then lacks that event.
    Skip {
        /// The name of the projection.
        name: String,
        #[command(flatten)]
        of: ProjectionFlags,
    },
    /// Ends the reports that a projection, or the history of an event type, is incomplete. Your tables stay as they are.
    Accept {
        /// The name of the projection.
        name: String,
        #[command(flatten)]
        of: ProjectionFlags,
    },
    /// Removes the record of a version that no node runs any more. Your tables stay as they are.
    Forget {
        /// The name of the projection.
        name: String,
        #[command(flatten)]
        of: ProjectionFlags,
        /// Confirms that no node runs this projection. A node that starts it would apply every event again.
        #[arg(long)]
        yes: bool,
    },
}

/// The flags that select a service's projections.
#[derive(Debug, Args)]
pub(crate) struct ProjectionFlags {
    /// The service that owns the projections.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: String,
    #[command(flatten)]
    pub(crate) database: DatabaseFlag,
}
