//! The flags of `convoke erase`.
use clap::Args;

/// The key to erase.
#[derive(Debug, Args)]
pub(crate) struct EraseFlags {
    /// The key of the messages, such as customer-7.
    #[arg(long, value_name = "KEY")]
    pub(crate) key: String,
    /// The key's tenant, if the services have tenants.
    #[arg(long, value_name = "NAME")]
    pub(crate) tenant: Option<String>,
    /// Asks only this service, instead of all that are running.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// Erases. Without it, the command only shows what it would remove.
    #[arg(long)]
    pub(crate) yes: bool,
}
