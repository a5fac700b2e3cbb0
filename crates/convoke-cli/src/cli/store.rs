//! The flags of `convoke store`.
use clap::Subcommand;

use super::database::DatabaseFlag;

/// What to do with a store.
#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    /// Confirms that a service's store and this NATS belong together, after one of them was replaced or lost its data.
    ///
    /// The store is the database if one is given, or else Redis. It fails while a node of the previous
    /// pairing is running.
    Adopt {
        /// The service that uses the store.
        #[arg(long, value_name = "NAME")]
        service: String,
        #[command(flatten)]
        database: DatabaseFlag,
        /// Confirms that the service runs without NATS from now on.
        #[arg(long)]
        without_broker: bool,
        /// Confirms that the service keeps its store in NATS itself.
        #[arg(long, conflicts_with = "without_broker")]
        in_nats: bool,
    },
}
