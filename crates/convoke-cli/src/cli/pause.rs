//! The flags of `convoke pause`, `resume` and `give-up`.
use clap::Args;

/// The handler to pause.
#[derive(Debug, Args)]
pub(crate) struct PauseFlags {
    /// The handler, such as Mails::confirm. The part after `::` is enough if it is unique.
    #[arg(required_unless_present = "list")]
    pub(crate) handler: Option<String>,
    /// The handler's service, if several are running.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// Why the handler is paused, for whoever finds it so.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Lists the service's pauses, and changes nothing.
    #[arg(long, conflicts_with_all = ["handler", "reason"])]
    pub(crate) list: bool,
}

/// The handler to resume.
#[derive(Debug, Args)]
pub(crate) struct ResumeFlags {
    /// The handler, as `convoke pause --list` shows it. The part after `::` is enough if it is unique.
    pub(crate) handler: String,
    /// The handler's service, if several are running.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
}

/// The failing messages to dead-letter.
#[derive(Debug, Args)]
pub(crate) struct GiveUpFlags {
    /// The handler, as `convoke nodes` shows it. The part after `::` is enough if it is unique.
    pub(crate) handler: String,
    /// Only the messages with this key or job key.
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// Only the messages of this tenant.
    #[arg(long)]
    pub(crate) tenant: Option<String>,
    /// The handler's service, if several are running.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// Dead-letters the messages instead of counting them.
    #[arg(long)]
    pub(crate) yes: bool,
}
