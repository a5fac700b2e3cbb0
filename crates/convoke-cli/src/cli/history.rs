//! The flags of `convoke history`.
use clap::Args;
use uuid::Uuid;

/// The message or the key whose history is shown.
#[derive(Debug, Args)]
pub(crate) struct HistoryFlags {
    /// The ID of a message, as shown in the logs, or of any message that it caused.
    #[arg(required_unless_present = "key", conflicts_with_all = ["key", "service", "tenant"], value_parser = message_id)]
    pub(crate) id: Option<Uuid>,
    /// The key of the messages, such as an order's ID.
    #[arg(long, value_name = "KEY")]
    pub(crate) key: Option<String>,
    /// Asks this service only. Default: every running service.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// The tenant of the key, in services that have tenants.
    #[arg(long, value_name = "NAME")]
    pub(crate) tenant: Option<String>,
    /// Stops searching a service when it has found this many entries.
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub(crate) limit: usize,
}

fn message_id(text: &str) -> Result<Uuid, &'static str> {
    text.parse().map_err(|_| "it is not a message ID, which is a UUID; to search by key, use --key")
}
